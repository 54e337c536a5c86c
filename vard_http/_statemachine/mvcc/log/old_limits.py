"""The limits on a Txn in the command kinds of versions before 0.8, which apply it in one step.

They decide what such an entry does, so they are part of the log format. A Txn beyond them changes
nothing, and its member proposes it as a `sliced_txn` if all members support that.
"""

from collections.abc import Iterator
from typing import Final

from vard_http._protobuf import messages as pb
from vard_http._statemachine.mvcc.errors import TOO_MANY_KEYS, TOO_MANY_VALUES
from vard_http._statemachine.mvcc.keys.revisions import Revisions
from vard_http._statemachine.mvcc.keys.stamps import size_of
from vard_http._statemachine.mvcc.transactions import VALUE_TARGET

MAX_OPERATIONS: Final = 16_384
"""Includes the operations of nested Txns."""

MAX_FIELDS: Final = 200_000
"""A request of these kinds has no more protobuf fields."""

MAX_KEYS: Final = 100_000
"""Counts the keys in all ranges, also in those of a branch that is not taken."""

MAX_VALUE_BYTES: Final = 64 << 20
"""Counts the values that are compared, or copied for `ignore_value`."""


def check_ranges(revisions: Revisions, request: pb.TxnRequest, budget: int) -> int:
    """Subtracts the keys in a Txn's ranges from `budget` and returns the rest.

    Raises StatusError if the budget is exceeded. Only live keys count, because their number is the
    same on all members, however many compacted rows each has deleted so far.
    """
    for compare in request.compare:
        if compare.range_end:
            budget = _subtract_keys(revisions, compare.key, compare.range_end, budget)
    for operation in (*request.success, *request.failure):
        key_range = operation.request_range or operation.request_delete_range
        if key_range is not None and key_range.range_end:
            budget = _subtract_keys(revisions, key_range.key, key_range.range_end, budget)
        elif operation.request_txn is not None:
            budget = check_ranges(revisions, operation.request_txn, budget)
    return budget


def _subtract_keys(revisions: Revisions, key: bytes, range_end: bytes, budget: int) -> int:
    budget -= revisions.count(key, range_end)
    if budget < 0:
        raise TOO_MANY_KEYS.error()
    return budget


def value_ranges(request: pb.TxnRequest) -> Iterator[tuple[bytes, bytes]]:
    """Yields the key and range end of each range whose values applying the Txn may read."""
    stack = [request]
    while stack:
        txn = stack.pop()
        for compare in txn.compare:
            if compare.target == VALUE_TARGET:
                yield compare.key, compare.range_end
        for operation in (*txn.success, *txn.failure):
            if operation.request_txn is not None:
                stack.append(operation.request_txn)
            elif operation.request_put is not None and operation.request_put.ignore_value:
                yield operation.request_put.key, b""


def check_values(revisions: Revisions, request: pb.TxnRequest) -> None:
    """Raises StatusError if the values in `value_ranges` exceed MAX_VALUE_BYTES.

    The sizes come from the index, so no row is read and all members decide alike.
    """
    # Limiting the number of keys first bounds the work below.
    check_ranges(revisions, request, MAX_KEYS)
    budget = MAX_VALUE_BYTES
    for key, range_end in value_ranges(request):
        budget -= sum(size_of(item.last) for item in revisions.live_in_range(key, range_end))
        if budget < 0:
            raise TOO_MANY_VALUES.error()
