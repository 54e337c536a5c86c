"""Sums the sizes of keys by prefix, and finds the largest, for both APIs and for vardctl.

To handle a million keys in about a second, it takes slices of keys as columns, so that most loops
run inside built-ins. Its memory depends on the size of the report, not on the number of keys.
"""

from collections.abc import Iterable, Sequence
from heapq import heappush, heappushpop, nlargest
from itertools import accumulate, count
from operator import add, sub
from typing import Final, NamedTuple

from vard_http._monitoring.reports.messages import LargeKey, UsageNode, UsageQuery

MAX_NODES: Final = 20_000
"""A deep report gets fewer children per node than requested, so that it has about this many."""

type _Sums = list[int]
"""The keys, live bytes, old revisions, old bytes and history bytes, as in UsageNode.

A list, so that `map` can add two of them: a report does that for every prefix in the store.
"""


class Sizes(NamedTuple):
    """Holds the sizes of consecutive keys, in a list for each of `_Sums`."""

    keys: list[bytes]
    weights: list[int]
    """Holds what the quota counts for each key."""
    is_live: Sequence[bool]
    live_bytes: list[int]
    old_revisions: list[int]
    old_bytes: list[int]
    history_bytes: list[int]

    @classmethod
    def of_files(cls, keys: list[bytes], sizes: list[int]) -> Sizes:
        """Returns the sizes of v2's keys, which have no old revisions."""
        zeros = [0] * len(keys)
        return cls(keys, sizes, [True] * len(keys), sizes, zeros, zeros, zeros)

    def sums(self, start: int, stop: int) -> _Sums:
        """Returns the sums over some of the keys."""
        old = (self.old_revisions, self.old_bytes, self.history_bytes)
        return [sum(column[start:stop]) for column in (self.is_live, self.live_bytes, *old)]


class _Subtree:
    """Sums the keys below a prefix, which arrive together, and keeps its heaviest children."""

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

    def add(self, keys: Sizes, start: int, stop: int) -> None:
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


class UsageTree:
    """Collects one report. The keys below each prefix that ends in a slash must arrive together."""

    def __init__(self, query: UsageQuery, *, is_key: bool = False) -> None:
        """`is_key` says that the query's prefix is the name of a single key."""
        limit = min(query.limit, int(MAX_NODES ** (1 / max(query.depth, 1))))
        self._root = _Subtree(query.prefix, query.depth, limit, is_key=is_key)
        self._largest_count = query.largest
        self.largest: list[LargeKey] = []

    def add(self, keys: Sizes) -> None:
        """Takes the next keys."""
        if keys.keys:
            self._root.add(keys, 0, len(keys.keys))
            self._note_largest(keys)

    def tree(self) -> UsageNode:
        """Returns the sums of the query's prefix and of its children. No keys may follow."""
        return self._root.report()

    def _note_largest(self, keys: Sizes) -> None:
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
