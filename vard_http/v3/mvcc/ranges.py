"""Selecting the keys of a Range: which, in what order, how many (contract 3.3).

Most selections need the index alone. Rows are read only to filter, to sort by something else than
the key, or to leave values out.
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
"""Keys that are selected before other work may run."""

_STAMP_BYTES: Final = 16
"""Memory for a selected stamp, which is shared with the index: its places in two lists."""

_RANKED_BYTES: Final = 128
"""Memory for a selected key with its rank, beside the bytes in them."""

_RANKS: Final[dict[int, Callable[[Fields], int | bytes]]] = {
    pb.SortTarget.VERSION: attrgetter("version"),
    pb.SortTarget.CREATE: attrgetter("created"),
    pb.SortTarget.MOD: attrgetter("modified"),
    pb.SortTarget.VALUE: attrgetter("value"),
}

_Run = list[Any]
"""What one slice has selected, in order: each a Selected, or a pair of its rank and that."""


def is_single_key_read(request: pb.RangeRequest) -> bool:
    """Tell whether a request asks for one key as it is now, and nothing else."""
    special = request.range_end or request.revision > 0 or request.count_only or request.keys_only
    return not (special or _is_filtered(request))


class Selection:
    """Selects for one request among the rows whose stamps are below `bound`.

    Writes during its pauses therefore change nothing in the result.
    """

    def __init__(
        self, revisions: Revisions, reader: Reader, request: pb.RangeRequest, bound: int
    ) -> None:
        self._revisions = revisions
        self._reader = reader
        self._request = request
        self._bound = bound
        self._descending = request.sort_order == pb.SortOrder.DESCEND
        self._rank = _rank_of(request)
        self._filtered = _is_filtered(request)
        self._limit = max(0, request.limit)
        self.count = 0
        """How many keys the range has, whatever the filters and the limit are."""
        self.more = False
        self.values = DeferredValues()

    def run(self) -> Iterator[Pause]:
        """Work out `count`, `more` and `values`. Raises StatusError."""
        runs = yield from self._scan()
        self.more = 0 < self._limit < sum(map(len, runs))
        ordered = islice(self._merged(runs), self._limit or None)
        while part := list(islice(ordered, KEYS_PER_SLICE)):
            self.values.extend(part)
            if len(part) == KEYS_PER_SLICE:
                yield Pause.SLICE

    def _scan(self) -> Generator[Pause, None, list[_Run]]:
        revisions, request = self._revisions, self._request
        self._reader.check()
        # The index counts living keys by chunk; those of an earlier moment have to be visited.
        counted = self._bound >= revisions.end
        if counted:
            self.count = revisions.count(request.key, request.range_end)
        wanted = self._keys_needed()
        runs: list[_Run] = []
        next_key: bytes | None
        next_key, end = bounds(request.key, request.range_end)
        while not (counted and wanted == 0):
            most = min(KEYS_PER_SLICE, wanted) if counted and wanted else KEYS_PER_SLICE
            stamps, next_key = revisions.stamps_below(next_key, end, self._bound, most)
            if not counted:
                self.count += len(stamps)
            if wanted is not None:
                del stamps[wanted:]
                wanted -= len(stamps)
            runs.append((yield from self._run_of(stamps)))
            if next_key is None:
                break
            if most == KEYS_PER_SLICE or wanted:
                yield Pause.SLICE
                self._reader.check()
        return runs

    def _keys_needed(self) -> int | None:
        """Return how many keys settle the response; None if all have to be seen."""
        if self._request.count_only:
            return 0
        if self._limit and not self._filtered and self._request.sort_order == pb.SortOrder.NONE:
            # One more than asked tells whether there is more. An order by something else than the
            # key is then one of these keys only, as in etcd.
            return self._limit + 1
        return None

    def _run_of(self, stamps: list[int]) -> Generator[Pause, None, _Run]:
        """Filter and order the keys of one slice."""
        run: _Run = []
        if self._filtered or self._rank or self._request.keys_only:
            unread = iter(stamps)
            for batch in read_batches(self._revisions, self._reader, stamps):
                if isinstance(batch, Pause):
                    yield batch
                else:
                    run += self._examine(batch, unread)
        else:
            run += stamps
            self._reserve(_STAMP_BYTES * len(stamps))
        if self._rank is not None:
            run.sort(key=itemgetter(0), reverse=self._descending)
        elif self._descending:
            run.reverse()
        return run

    def _examine(self, kvs: list[bytes], stamps: Iterator[int]) -> _Run:
        """Keep what the response needs of those that pass the filters, but not their values."""
        run: _Run = []
        memory = 0
        for kv, stamp in zip(kvs, stamps, strict=False):
            fields = fields_of(kv)
            if self._filtered and not _passes(fields, self._request):
                continue
            selected: Selected = stamp
            if self._request.keys_only:
                selected = without_value(kv, fields)
                memory += len(selected)
            if self._rank is None:
                run.append(selected)
            else:
                run.append((rank := self._rank(fields), selected))
                memory += len(rank) if isinstance(rank, bytes) else 0
        self._reserve(memory + _RANKED_BYTES * len(run))
        return run

    def _reserve(self, size: int) -> None:
        self._reader.reserve(size, self._revisions.rows.size)

    def _merged(self, runs: list[_Run]) -> Iterator[Selected]:
        if self._rank is not None:
            return map(itemgetter(1), merge(*runs, key=itemgetter(0), reverse=self._descending))
        return chain.from_iterable(reversed(runs) if self._descending else runs)


def _is_filtered(request: pb.RangeRequest) -> bool:
    return bool(
        request.max_mod_revision
        or request.min_mod_revision
        or request.max_create_revision
        or request.min_create_revision
    )


def _passes(fields: Fields, request: pb.RangeRequest) -> bool:
    return (
        (not request.max_mod_revision or fields.modified <= request.max_mod_revision)
        and (not request.min_mod_revision or fields.modified >= request.min_mod_revision)
        and (not request.max_create_revision or fields.created <= request.max_create_revision)
        and (not request.min_create_revision or fields.created >= request.min_create_revision)
    )


def _rank_of(request: pb.RangeRequest) -> Callable[[Fields], int | bytes] | None:
    """Return by what to sort, if not by the key; an unknown order changes nothing."""
    known = request.sort_order in (pb.SortOrder.NONE, pb.SortOrder.ASCEND, pb.SortOrder.DESCEND)
    return _RANKS.get(request.sort_target) if known else None
