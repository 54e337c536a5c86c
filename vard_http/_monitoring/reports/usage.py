"""Measures what fills the v3 store, by key prefix.

It reads only the key index, whose stamps have the size of every row. To handle a million keys in
about a second, it works on slices of keys as columns, so that most loops run inside built-ins. The
store may change between two slices.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable, Iterator, Sequence
from heapq import heappush, heappushpop, nlargest
from itertools import accumulate, compress, count
from operator import add, attrgetter, sub
from typing import Final

from vard_http._monitoring.reports.deleted_keys import DeletedKeyScan
from vard_http._monitoring.reports.messages import LargeKey, UsageNode, UsageQuery
from vard_http._statemachine.mvcc.keys.key_index import Item, KeyRange
from vard_http._statemachine.mvcc.keys.revisions import Revisions
from vard_http._statemachine.mvcc.keys.stamps import (
    is_deletion,
    sizes_of,
    start_of,
    total_size,
)

SLICE_KEYS: Final = 4096
SLICE_OLD_ROWS: Final = 50_000

MAX_NODES: Final = 20_000
"""A deep report gets fewer children per node than requested, so that it has about this many."""

_key_of: Final = attrgetter("key")
_last_of: Final = attrgetter("last")
_older_of: Final = attrgetter("older")
_older_stamps_of: Final = attrgetter("older_stamps")
_created_of: Final = attrgetter("created")

_Sums = list[int]
"""The keys, live bytes, old revisions, old bytes and history bytes, as in UsageNode.

A list, so that `map` can add two of them: a report does that for every prefix in the store.
"""


class _Slice:
    """Holds the sizes of consecutive keys, in a list for each of `_Sums`."""

    def __init__(self, items: Sequence[Item], compacted: int) -> None:
        self.keys: list[bytes] = list(map(_key_of, items))
        is_live = list(map(bool, map(_created_of, items)))
        self.live_bytes = sizes_of(map(_last_of, items))
        self.old_bytes = [0] * len(items)
        old_revisions = [0] * len(items)
        history_bytes = [0] * len(items)
        first_readable = start_of(compacted + 1)
        for index in compress(count(), map(_older_of, items)):
            older = items[index].older_stamps
            if older[0] >= first_readable:
                old_revisions[index] = len(older)
                self.old_bytes[index] = total_size(older)
            else:
                start = _count_history(items[index], compacted)
                old_revisions[index] = len(older) - start
                self.old_bytes[index] = total_size(older[start:])
                history_bytes[index] = total_size(older[:start])
        if not all(is_live):
            first_readable_deletion = start_of(compacted)
            for index, item in enumerate(items):
                if item.created:
                    continue
                if item.last >= first_readable_deletion:
                    old_revisions[index] += 1
                    self.old_bytes[index] += self.live_bytes[index]
                else:
                    history_bytes[index] += self.live_bytes[index]
                self.live_bytes[index] = 0
        self._columns = (is_live, self.live_bytes, old_revisions, self.old_bytes, history_bytes)
        self.weights = self.live_bytes
        """Holds what the quota counts for each key."""
        if any(old_revisions):
            self.weights = list(map(add, self.live_bytes, self.old_bytes, strict=False))

    def sums(self, start: int, stop: int) -> _Sums:
        """Returns the sums over some of the keys."""
        return [sum(column[start:stop]) for column in self._columns]


def _count_history(item: Item, compacted: int) -> int:
    """Returns how many of a key's older stamps a compaction has passed."""
    first_readable = start_of(compacted + 1)
    older = item.older_stamps
    if item.last < first_readable:
        return len(older)
    # The last row up to the compaction is the key's value there, unless it is an earlier deletion.
    survivor = bisect_left(older, first_readable) - 1
    is_freed = is_deletion(older[survivor]) and older[survivor] < start_of(compacted)
    return survivor + 1 if is_freed else survivor


class _Subtree:
    """Sums the keys below a prefix, which arrive in order, and keeps its heaviest children."""

    def __init__(self, prefix: bytes, depth: int, limit: int, *, is_key: bool = False) -> None:
        self._prefix = prefix
        self._is_key = is_key
        self._depth = 0 if is_key else depth
        self._limit = limit
        self._sums: _Sums = [0] * 5
        self._heaviest: list[tuple[int, bytes, _Subtree]] = []
        """A heap of finished children, with their weights and prefixes."""
        self._open: _Subtree | None = None
        """The next slice may have more keys of this child."""

    def add(self, keys: _Slice, start: int, stop: int) -> None:
        """Adds some keys of a slice, all of which start with the prefix."""
        self._sums = list(map(add, self._sums, keys.sums(start, stop), strict=False))
        if not self._depth:
            return
        names, bounds = self._split(keys.keys, start, stop)
        last = len(names) - 1
        # The first and the last child may extend into other slices, so their weights are unknown.
        for child in (0, *self._candidates(keys.weights, bounds), last) if last else (0,):
            self._child(names[child]).add(keys, bounds[child], bounds[child + 1])

    def _split(self, keys: list[bytes], start: int, stop: int) -> tuple[list[bytes], list[int]]:
        """Returns the names of the children, and the positions at which they start and end."""
        first, last = self._names((keys[start], keys[stop - 1]))
        if first == last:
            return [first], [start, stop]
        stops = dict(zip(self._names(keys[start:stop]), count(start + 1)))
        return list(stops), [start, *stops.values()]

    def _names(self, keys: Iterable[bytes]) -> list[bytes]:
        """Returns each key up to its first slash after the prefix, or else whole."""
        offset = len(self._prefix)
        return [key[: key.find(b"/", offset) + 1] or key for key in keys]

    def _candidates(self, weights: list[int], bounds: list[int]) -> list[int]:
        """Returns the inner children that may be among the heaviest, in order."""
        inner = weights[bounds[1] : bounds[-2]]
        if len(inner) > len(bounds) - 3:  # Some child has several keys.
            totals = [0, *accumulate(inner)]
            at_bounds = [totals[bound - bounds[1]] for bound in bounds[1:-1]]
            inner = list(map(sub, at_bounds[1:], at_bounds, strict=False))
        floor = self._heaviest[0][0] if len(self._heaviest) == self._limit else -1
        return sorted(index + 1 for index in _heavier(inner, floor, self._limit))

    def _child(self, name: bytes) -> _Subtree:
        if self._open is None or self._open._prefix != name:
            self._finish_child()
            is_key = name == self._prefix or not name.endswith(b"/")
            self._open = _Subtree(name, self._depth - 1, self._limit, is_key=is_key)
        return self._open

    def _finish_child(self) -> None:
        child = self._open
        self._open = None
        if child is not None:
            _, live_bytes, _, old_bytes, _ = child._sums
            push = heappush if len(self._heaviest) < self._limit else heappushpop
            push(self._heaviest, (live_bytes + old_bytes, child._prefix, child))

    def report(self) -> UsageNode:
        """Returns the sums. No keys may be added afterwards."""
        self._finish_child()
        node = _node(self._prefix, self._sums, is_key=self._is_key)
        rest = self._sums
        for _, _, child in sorted(self._heaviest, key=lambda entry: (-entry[0], entry[1])):
            node.children.append(child.report())
            rest = list(map(sub, rest, child._sums, strict=False))
        if self._depth and any(rest):
            node.omitted = _node(self._prefix, rest)
        return node


def _node(prefix: bytes, sums: _Sums, *, is_key: bool = False) -> UsageNode:
    keys, live_bytes, old_revisions, old_bytes, history_bytes = sums
    return UsageNode(prefix, is_key, keys, live_bytes, old_revisions, old_bytes, history_bytes)


def _heavier(weights: list[int], floor: int, limit: int) -> list[int]:
    """Returns the positions of the `limit` largest weights above `floor`."""
    if max(weights, default=floor) <= floor:
        return []
    above = [position for position, weight in enumerate(weights) if weight > floor]
    return nlargest(limit, above, key=weights.__getitem__)


class UsageScan:
    """Computes one report. `tree`, `largest` and `deleted` are complete once `run` has ended."""

    def __init__(self, query: UsageQuery, excluded: tuple[bytes, ...] = ()) -> None:
        """Prepares the report. `excluded` has the prefixes of --history-exclude."""
        self.deleted = DeletedKeyScan(excluded)
        limit = min(query.limit, int(MAX_NODES ** (1 / max(query.depth, 1))))
        self._root = _Subtree(query.prefix, query.depth, limit)
        self._largest_count = query.largest
        self.largest: list[LargeKey] = []

    def tree(self) -> UsageNode:
        """Returns the sums of the query's prefix and of its children."""
        return self._root.report()

    def run(self, revisions: Callable[[], Revisions], ranges: Iterable[KeyRange]) -> Iterator[None]:
        """Visits `ranges`, and yields after each slice. `revisions` returns the current store."""
        for first, end in ranges:
            while items := _next_items(revisions(), first, end):
                keys = _Slice(items, max(0, revisions().compacted))
                self._root.add(keys, 0, len(items))
                self._note_largest(keys)
                self.deleted.add(filter(_older_of, items))
                first = items[-1].key + b"\0"  # This is the next key in byte order.
                yield

    def _note_largest(self, keys: _Slice) -> None:
        largest = self.largest
        is_full = largest and len(largest) == self._largest_count
        floor = _weight(largest[-1]) if is_full else 0
        for index in _heavier(keys.weights, floor, self._largest_count):
            largest.append(
                LargeKey(keys.keys[index], keys.live_bytes[index], keys.old_bytes[index])
            )
        self.largest = nlargest(self._largest_count, largest, key=_weight)


def _weight(key: LargeKey) -> int:
    return key.live_bytes + key.old_bytes


def _next_items(revisions: Revisions, first: bytes, end: bytes | None) -> list[Item]:
    """Returns the items of the next slice, including those of deleted keys."""
    items, _ = revisions.visit(first, end, 0, SLICE_KEYS)
    old_rows = list(accumulate(map(len, map(_older_stamps_of, items))))
    return items[: max(1, bisect_right(old_rows, SLICE_OLD_ROWS))]
