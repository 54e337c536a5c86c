"""Selects the keys of a Range request: it filters, sorts and limits (v3 contract 3.3).

The key index has all fields of a key's current KeyValue except the value, so it can serve counts,
filters, sorting and `keys_only` by itself. Rows are read only to sort by value, or for a key that
has changed since the revision that is read.

A row is the stored form of one change of one v3 key (rows.py).
"""

from collections.abc import Callable, Generator, Iterator
from heapq import merge
from itertools import batched, chain, compress, islice
from operator import itemgetter
from typing import Any, Final

from vard_http._protobuf import messages as pb
from vard_http._statemachine.mvcc.keys.key_index import Item, bounds
from vard_http._statemachine.mvcc.keys.keyvalue import encode_kv, fields_of
from vard_http._statemachine.mvcc.keys.readers import Pause, Reader
from vard_http._statemachine.mvcc.keys.revisions import Revisions
from vard_http._statemachine.mvcc.keys.stamps import DELETION, REVISION_SHIFT
from vard_http._statemachine.mvcc.reads.deferred import (
    DeferredValues,
    EncodedValues,
    read_batches,
)

KEYS_PER_SLICE: Final = 512
"""A selection pauses after this many keys to let other work run."""

_SHORT_RANGE_KEYS: Final = 16
"""A short range has fewer keys than this."""

_COUNTS_PER_SLICE: Final = 8192
"""Counting a key is much cheaper than selecting it."""

_STAMP_BYTES: Final = 16
"""A selected stamp costs a slot in two lists. The integer itself is shared with the index."""

_EXAMINED_KEY_BYTES: Final = 128
"""A key that was filtered, sorted or stripped costs this much memory, plus its encoding."""

type _Described = tuple[int, int, int, bytes, int]
"""Holds a key's create revision, mod revision, version, value and lease."""

type _SortKey = Callable[[_Described], Any]

_SORT_KEYS: Final[dict[int, _SortKey]] = {
    pb.SortTarget.CREATE: itemgetter(0),
    pb.SortTarget.MOD: itemgetter(1),
    pb.SortTarget.VERSION: itemgetter(2),
    pb.SortTarget.VALUE: itemgetter(3),
}

_SORT_ORDERS: Final = frozenset(map(int, pb.SortOrder))

type _Run = list[Any]
"""A run is the sorted result of one slice.

It has a stamp for each key, or with `keys_only` an encoded KeyValue. If the order is not that of
the keys, each is the second item of a pair whose first is the sort key.
"""


def is_single_key_read(request: pb.RangeRequest) -> bool:
    """Returns whether a request reads the current value of one key, without other options."""
    return not (
        request.range_end
        or request.revision > 0
        or request.count_only
        or request.keys_only
        or _is_filtered(request)
    )


def select_short(
    revisions: Revisions, request: pb.RangeRequest, bound: int
) -> tuple[list[int], int, bool] | None:
    """Returns the stamps, `count` and `more` of a short range, or None to decline.

    This is the fast path of `Selection`.

    It takes a single key or a short range, without sorting, filters or `keys_only`.
    """
    if request.sort_order or request.sort_target or request.keys_only or _is_filtered(request):
        return None
    if request.range_end:
        first, end = bounds(request.key, request.range_end)
        stamps, next_key = revisions.stamps_below(first, end, bound, _SHORT_RANGE_KEYS)
        if next_key is not None:
            return None
    else:
        item = revisions.get(request.key)
        stamp = DELETION if item is None else item.before(bound)
        stamps = [] if stamp & DELETION else [stamp]
    count = len(stamps)
    if request.count_only:
        return [], count, False
    if 0 < request.limit < count:
        return stamps[: request.limit], count, True
    return stamps, count, False


class Selection:
    """Selects the keys for one request from the rows whose stamps are below `bound`.

    Because of that bound, writes that are applied during its pauses do not affect the result.
    """

    def __init__(
        self, revisions: Revisions, reader: Reader, request: pb.RangeRequest, bound: int
    ) -> None:
        self._revisions = revisions
        self._reader = reader
        self._request = request
        self._bound = bound
        self._descending = request.sort_order == pb.SortOrder.DESCEND
        self._sort_key = _sort_key_of(request)
        self._filtered = _is_filtered(request)
        self._limit = max(0, request.limit)
        self.count = 0
        """The number of keys in the range, regardless of filters and limit."""
        self.more = False
        self.values = EncodedValues() if request.keys_only else DeferredValues()

    def run(self) -> Iterator[Pause]:
        """Computes `count`, `more` and `values`. Raises StatusError."""
        self._reader.check()
        if short := select_short(self._revisions, self._request, self._bound):
            stamps, self.count, self.more = short
            self._reserve(_STAMP_BYTES * len(stamps))
            self.values = DeferredValues(stamps)
            return
        yield from self._count()
        runs = yield from self._scan()
        self.more = 0 < self._limit < sum(map(len, runs))
        ordered = islice(self._merged(runs), self._limit or None)
        for selected in batched(ordered, KEYS_PER_SLICE, strict=False):
            self.values.extend(selected)
            if len(selected) == KEYS_PER_SLICE:
                yield Pause.SLICE

    def _count(self) -> Iterator[Pause]:
        """Counts the keys. It visits only those near a key that was created or deleted since."""
        revisions = self._revisions
        first, end = bounds(self._request.key, self._request.range_end)
        self.count, changed = revisions.count_unchanged(first, end, self._bound)
        visited = 0
        for start, stop in changed:
            next_key: bytes | None = start
            while next_key is not None:
                if visited >= _COUNTS_PER_SLICE:
                    visited = 0
                    yield Pause.SLICE
                    self._reader.check()
                stamps, next_key = revisions.stamps_below(
                    next_key, stop, self._bound, KEYS_PER_SLICE
                )
                self.count += len(stamps)
                visited += KEYS_PER_SLICE

    def _scan(self) -> Generator[Pause, None, list[_Run]]:
        """Walks the range in the index, and returns one run per slice."""
        needed = self._keys_needed()
        runs: list[_Run] = []
        next_key: bytes | None
        next_key, end = bounds(self._request.key, self._request.range_end)
        while next_key is not None and needed:
            if runs:
                yield Pause.SLICE
                self._reader.check()
            # After a slice with deleted keys, small slices could take very many pauses.
            limit = KEYS_PER_SLICE if runs else min(KEYS_PER_SLICE, needed)
            items, next_key = self._revisions.visit(next_key, end, self._bound, limit)
            items, stamps = self._existing(items, needed)
            needed -= len(stamps)
            run = yield from self._run_of(items, stamps)
            runs.append(run)
        return runs

    def _existing(self, items: list[Item], limit: int) -> tuple[list[Item], list[int]]:
        """Returns up to `limit` keys that exist below the bound, and the stamps of their rows."""
        bound = self._bound
        stamps = [item.last if item.last < bound else item.before(bound) for item in items]
        exists = [not stamp & DELETION for stamp in stamps]
        return [*compress(items, exists)][:limit], [*compress(stamps, exists)][:limit]

    def _keys_needed(self) -> int:
        """Returns how many of the range's first keys determine the response."""
        if self._request.count_only:
            return 0
        if self._limit and not self._filtered and self._request.sort_order == pb.SortOrder.NONE:
            # One key beyond the limit determines `more`. As in etcd, a sort target without a sort
            # order then sorts only these keys.
            return min(self.count, self._limit + 1)
        return self.count

    def _run_of(self, items: list[Item], stamps: list[int]) -> Generator[Pause, None, _Run]:
        """Filters and sorts the keys of one slice."""
        run: _Run = stamps
        if self._filtered or self._sort_key or self._request.keys_only:
            described = yield from self._describe(items, stamps)
            run = self._examine(items, stamps, described)
        else:
            self._reserve(_STAMP_BYTES * len(run))
        if self._sort_key is not None:
            run.sort(key=itemgetter(0), reverse=self._descending)
        elif self._descending:
            run.reverse()
        return run

    def _describe(
        self, items: list[Item], stamps: list[int]
    ) -> Generator[Pause, None, list[_Described]]:
        """Returns the fields of the keys. The value is included only if it is the sort key."""
        # The index is read before the first pause, after which it may show later writes.
        described = [
            (item.created, stamp >> REVISION_SHIFT, item.version, b"", item.lease)
            for item, stamp in zip(items, stamps, strict=True)
        ]
        needs_value = self._sort_key is _SORT_KEYS[pb.SortTarget.VALUE]
        unknown = [n for n, item in enumerate(items) if needs_value or item.last != stamps[n]]
        positions = iter(unknown)
        for batch in read_batches(self._revisions, self._reader, [stamps[n] for n in unknown]):
            if isinstance(batch, Pause):
                yield batch
                continue
            for kv, position in zip(batch, positions, strict=False):
                created, modified, version, value, lease = fields_of(kv)
                value = value if needs_value else b""
                described[position] = (created, modified, version, value, lease)
            if needs_value:
                self._reserve(sum(map(len, batch)))
        return described

    def _examine(self, items: list[Item], stamps: list[int], described: list[_Described]) -> _Run:
        """Returns the run entries of the keys that pass the filters. Values are read later."""
        request = self._request
        if self._filtered:
            passes = [_passes_filters(fields, request) for fields in described]
            items = [*compress(items, passes)]
            stamps = [*compress(stamps, passes)]
            described = [*compress(described, passes)]
        run: _Run = stamps
        memory = _EXAMINED_KEY_BYTES * len(run)
        if request.keys_only:
            pairs = zip(items, described, strict=True)
            run = [
                encode_kv(item.key, created, modified, version, b"", lease)
                for item, (created, modified, version, _, lease) in pairs
            ]
            memory += sum(map(len, run))
        self._reserve(memory)
        if self._sort_key is None:
            return run
        return [*zip(map(self._sort_key, described), run, strict=True)]

    def _reserve(self, size: int) -> None:
        self._reader.reserve(size, self._revisions.size)

    def _merged(self, runs: list[_Run]) -> Iterator[Any]:
        """Merges the runs into the order of the response."""
        if self._sort_key is not None:
            return map(itemgetter(1), merge(*runs, key=itemgetter(0), reverse=self._descending))
        return chain.from_iterable(reversed(runs) if self._descending else runs)


def _is_filtered(request: pb.RangeRequest) -> bool:
    return bool(
        request.max_mod_revision
        or request.min_mod_revision
        or request.max_create_revision
        or request.min_create_revision
    )


def _passes_filters(fields: _Described, request: pb.RangeRequest) -> bool:
    created, modified, _, _, _ = fields
    return (
        (not request.max_mod_revision or modified <= request.max_mod_revision)
        and (not request.min_mod_revision or modified >= request.min_mod_revision)
        and (not request.max_create_revision or created <= request.max_create_revision)
        and (not request.min_create_revision or created >= request.min_create_revision)
    )


def _sort_key_of(request: pb.RangeRequest) -> _SortKey | None:
    """Returns the sort key function, or None for key order. An unknown sort order is ignored."""
    return _SORT_KEYS.get(request.sort_target) if request.sort_order in _SORT_ORDERS else None
