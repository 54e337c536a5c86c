"""What a request must be before it is proposed, or read (contract 2.3, 3.3 to 3.6)."""

from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from typing import Final

from vard_http.v3.mvcc import errors
from vard_http.v3.pb import messages as pb

MAX_TXN_OPERATIONS: Final = 128
"""etcd's default of --max-txn-ops."""

MAX_NESTED_OPERATIONS: Final = 16_384
"""Operations of a transaction and of all within it; etcd has no such limit but its time."""


def check_range(request: pb.RangeRequest) -> None:
    if not request.key:
        raise errors.EMPTY_KEY.error()
    if not 0 <= request.sort_target <= pb.SortTarget.VALUE:
        raise errors.INVALID_SORT.error()


def check_put(request: pb.PutRequest) -> None:
    if not request.key:
        raise errors.EMPTY_KEY.error()
    if request.ignore_value and request.value:
        raise errors.VALUE_PROVIDED.error()
    if request.ignore_lease and request.lease:
        raise errors.LEASE_PROVIDED.error()


def check_delete(request: pb.DeleteRangeRequest) -> None:
    if not request.key:
        raise errors.EMPTY_KEY.error()


def check_grant(request: pb.LeaseGrantRequest) -> None:
    """Of a request whose missing ID and TTL have been filled in."""
    if not request.ID or request.TTL <= 0:
        raise errors.LEASE_NOT_FOUND.error()


def added_bytes(request: object) -> int:
    """What a request may add to the store, as etcd reckons it before it looks at its fields."""
    if type(request) is pb.PutRequest:
        return 256 + len(request.key) + len(request.value)
    if type(request) is pb.TxnRequest:
        return max(
            sum(map(_operation_added_bytes, request.success)),
            sum(map(_operation_added_bytes, request.failure)),
        )
    return 64 if type(request) is pb.LeaseGrantRequest else 0


def _operation_added_bytes(operation: pb.RequestOp) -> int:
    return added_bytes(operation.request_put or operation.request_txn)


def check_txn(request: pb.TxnRequest, limit: int = MAX_TXN_OPERATIONS) -> None:
    """`limit` is that of compares, and of operations in each branch."""
    if _check_fields(request, limit) > MAX_NESTED_OPERATIONS:
        raise errors.TOO_MANY_OPERATIONS.error()
    for branch in (request.success, request.failure):
        if len(branch) > 1 or (branch and branch[0].request_txn is not None):
            _collect_writes(branch)


def _check_fields(request: pb.TxnRequest, limit: int) -> int:
    """Returns how many operations there are, with those of transactions within."""
    count = len(request.success) + len(request.failure)
    most = max(len(request.compare), len(request.success), len(request.failure))
    if most > limit:
        raise errors.TOO_MANY_OPERATIONS.error()
    for compare in request.compare:
        if not compare.key:
            raise errors.EMPTY_KEY.error()
    for operation in (*request.success, *request.failure):
        if operation.request_range is not None:
            check_range(operation.request_range)
        elif operation.request_put is not None:
            check_put(operation.request_put)
        elif operation.request_delete_range is not None:
            check_delete(operation.request_delete_range)
        elif operation.request_txn is not None:
            count += _check_fields(operation.request_txn, limit - most)
        else:
            raise errors.KEY_NOT_FOUND.error()
    return count


class _Deletions:
    """Ranges that are deleted, merged where they overlap."""

    def __init__(self) -> None:
        self._starts: list[bytes] = []
        self._ends: list[bytes] = []

    def add(self, start: bytes, end: bytes) -> None:
        if start >= end:
            return
        begin = bisect_left(self._ends, start)
        stop = bisect_right(self._starts, end)
        if begin < stop:
            start = min(start, self._starts[begin])
            end = max(end, self._ends[stop - 1])
        self._starts[begin:stop] = [start]
        self._ends[begin:stop] = [end]

    def add_all(self, others: "_Deletions") -> None:
        if len(self._starts) < len(others._starts):
            # What comes up from far within is not copied at each level.
            self._starts, others._starts = others._starts, self._starts
            self._ends, others._ends = others._ends, self._ends
        for start, end in zip(others._starts, others._ends, strict=True):
            self.add(start, end)

    def __bool__(self) -> bool:
        return bool(self._starts)

    def __contains__(self, key: bytes) -> bool:
        at = bisect_right(self._starts, key)
        return at > 0 and key < self._ends[at - 1]


def _collect_writes(branch: Sequence[pb.RequestOp]) -> tuple[set[bytes], _Deletions]:
    """The keys that a branch puts, and the ranges that it deletes.

    Raises DUPLICATE_KEY where they meet. As in etcd, a range_end of one zero byte is a key like any
    other here, and what a transaction within the branch puts is compared with the branch's own
    deletions and with those of the transactions before it only.
    """
    deletions = _Deletions()
    for operation in branch:
        if (delete := operation.request_delete_range) is not None:
            deletions.add(delete.key, delete.range_end or delete.key + b"\0")
    puts: set[bytes] = set()
    for operation in branch:
        if operation.request_txn is None:
            continue
        then, then_deletions = _collect_writes(operation.request_txn.success)
        otherwise, other_deletions = _collect_writes(operation.request_txn.failure)
        puts = _add_puts(puts, _union(then, otherwise), deletions)
        deletions.add_all(then_deletions)
        deletions.add_all(other_deletions)
    for operation in branch:
        if operation.request_put is not None:
            puts = _add_puts(puts, {operation.request_put.key}, deletions)
    return puts, deletions


def _add_puts(puts: set[bytes], more: set[bytes], deletions: _Deletions) -> set[bytes]:
    if not puts.isdisjoint(more) or (deletions and any(key in deletions for key in more)):
        raise errors.DUPLICATE_KEY.error()
    return _union(puts, more)


def _union(one: set[bytes], other: set[bytes]) -> set[bytes]:
    """The larger set with what is in the other one, too."""
    if len(one) < len(other):
        one, other = other, one
    one |= other
    return one
