"""Decides which v2 nodes `move` and `import` write. It does no I/O and reads no clock.

The rule: a node follows the source until somebody else writes it in the target, and from then on it
belongs to the target. If the source writes it as well, that is a conflict. Expiry is not a write,
and a directory that belongs to the target keeps its keys when it disappears from the source. A run
knows nothing of earlier runs, so it cannot tell who caused the differences that it finds at its
start. Whatever it cannot know or could not prevent is a Problem.

The ledger never compares the indexes or times of two servers to find the later write. It compares
each side with what it last saw on that same side.
"""

import enum
import math
import posixpath
from collections import defaultdict
from collections.abc import Collection, Iterator
from dataclasses import dataclass
from typing import Final

from vard_http._api.v2_gateway.layout import in_order_number
from vard_http._migration.plan import TTL_TOLERANCE_SECONDS, Plan, Step, order_steps
from vard_http._migration.versions import Version, Versions, is_alike, is_unchanged
from vard_http.client._tree import TreeEntry, parents

MIN_COPY_TTL_SECONDS: Final = 30
"""A refresh has no event, and may come at the last moment. So while changes are followed, a copy
gets at least this TTL, is renewed when half of it is left, and is removed when its original is."""

_LAST_TTL_SECONDS: Final = 1
"""The copy of an expired directory gets this TTL, so that it disappears with all its keys at once.
Deleting them one by one would destroy a directory that a client renews meanwhile."""

_MIN_CHECK_INTERVAL_SECONDS: Final = 1.0

_PLAIN_DIRECTORY: Final = Version(None)


class Problem(enum.Enum):
    """Says why a node may not have its last value in the target."""

    CONFLICT = "written on both sides, and left unchanged in the target"
    DIFFERENT = "different in the target at the start, and left unchanged"
    ONLY_IN_TARGET = "only in the target at the start, so perhaps deleted in the source"
    ONLY_IN_SOURCE = "copied, but missing in the target at the start, so perhaps deleted there"
    EXPIRED = "missing in the target for a while, because the copy expired"
    TTL_REPLACED = "directories whose TTL from a client of the target may have been replaced"
    UNORDERED = "in-order keys whose order the target does not keep"


_SETTLED_BY_A_WRITE: Final = (Problem.DIFFERENT, Problem.ONLY_IN_TARGET, Problem.ONLY_IN_SOURCE)
"""A later write in the target can end these problems, because it is certainly the last one."""


@dataclass(slots=True)
class _Record:
    """Holds both sides of one path as they were when the ledger last had nothing to do for it."""

    source: Version | None
    target: Version | None
    is_taken: bool = False
    """Somebody else has written the node in the target."""
    was_in_source: bool = False
    is_expiring: bool = False
    """The original has expired, and the copy is left to expire too."""
    must_write: bool = False
    is_extended: bool = False
    """The copy's TTL is longer than the original's, because of MIN_COPY_TTL_SECONDS."""
    keep_until: float = -math.inf
    """The end of a TTL that a client of the target may have set, and that must not be shortened."""
    is_writing: bool = False
    """A write of `sent`, or a removal if that is None, may have been applied."""
    sent: Version | None = None


class Ledger:
    """Remembers every node of both sides, and plans the writes that the rule allows.

    With `is_following`, the target may have clients. `synced_index` is the source's index up to
    which they were told that everything is copied. `overwrite` suspends the rule for the nodes that
    the source has.
    """

    def __init__(self) -> None:
        self.is_following = False
        self.synced_index = 0
        self.overwrite = False
        self.min_ttl = 0
        self.problems: dict[bytes, Problem] = {}
        self._records: dict[bytes, _Record] = {}
        self._children: defaultdict[bytes, set[bytes]] = defaultdict(set)
        self._check_times: dict[bytes, float] = {}
        self._has_started = False

    def __len__(self) -> int:
        return len(self._records)

    def plan(self, tops: Collection[bytes], source: Versions, target: Versions, now: float) -> Plan:
        """Takes in the subtrees at `tops` of both sides, and returns the writes that they need.

        The first call must have the whole trees. Report each step to `succeeded` or `rejected`,
        unless its outcome is unknown.
        """
        known = {path for top in tops for path in self._recorded_within(top)}
        expired_originals = set()
        expired_copies = set()
        for path in known:
            record = self._records[path]
            if path in source:
                record.is_expiring = False
            elif record.is_expiring or _may_have_expired(record.source, now):
                expired_originals.add(path)
            has_changed = not is_unchanged(record.target, target.get(path))
            if has_changed and not record.is_taken and _may_have_expired(record.target, now):
                expired_copies.add(path)

        paths = sorted(known | source.keys() | target.keys())  # parents come before their children
        for path in paths:
            original = source.get(path)
            copy = target.get(path)
            if path not in known:
                self._add(path, original, copy)
            elif copy is None and self.is_taken(path) and self._records[path].source is None:
                # Only the target had the node, and has lost it. So the source may use the path.
                self._forget(path)
                self._add(path, original, copy)
            else:
                was_taken = self._records[path].is_taken
                self._observe_target(path, original, copy, _is_under(path, expired_copies))
                self._observe_source(path, original, was_taken, _is_under(path, expired_originals))
            self._records[path].was_in_source |= original is not None
        if not self._has_started and self.is_following:
            self._doubt_one_sided_nodes(source, target)
        self._has_started = True

        expiring = self._protect_other_writes(paths, source, expired_originals, now)
        steps: list[Step] = []
        for path in paths:
            if not _is_under(path, expiring):
                steps += self._steps_for(path, source.get(path), now)
            elif path in expiring and expiring.isdisjoint(parents(path)):
                steps += self._let_expire(path, now)
            self._schedule_or_forget(path, source.get(path), now)
        return Plan(order_steps(steps), (), (), 0)

    def ttl_to_write(self, path: bytes, now: float) -> int | None:
        """Returns the TTL that a planned write must have if it is sent at `now`."""
        record = self._records[path]
        if record.is_expiring:
            return _LAST_TTL_SECONDS
        if record.sent is None or not record.sent.has_ttl:
            return None
        remaining = max(record.sent.deadline, record.keep_until) - now
        return max(math.ceil(remaining), self.min_ttl, 1)

    def copy_of(self, path: bytes) -> Version | None:
        """Returns the node as it was last seen in the target."""
        return self._records[path].target

    def succeeded(self, step: Step, copy: Version | None, now: float) -> None:
        """Records a write. `copy` is the resulting node, or None after a removal."""
        record = self._records[step.path]
        record.target = copy
        if copy is None:
            record.source = None
            if record.sent is None:  # otherwise a node of the other kind is about to replace it
                self._forget(step.path)
            return
        record.source = record.sent
        record.must_write = record.is_writing = False
        record.is_extended = _outlives(copy, record.source) and bool(self.min_ttl)
        self._schedule_or_forget(step.path, record.source, now)
        for parent in parents(step.path):
            above = self._records.get(parent)
            if above and above.target is None and is_alike(above.sent, _PLAIN_DIRECTORY):
                above.source = above.sent  # the write has created it implicitly
                above.target = _PLAIN_DIRECTORY
                above.must_write = above.is_writing = False

    def rejected(self, step: Step) -> None:
        """Records that a write was not applied, because somebody else wrote first."""
        self._records[step.path].is_writing = False

    def give_up(self, path: bytes) -> None:
        """Leaves a node to the target, as a conflict."""
        self._records[path].is_taken = True
        self.problems[path] = Problem.CONFLICT

    def take_due(self, now: float) -> set[bytes]:
        """Returns the paths that must be read again because of a TTL, each only once."""
        paths = {path for path, due in self._check_times.items() if due <= now}
        for path in paths:
            del self._check_times[path]
        return paths

    def extended_paths(self) -> set[bytes]:
        """Returns the paths of the copies that would outlive their originals."""
        records = self._records.items()
        return {path for path, record in records if record.is_extended and not record.is_taken}

    def is_taken(self, path: bytes) -> bool:
        """Returns whether somebody else has written the node in the target."""
        return path in self._records and self._records[path].is_taken

    def was_in_source(self, path: bytes) -> bool:
        """Returns whether the source has or had the node, so that the target's may be a copy."""
        return path in self._records and self._records[path].was_in_source

    def _add(self, path: bytes, original: Version | None, copy: Version | None) -> None:
        """Records a path that is seen for the first time."""
        record = self._records[path] = _Record(original, copy)
        self._children[posixpath.dirname(path)].add(path)
        if copy is None:
            record.source = None
        elif original is None:
            record.is_taken = True
        elif is_alike(original, copy) and not (
            _outlives(original, copy) or _outlives(copy, original)
        ):
            record.keep_until = copy.deadline if copy.has_ttl else -math.inf
        elif self.overwrite and original.is_directory == copy.is_directory:
            record.must_write = True
        elif is_alike(original, copy) and self.is_following:
            # Either side may have renewed the TTL, so the longer one holds.
            record.keep_until = copy.deadline
            record.must_write = _outlives(original, copy)
        else:
            record.is_taken = True
            self.problems[path] = Problem.CONFLICT if self._has_started else Problem.DIFFERENT

    def _doubt_one_sided_nodes(self, source: Versions, target: Versions) -> None:
        """Names the nodes that an earlier run may have copied, and that one side has deleted.

        Empty directories are no sign of such a run. Clients move only once it has copied the key
        that shows its progress, so without a key on both sides none of them has deleted a copy.
        """
        keys = {path for path, copy in target.items() if not copy.is_directory}
        if not keys:
            return
        may_have_moved = not self.overwrite and not keys.isdisjoint(source)
        for path in source.keys() ^ target.keys():
            if self._children.get(path):
                continue  # its children are named
            if path in target:
                self.problems[path] = Problem.ONLY_IN_TARGET
            elif may_have_moved:
                self.problems[path] = Problem.ONLY_IN_SOURCE

    def _observe_target(
        self, path: bytes, original: Version | None, copy: Version | None, has_expired: bool
    ) -> None:
        """Finds out who has changed the node in the target, if anybody has."""
        record = self._records[path]
        before = record.target
        if is_unchanged(before, copy):
            return
        record.target = copy
        record.is_extended = False
        is_half_replaced = record.is_writing and _is_other_kind(before, record.sent)
        if record.is_taken:
            if _is_last_value(original, before, copy):
                self._settle(path)
        elif record.is_writing and is_alike(record.sent, copy):
            record.source = record.sent
            record.is_writing = False
            if copy is not None and copy.has_ttl:
                record.keep_until = copy.deadline  # a client's refresh would look the same
        elif copy is None and (has_expired or is_half_replaced or not self.is_following):
            if has_expired and self.synced_index and record.source and original:
                self.problems[path] = Problem.EXPIRED  # no later write settles this
            record.source = None
        elif self.overwrite and original and not _is_other_kind(original, copy):
            record.must_write = True
        else:
            record.is_taken = True
            self._settle(path)

    def _observe_source(
        self, path: bytes, original: Version | None, was_taken: bool, has_expired: bool
    ) -> None:
        """Finds out whether the source has written a node that belongs to the target."""
        record = self._records[path]
        before = record.source
        if not record.is_taken or is_unchanged(before, original):
            return
        record.source = original
        if original is None:
            is_harmless = has_expired or record.target is None
        elif not original.has_ttl:
            is_harmless = is_alike(original, record.target)
        else:
            # A client's last refresh before it moved is noticed only now, as it had no event.
            is_announced = original.is_directory or original.modified <= self.synced_index
            is_refresh = before is not None and before.value == original.value
            is_harmless = not was_taken and is_refresh and is_announced
        if not is_harmless:
            self.problems[path] = Problem.CONFLICT

    def _protect_other_writes(
        self, paths: list[bytes], source: Versions, expired_originals: set[bytes], now: float
    ) -> set[bytes]:
        """Keeps removals in the source from destroying what others have written in the target.

        Returns the expired nodes whose copies, with all below them, are left to expire.
        """
        taken = [path for path in paths if self.is_taken(path) and self._records[path].target]
        for path in taken:
            original = source.get(path)
            if original is None or _is_other_kind(original, self._records[path].target):
                for below in self._recorded_within(path):
                    self._records[below].is_taken = True
                    self._records[below].source = source.get(below)

        above_taken = {parent for path in taken for parent in parents(path)}
        removed = set(paths) - source.keys()
        expiring = set()
        for path in expired_originals:
            record = self._records[path]
            if record.target is None or not record.target.has_ttl:
                continue
            if path in above_taken or record.keep_until > now:
                record.is_extended = False  # a client of the target may rely on this TTL
            expires_whole = record.target.is_directory and posixpath.dirname(path) not in removed
            if expires_whole or not record.is_extended:
                expiring.add(path)

        for path in above_taken.intersection(paths):
            is_directory = path in source and source[path].is_directory
            if not (is_directory or self.is_taken(path) or _is_under(path, expiring)):
                self.give_up(path)
        return expiring

    def _let_expire(self, path: bytes, now: float) -> list[Step]:
        """Notes that an original has expired. Returns the write that cuts back an extended copy."""
        record = self._records[path]
        record.is_expiring = True
        for within in self._recorded_within(path):
            self._records[within].source = None
        if record.is_taken or not record.is_extended or record.target is None:
            return []
        record.is_writing = False
        record.sent = None
        return [
            Step("change", path, TreeEntry(None, _LAST_TTL_SECONDS), _entry(record.target, now))
        ]

    def _steps_for(self, path: bytes, original: Version | None, now: float) -> Iterator[Step]:
        """Yields the writes that make a node follow the source."""
        record = self._records[path]
        copy = record.target
        if record.is_taken or (original is None and copy is None):
            return
        if original is not None and copy is not None:
            if is_alike(original, copy) and not original.has_ttl:
                record.source = original
                return
            if not is_unchanged(record.source, original):
                record.keep_until = -math.inf
            elif not record.must_write and not self._needs_other_ttl(record, copy, now):
                return
        record.is_writing = True
        record.sent = original
        existing = None if copy is None else _entry(copy, now)
        if existing is not None and (original is None or _is_other_kind(original, copy)):
            yield Step("remove", path, existing, existing)
            existing = None
        if original is not None:
            yield Step("change" if existing else "create", path, _entry(original, now), existing)

    def _needs_other_ttl(self, record: _Record, copy: Version, now: float) -> bool:
        """Returns whether a copy must be extended or, once following has ended, cut back."""
        return copy.deadline - now <= self.min_ttl / 2 if self.min_ttl else record.is_extended

    def _schedule_or_forget(self, path: bytes, original: Version | None, now: float) -> None:
        """Sets when to look for a refresh: when half of the TTL is over, or the copy needs one."""
        record = self._records[path]
        if original is None and record.target is None:
            self._forget(path)
            return
        due = math.inf if original is None else (now + original.deadline) / 2
        if record.target is not None and not record.is_taken:
            due = min(due, record.target.deadline - self.min_ttl / 2)
        if due < math.inf:
            self._check_times[path] = max(due, now + _MIN_CHECK_INTERVAL_SECONDS)

    def _forget(self, path: bytes) -> None:
        """Drops the record of a path that neither side has."""
        del self._records[path]
        self._check_times.pop(path, None)
        parent = posixpath.dirname(path)
        self._children[parent].discard(path)
        if not self._children[parent]:
            del self._children[parent]
        self._settle(path)

    def _settle(self, path: bytes) -> None:
        """Ends the doubt about a node that differed at the start."""
        problem = self.problems.get(path)
        if problem is Problem.ONLY_IN_SOURCE and in_order_number(path):
            return  # A consumer may have taken the key for the second time.
        if problem in _SETTLED_BY_A_WRITE:
            del self.problems[path]

    def _recorded_within(self, top: bytes) -> Iterator[bytes]:
        stack = [top]
        while stack:
            path = stack.pop()
            if path in self._records:
                yield path
            stack.extend(self._children.get(path, ()))


def _entry(version: Version, now: float) -> TreeEntry:
    ttl = math.ceil(version.deadline - now) if version.has_ttl else None
    return TreeEntry(version.value, ttl, version.modified)


def _is_under(path: bytes, roots: set[bytes]) -> bool:
    """Returns whether `path` or one of its ancestors is in `roots`."""
    return bool(roots) and not roots.isdisjoint((path, *parents(path)))


def _is_other_kind(one: Version | None, other: Version | None) -> bool:
    """Returns whether one node is a key and the other a directory."""
    return one is not None and other is not None and one.is_directory != other.is_directory


def _is_last_value(original: Version | None, before: Version | None, after: Version | None) -> bool:
    """Returns whether a change in the target shows that the node now has its last value.

    A refresh keeps a stale value and looks like a write of it. A removal may be an expiry.
    """
    if is_alike(original, after):
        return True
    if after is None:
        return False
    is_confirmed = original is None and not after.has_ttl
    return is_confirmed or before is None or before.value != after.value


def _may_have_expired(version: Version | None, now: float) -> bool:
    return version is not None and version.earliest <= now


def _outlives(one: Version, other: Version | None) -> bool:
    """Returns whether a node expires later than another, by more than rounding explains."""
    return other is not None and one.deadline > other.deadline + TTL_TOLERANCE_SECONDS
