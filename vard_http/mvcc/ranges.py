"""Reading keys: which, in what order, how many (contract 3.3)."""

import enum
from collections.abc import Callable, Iterator
from heapq import merge
from itertools import chain, islice
from typing import Any, Final

from vard_http.etcdpb import messages as pb
from vard_http.mvcc.keys import bounds
from vard_http.mvcc.keyvalue import Fields, fields_of, without_value
from vard_http.mvcc.revisions import Revisions
from vard_http.mvcc.rows import Busy

SLICE: Final = 2000
"""Keys that are read before others may have their turn, some milliseconds."""


class Pause(enum.Enum):
    """Why a read stops in between: others wait, or it waits itself for what is Busy."""

    SLICE = enum.auto()
    BUSY = enum.auto()


_TARGETS: Final[dict[int, Callable[[Fields], int | bytes]]] = {
    pb.SortTarget.VERSION: lambda fields: fields.version,
    pb.SortTarget.CREATE: lambda fields: fields.created,
    pb.SortTarget.MOD: lambda fields: fields.modified,
    pb.SortTarget.VALUE: lambda fields: fields.value,
}


def read_range(revisions: Revisions, request: pb.RangeRequest) -> pb.RangeResponse:
    """The answer to a request whose revision can be read. Raises Busy."""
    if (answer := read_key(revisions, request)) is not None:
        return answer
    for step in read_in_slices(revisions, request):
        if step is Pause.BUSY:
            raise Busy
        if isinstance(step, pb.RangeResponse):
            break
    assert isinstance(step, pb.RangeResponse)
    return step


def read_key(revisions: Revisions, request: pb.RangeRequest) -> pb.RangeResponse | None:
    """The answer to the usual request, for one key as it is; None to others. Raises Busy."""
    special = request.range_end or request.revision > 0 or request.count_only or request.keys_only
    if special or _is_filtered(request):
        return None
    header = pb.ResponseHeader(revision=revisions.current)
    item = revisions.living(request.key)
    if item is None:
        return pb.RangeResponse(header=header)
    return pb.RangeResponse(header=header, kvs=(revisions.newest(item),), count=1)


def read_in_slices(
    revisions: Revisions, request: pb.RangeRequest
) -> Iterator[pb.RangeResponse | Pause]:
    """As `read_range`, with pauses in which there may be writes; the answer is of the beginning.

    Raises StatusError if the revision is compacted meanwhile.
    """
    header = pb.ResponseHeader(revision=revisions.current)
    revision = request.revision if request.revision > 0 else revisions.current
    count = None
    if revision == revisions.current:
        count = revisions.count(request.key, request.range_end)
        if request.count_only or not count:
            yield pb.RangeResponse(header=header, count=count)
            return
    limit = max(0, request.limit)
    filtered = _is_filtered(request)
    enough = None
    if request.count_only:
        enough = 0
    elif limit and not filtered and request.sort_order == pb.SortOrder.NONE:
        # One more than asked tells whether there is more. An order by something else than the key
        # is then one of these keys only, as in etcd.
        enough = limit + 1
    runs: list[list[bytes]] = []
    found = seen = 0
    next_key: bytes | None
    next_key, end = bounds(request.key, request.range_end)
    while next_key is not None and (count is None or enough is None or found < enough):
        most = SLICE if enough is None or count is None else min(SLICE, enough - found)
        stamps, next_key = revisions.some(next_key, end, revision, most)
        seen += len(stamps)
        if enough is not None:
            del stamps[enough - found :]
        while (kvs := revisions.kvs(stamps)) is None:
            yield Pause.BUSY
            revisions.check(revision)
        if filtered:
            kvs = [kv for kv in kvs if _passes(fields_of(kv), request)]
        found += len(kvs)
        _sort(kvs, request)
        runs.append(kvs)
        if next_key is not None:
            yield Pause.SLICE
            revisions.check(revision)
    kvs = []
    ordered = islice(_merged(runs, request), limit or None)
    while part := list(islice(ordered, SLICE)):
        if kvs:
            yield Pause.SLICE
        kvs += map(without_value, part) if request.keys_only else part
    count = seen if count is None else count
    yield pb.RangeResponse(header=header, kvs=kvs, more=0 < limit < found, count=count)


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


def _sort(kvs: list[bytes], request: pb.RangeRequest) -> None:
    """Order what is in the order of keys; unknown orders change nothing."""
    descending = request.sort_order == pb.SortOrder.DESCEND
    if (rank := _rank(request)) is not None:
        kvs.sort(key=rank, reverse=descending)
    elif descending and request.sort_target == pb.SortTarget.KEY:
        kvs.reverse()


def _rank(request: pb.RangeRequest) -> Callable[[bytes], Any] | None:
    """By what to sort, if not by the key."""
    known = request.sort_order in (pb.SortOrder.NONE, pb.SortOrder.ASCEND, pb.SortOrder.DESCEND)
    if request.sort_target == pb.SortTarget.KEY or not known:
        return None
    target = _TARGETS[request.sort_target]
    return lambda kv: target(fields_of(kv))


def _merged(runs: list[list[bytes]], request: pb.RangeRequest) -> Iterator[bytes]:
    """All of `runs`, each of which is in order."""
    descending = request.sort_order == pb.SortOrder.DESCEND
    if len(runs) > 1 and (rank := _rank(request)) is not None:
        return merge(*runs, key=rank, reverse=descending)
    if descending and request.sort_target == pb.SortTarget.KEY:
        runs.reverse()
    return chain.from_iterable(runs)
