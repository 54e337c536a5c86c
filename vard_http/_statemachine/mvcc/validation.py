"""Validates v3 requests before they are proposed or served (v3 contract 2.3, 3.3-3.6).

The checks depend only on the request, not on the store. Each `check_` function raises StatusError
with the error that etcd returns.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from typing import Final

from vard_http._protobuf import messages as pb
from vard_http._protobuf.protobuf import MAX_DEPTH
from vard_http._statemachine.mvcc import errors
from vard_http._statemachine.mvcc.lease.leases import LEASE_BYTES

MAX_TXN_OPERATIONS: Final = 128
"""etcd's default of --max-txn-ops."""

LARGE_TXN_OPERATIONS: Final = 1024
"""A Txn with a higher `count_operations` takes too long to validate, apply or encode in one go."""

OPERATION_MEMORY_BYTES: Final = 512
"""The objects of an operation and of its response take about this much memory."""

_MAX_TXN_DEPTH: Final = MAX_DEPTH // 2
"""Txns can nest this deep in protobuf, where each level takes a TxnRequest and a RequestOp."""

_SORT_TARGETS: Final = frozenset(map(int, pb.SortTarget))

_INT64_RANGE: Final = range(-(1 << 63), 1 << 63)

# etcd's quota charges this much for a Put, in addition to its key and value.
PUT_OVERHEAD_BYTES: Final = 256


def check_range(request: pb.RangeRequest) -> None:
    if not request.key:
        raise errors.EMPTY_KEY.error()
    if request.sort_target not in _SORT_TARGETS:
        raise errors.INVALID_SORT.error()


def check_sort_orders(request: pb.RangeRequest | pb.TxnRequest) -> None:
    """Rejects a `sort_order` outside the enum. The store itself treats such an order as NONE."""
    if isinstance(request, pb.TxnRequest):
        for operation in (*request.success, *request.failure):
            if (inner := operation.request_range or operation.request_txn) is not None:
                check_sort_orders(inner)
    elif not 0 <= request.sort_order <= pb.SortOrder.DESCEND:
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
    """Checks a LeaseGrant after the service has filled in a missing ID and the minimum TTL."""
    if not request.ID or request.ID not in _INT64_RANGE or request.TTL <= 0:
        raise errors.LEASE_NOT_FOUND.error()


def added_bytes(request: object) -> int:
    """Returns etcd's estimate of how much a request grows the store, before any validation."""
    if type(request) is pb.PutRequest:
        return PUT_OVERHEAD_BYTES + len(request.key) + len(request.value)
    if type(request) is pb.TxnRequest:
        return max(_branch_added_bytes(request.success), _branch_added_bytes(request.failure))
    return LEASE_BYTES if type(request) is pb.LeaseGrantRequest else 0


def _branch_added_bytes(branch: Sequence[pb.RequestOp]) -> int:
    size = 0
    for operation in branch:
        if (put := operation.request_put) is not None:
            size += PUT_OVERHEAD_BYTES + len(put.key) + len(put.value)
        elif operation.request_txn is not None:
            size += added_bytes(operation.request_txn)
    return size


def count_operations(request: pb.TxnRequest) -> int:
    """Counts the comparisons and the operations of both branches, including nested ones."""
    count = len(request.compare)
    for operation in (*request.success, *request.failure):
        count += 1 if operation.request_txn is None else 1 + count_operations(operation.request_txn)
    return count


def check_txn(request: pb.TxnRequest, limit: int = MAX_TXN_OPERATIONS) -> int:
    """Checks a Txn. `limit` applies to its comparisons and to each branch separately.

    Returns the number of its operations, including nested ones.
    """
    count = check_txn_fields(request, limit)
    for branch in (request.success, request.failure):
        can_conflict = len(branch) > 1 or (branch and branch[0].request_txn is not None)
        if can_conflict and _may_conflict(branch):
            _collect_writes(branch)
    return count


def _may_conflict(branch: Sequence[pb.RequestOp]) -> bool:
    """Returns whether two operations of a branch might write the same key.

    Returns False if the branch writes only single keys, each once, as most do.
    """
    keys = []
    for operation in branch:
        if (put := operation.request_put) is not None:
            keys.append(put.key)
        elif (delete := operation.request_delete_range) is not None and not delete.range_end:
            keys.append(delete.key)
        elif operation.request_range is None:
            return True
    return len(keys) > 1 and len(set(keys)) < len(keys)


def check_txn_fields(request: pb.TxnRequest, limit: int, depth: int = _MAX_TXN_DEPTH) -> int:
    """Checks each comparison and operation. Returns the operation count, including nested ones."""
    count = len(request.success) + len(request.failure)
    longest = max(len(request.compare), len(request.success), len(request.failure))
    if longest > limit or not depth:
        raise errors.TOO_MANY_OPERATIONS.error()
    for compare in request.compare:
        if not compare.key:
            raise errors.EMPTY_KEY.error()
    for operation in (*request.success, *request.failure):
        read = operation.request_range
        put = operation.request_put
        delete = operation.request_delete_range
        txn = operation.request_txn
        if (read is None) + (put is None) + (delete is None) + (txn is None) != 3:
            # etcd returns this error for an operation without a request. Only a faulty peer could
            # propose one with several.
            raise errors.KEY_NOT_FOUND.error()
        if put is not None:
            check_put(put)
        elif read is not None:
            check_range(read)
        elif delete is not None:
            check_delete(delete)
        elif txn is not None:
            count += check_txn_fields(txn, limit - longest, depth - 1)
    return count


class _Deletions:
    """Holds the union of deleted key ranges as sorted, disjoint intervals."""

    def __init__(self) -> None:
        self._starts: list[bytes] = []
        self._ends: list[bytes] = []

    def add(self, start: bytes, end: bytes) -> None:
        if start >= end:
            return
        first = bisect_left(self._ends, start)
        stop = bisect_right(self._starts, end)
        if first < stop:
            start = min(start, self._starts[first])
            end = max(end, self._ends[stop - 1])
        self._starts[first:stop] = [start]
        self._ends[first:stop] = [end]

    def add_all(self, others: _Deletions) -> None:
        """Adds all intervals of `others`, which must not be used afterwards."""
        if len(self._starts) < len(others._starts):
            # Merge the smaller into the larger, so that deep nesting does not copy at each level.
            self._starts, others._starts = others._starts, self._starts
            self._ends, others._ends = others._ends, self._ends
        for start, end in zip(others._starts, others._ends, strict=True):
            self.add(start, end)

    def __bool__(self) -> bool:
        return bool(self._starts)

    def __contains__(self, key: bytes) -> bool:
        index = bisect_right(self._starts, key)
        return index > 0 and key < self._ends[index - 1]


def _collect_writes(branch: Sequence[pb.RequestOp]) -> tuple[set[bytes], _Deletions]:
    """Returns the keys that a branch puts and the ranges that it deletes.

    Raises DUPLICATE_KEY if a key is put twice, or both put and deleted. Two quirks follow etcd: a
    range_end of one zero byte is treated as an ordinary key, and the puts of a nested Txn are
    compared only with the branch's own deletions and with those of earlier nested Txns.
    """
    deletions = _Deletions()
    for operation in branch:
        delete = operation.request_delete_range
        if delete is not None:
            # Without a range_end, the range ends at the next key in byte order.
            deletions.add(delete.key, delete.range_end or delete.key + b"\0")
    puts: set[bytes] = set()
    for operation in branch:
        if operation.request_txn is None:
            continue
        success_puts, success_deletions = _collect_writes(operation.request_txn.success)
        failure_puts, failure_deletions = _collect_writes(operation.request_txn.failure)
        # Only one branch of the nested Txn runs, so both may put the same key.
        puts = _add_puts(puts, _union(success_puts, failure_puts), deletions)
        deletions.add_all(success_deletions)
        deletions.add_all(failure_deletions)
    keys = [put.key for operation in branch if (put := operation.request_put) is not None]
    own_puts = set(keys)
    if len(own_puts) < len(keys):
        raise errors.DUPLICATE_KEY.error()
    return _add_puts(puts, own_puts, deletions), deletions


def _add_puts(puts: set[bytes], more: set[bytes], deletions: _Deletions) -> set[bytes]:
    """Returns the union of two key sets. Raises DUPLICATE_KEY if `more` conflicts."""
    if not puts.isdisjoint(more) or (deletions and any(map(deletions.__contains__, more))):
        raise errors.DUPLICATE_KEY.error()
    return _union(puts, more)


def _union(first: set[bytes], second: set[bytes]) -> set[bytes]:
    """Adds the smaller set to the larger one in place, and returns the larger one."""
    if len(first) < len(second):
        first, second = second, first
    first |= second
    return first
