"""This module selects the keys of a Range request: it filters, sorts and limits (v3 contract 3.3).

Most selections need only the key index. Rows are read only to filter by revision, to sort by
something other than the key, or to strip the values for `keys_only`.

A row is the stored form of one change of one v3 key (rows.py).
"""

from collections.abc import Callable, Generator, Iterator
from heapq import merge
from itertools import chain, islice
from operator import attrgetter, itemgetter
from typing import Any, Final

from vard_http.v3.mvcc.deferred import DeferredValues, Selected, read_batches
from vard_http.v3.mvcc.key_index import bounds
from vard_http.v3.mvcc.keyvalue import Fields, fields_of, without_value
from vard_http.v3.mvcc.readers import Pause, Reader
from vard_http.v3.mvcc.revisions import Revisions
from vard_http.v3.pb import messages as pb

KEYS_PER_SLICE: Final = 512
"""A selection pauses after this many keys to let other work run."""

_STAMP_BYTES: Final = 16
"""A selected stamp costs a slot in two lists. The integer itself is shared with the index."""

_EXAMINED_KEY_BYTES: Final = 128
"""A key whose row was examined costs this much memory, plus any bytes kept from the row."""

_SORT_KEYS: Final[dict[int, Callable[[Fields], int | bytes]]] = {
    pb.SortTarget.VERSION: attrgetter("version"),
    pb.SortTarget.CREATE: attrgetter("created"),
    pb.SortTarget.MOD: attrgetter("modified"),
    pb.SortTarget.VALUE: attrgetter("value"),
}

_Run = list[Any]
"""A run is the sorted result of one slice. Its entries are Selected, or (sort key, Selected)."""


def is_single_key_read(request: pb.RangeRequest) -> bool:
    """Returns whether a request reads the current value of one key, without other options."""
    special = request.range_end or request.revision > 0 or request.count_only or request.keys_only
    return not (special or _is_filtered(request))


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
        """This is the number of keys in the range, regardless of filters and limit."""
        self.more = False
        self.values = DeferredValues()

    def run(self) -> Iterator[Pause]:
        """Computes `count`, `more` and `values`. Raises StatusError."""
        runs = yield from self._scan()
        self.more = 0 < self._limit < sum(map(len, runs))
        ordered = islice(self._merged(runs), self._limit or None)
        while selected := list(islice(ordered, KEYS_PER_SLICE)):
            self.values.extend(selected)
            if len(selected) == KEYS_PER_SLICE:
                yield Pause.SLICE

    def _scan(self) -> Generator[Pause, None, list[_Run]]:
        """Walks the range in the index, counts its keys, and returns one run per slice."""
        revisions = self._revisions
        request = self._request
        self._reader.check()
        # The index can count the current keys per chunk. For a past state it has to visit them all.
        is_counted = self._bound >= revisions.end
        if is_counted:
            self.count = revisions.count(request.key, request.range_end)
        needed = self._keys_needed()
        runs: list[_Run] = []
        next_key: bytes | None
        next_key, end = bounds(request.key, request.range_end)
        while not (is_counted and needed == 0):
            limit = min(KEYS_PER_SLICE, needed) if is_counted and needed else KEYS_PER_SLICE
            stamps, next_key = revisions.stamps_below(next_key, end, self._bound, limit)
            if not is_counted:
                self.count += len(stamps)
            if needed is not None:
                del stamps[needed:]
                needed -= len(stamps)
            run = yield from self._run_of(stamps)
            runs.append(run)
            if next_key is None:
                break
            # A short slice that has found all needed keys ends the loop without a pause.
            if limit == KEYS_PER_SLICE or needed:
                yield Pause.SLICE
                self._reader.check()
        return runs

    def _keys_needed(self) -> int | None:
        """Returns how many keys determine the response, or None if all have to be examined."""
        if self._request.count_only:
            return 0
        if self._limit and not self._filtered and self._request.sort_order == pb.SortOrder.NONE:
            # One key beyond the limit determines `more`. As in etcd, a sort target without a sort
            # order then sorts only these keys.
            return self._limit + 1
        return None

    def _run_of(self, stamps: list[int]) -> Generator[Pause, None, _Run]:
        """Filters and sorts the keys of one slice."""
        run: _Run = []
        if self._filtered or self._sort_key or self._request.keys_only:
            unread = iter(stamps)
            for batch in read_batches(self._revisions, self._reader, stamps):
                if isinstance(batch, Pause):
                    yield batch
                else:
                    run += self._examine(batch, unread)
        else:
            run += stamps
            self._reserve(_STAMP_BYTES * len(stamps))
        if self._sort_key is not None:
            run.sort(key=itemgetter(0), reverse=self._descending)
        elif self._descending:
            run.reverse()
        return run

    def _examine(self, kvs: list[bytes], stamps: Iterator[int]) -> _Run:
        """Returns run entries for the KeyValues that pass the filters. Values are reread later."""
        run: _Run = []
        memory = 0
        for kv, stamp in zip(kvs, stamps, strict=False):
            fields = fields_of(kv)
            if self._filtered and not _passes_filters(fields, self._request):
                continue
            selected: Selected = stamp
            if self._request.keys_only:
                selected = without_value(kv, fields)
                memory += len(selected)
            if self._sort_key is None:
                run.append(selected)
                continue
            sort_key = self._sort_key(fields)
            run.append((sort_key, selected))
            if isinstance(sort_key, bytes):
                memory += len(sort_key)
        self._reserve(memory + _EXAMINED_KEY_BYTES * len(run))
        return run

    def _reserve(self, size: int) -> None:
        self._reader.reserve(size, self._revisions.rows.size)

    def _merged(self, runs: list[_Run]) -> Iterator[Selected]:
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


def _passes_filters(fields: Fields, request: pb.RangeRequest) -> bool:
    return (
        (not request.max_mod_revision or fields.modified <= request.max_mod_revision)
        and (not request.min_mod_revision or fields.modified >= request.min_mod_revision)
        and (not request.max_create_revision or fields.created <= request.max_create_revision)
        and (not request.min_create_revision or fields.created >= request.min_create_revision)
    )


def _sort_key_of(request: pb.RangeRequest) -> Callable[[Fields], int | bytes] | None:
    """Returns the sort key function, or None for key order. An unknown sort order is ignored."""
    known = request.sort_order in (pb.SortOrder.NONE, pb.SortOrder.ASCEND, pb.SortOrder.DESCEND)
    return _SORT_KEYS.get(request.sort_target) if known else None
