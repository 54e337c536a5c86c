"""What has to be written so that a cluster holds a given subtree, and writing it."""

import contextlib
import threading
from collections.abc import Collection, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Final, Literal

import msgspec

from vard_http.backup.tree import Tree, TreeEntry, parents, text_of
from vard_http.client import Client, ClientError, ClusterUnavailable, KeyNotFound, RaftInternal

Mode = Literal["create", "overwrite", "replace"]

TTL_TOLERANCE_SECONDS: Final = 3
"""Seconds by which TTLs may differ and count as the same: a file is some time on its way."""


class Step(msgspec.Struct, frozen=True):
    """A change of the node at `path` into `entry`, or its removal.

    `there` is what is to be changed or removed: the change is not made if that changed meanwhile.
    """

    action: Literal["create", "change", "remove"]
    path: bytes
    entry: TreeEntry
    existing: TreeEntry | None = None


class PathConflict(msgspec.Struct, frozen=True):
    """A node that is in the way, and that the mode does not allow to touch."""

    path: bytes
    reason: str


class Plan(msgspec.Struct, frozen=True):
    """Steps by phases: each phase waits for the one before it; steps within one do not matter.

    `unchanged` nodes are there already; `extra` ones are only in the cluster, and stay.
    """

    phases: Sequence[Sequence[Step]]
    conflicts: Sequence[PathConflict]
    unchanged: Sequence[bytes]
    extra: int

    @property
    def steps(self) -> Iterator[Step]:
        return (step for phase in self.phases for step in phase)


CopyState = dict[bytes, tuple[int | bytes, ...]]
"""What was equal in two clusters when it was last copied or compared, with its modified indexes in
the first and in the second.

They are 0 for a directory that came by itself. Of a write whose outcome is not known there is the
value in place of the second one, and then the index that stays if it has failed."""


def make_plan(wanted: Tree, found: Tree, mode: Mode, copied: CopyState | None = None) -> Plan:
    """How `found`, the subtree in the cluster, comes to hold `wanted`.

    `create` adds and changes nothing, `overwrite` changes values and TTLs too, `replace` also
    removes what `wanted` does not have.

    `copied` is for copying from a cluster that changes meanwhile. What nobody else has changed
    since is changed and removed in all modes, what somebody else has removed since is made again
    only if it has changed in the first cluster, too, and all TTLs are compared.
    """

    def is_ours(path: bytes) -> bool:
        if copied is None or path not in copied:
            return False
        there = found[path]
        is_same = there.modified in copied[path][1:] or there.value == copied[path][1]
        return is_same or (there.is_directory and there.ttl is None)

    creations: list[Step] = []
    changes: list[Step] = []
    conflicts: list[PathConflict] = []
    blocking: set[bytes] = set()
    unchanged: list[bytes] = []
    full = _ancestors(wanted)
    for path, entry in wanted.items():
        there = found.get(path)
        if there is None or there.is_directory != entry.is_directory:
            if there is not None:
                blocking.add(path)
            elif copied and _was_there(copied.get(path)) and copied[path][0] in (0, entry.modified):
                conflicts.append(PathConflict(path, "was removed"))
                continue
            # A directory without a TTL comes by itself, with what is put into it.
            if not (entry.is_directory and entry.ttl is None and path in full):
                creations.append(Step("create", path, entry))
        elif _same(entry, there, any_ttl=mode == "create" and copied is None):
            unchanged.append(path)
        elif mode == "create" and not is_ours(path):
            conflicts.append(PathConflict(path, _difference(entry, there)))
        else:
            changes.append(Step("change", path, entry, there))
    blocking.update(p for p in full - wanted.keys() if p in found and not found[p].is_directory)

    staying = set() if mode == "replace" else {path for path in found if not is_ours(path)}
    staying |= _ancestors(staying)
    stuck = blocking & staying
    for path in sorted(stuck):
        kind, other = ("directory", "key") if found[path].is_directory else ("key", "directory")
        conflicts.append(PathConflict(path, f"is a {kind}, where the file has a {other}"))
    if stuck:
        creations = [step for step in creations if not stuck & {step.path, *parents(step.path)}]
    yielding = blocking - stuck
    first = {path for path in found if yielding and yielding & {path, *parents(path)}}
    extra = found.keys() - wanted.keys() - full - blocking - first
    later = [path for path in extra if path not in staying]
    phases = [*_removals(first, found), *_additions(creations, changes), *_removals(later, found)]
    return Plan(phases, conflicts, unchanged, len(extra) - len(later))


def _ancestors(paths: Collection[bytes]) -> set[bytes]:
    nearest = {path[: path.rfind(b"/") + 1] for path in paths}
    return {above for directory in nearest for above in parents(directory)}


def _same(wanted: TreeEntry, there: TreeEntry, *, any_ttl: bool) -> bool:
    if wanted.value != there.value:
        return False
    if wanted.ttl is None or there.ttl is None:
        return wanted.ttl is there.ttl
    # The TTL of what an earlier, interrupted run created has gone on running down.
    return any_ttl or abs(wanted.ttl - there.ttl) <= TTL_TOLERANCE_SECONDS


def _difference(wanted: TreeEntry, there: TreeEntry) -> str:
    if wanted.value != there.value:
        return "has another value"
    return "has no TTL" if there.ttl is None else f"has a TTL of {there.ttl} s"


def _was_there(copy: tuple[int | bytes, ...] | None) -> bool:
    """Whether a node was written for certain: the value is kept of a write that may have failed."""
    return copy is not None and isinstance(copy[1], int)


def _additions(creations: list[Step], changes: list[Step]) -> Iterator[list[Step]]:
    """Directories level by level, then all keys at once.

    A directory with a TTL must be there before what is in it, which would make one without.
    """
    directories = [step for step in creations if step.entry.is_directory]
    for depth in sorted({step.path.count(b"/") for step in directories}):
        yield [step for step in directories if step.path.count(b"/") == depth]
    yield [step for step in creations if not step.entry.is_directory] + changes


def _removals(paths: Collection[bytes], found: Tree) -> Iterator[list[Step]]:
    """Keys, then directories from the bottom: what comes to be in one meanwhile keeps it."""
    steps = [Step("remove", path, found[path], found[path]) for path in paths]
    yield [step for step in steps if not step.entry.is_directory]
    directories = [step for step in steps if step.entry.is_directory]
    for depth in sorted({step.path.count(b"/") for step in directories}, reverse=True):
        yield [step for step in directories if step.path.count(b"/") == depth]


WORKER_THREADS: Final = 16

_FATAL_ERRORS: Final = (ClusterUnavailable, RaftInternal)
"""After one of these the next write would fail in the same way, and take its time for it."""


class StepResult(msgspec.Struct, frozen=True):
    """A step, and why it was not made, or why nobody knows; `error` is None if it was made.

    `modified` is then the node's modifiedIndex, 0 if it was removed.
    """

    step: Step
    error: ClientError | None
    modified: int = 0


def execute_phases(client: Client, phases: Sequence[Sequence[Step]]) -> Iterator[StepResult]:
    """Make the steps, phase by phase; yields each that was tried.

    A step that fails does not keep the others from being made, unless the cluster itself is gone
    or refuses all: then the rest is not tried.
    """
    hopeless = threading.Event()

    def attempt(step: Step) -> StepResult | None:
        if hopeless.is_set():
            return None
        try:
            return StepResult(step, None, _execute_step(client, step))
        except ClientError as error:
            if isinstance(error, _FATAL_ERRORS):
                hopeless.set()
            return StepResult(step, error)

    with ThreadPoolExecutor(WORKER_THREADS) as pool:
        for phase in phases:
            yield from filter(None, pool.map(attempt, phase))


def _execute_step(client: Client, step: Step) -> int:
    """Returns the node's modifiedIndex, 0 if it is gone. Raises ClientError."""
    path, entry, there = text_of(step.path), step.entry, step.existing
    if step.action == "remove":
        with contextlib.suppress(KeyNotFound):  # it expired, or somebody else removed it
            if entry.is_directory:
                client.delete(path, dir=True)
            else:
                client.delete(path, prev_index=entry.modified)
        return 0
    if entry.value is None:
        made = client.make_directory(path, ttl=entry.ttl, prev_exist=there is not None)
        # The server tells another index of a directory that was there, and does not keep it.
        return made.node.modified_index if there is None else there.modified
    value = text_of(entry.value)
    if there is None:
        return client.set(path, value, ttl=entry.ttl, prev_exist=False).node.modified_index
    return client.set(path, value, ttl=entry.ttl, prev_index=there.modified).node.modified_index
