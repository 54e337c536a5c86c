"""This module evaluates a Txn's comparisons and checks the chosen branch (v3 contract 3.6).

All comparisons, including those of nested transactions, see the state before the outermost one.

A member does nothing else while it applies a transaction, so there are two limits that etcd does
not have. Its ranges may cover at most MAX_KEYS keys in total; a larger range can be read or deleted
outside a transaction. The values that it compares, or copies for `ignore_value`, may total at most
MAX_VALUE_BYTES. No other value is read while it is applied.
"""

from collections.abc import Callable, Iterator, Sequence
from operator import attrgetter, eq, gt, lt, ne
from typing import Any, Final

import msgspec

from vard_http.v3.mvcc.errors import (
    COMPACTED,
    FUTURE_REVISION,
    KEY_NOT_FOUND,
    TOO_MANY_KEYS,
    TOO_MANY_VALUES,
)
from vard_http.v3.mvcc.key_index import Item
from vard_http.v3.mvcc.keyvalue import fields_of
from vard_http.v3.mvcc.leases import Leases
from vard_http.v3.mvcc.revisions import Revisions, mod_revision_of
from vard_http.v3.mvcc.stamps import size_of
from vard_http.v3.pb import messages as pb

MAX_KEYS: Final = 100_000
MAX_VALUE_BYTES: Final = 64 << 20

VALUE_TARGET: Final = pb.CompareTarget.VALUE.value
"""This is a plain integer, because looking up a member of an enum is slow."""

_MISSING: Final = Item(b"")
"""A missing key is compared as this item, whose numbers are all zero."""

_NUMERIC_TARGETS: Final[dict[int, tuple[Callable[[Item], int], str]]] = {
    pb.CompareTarget.VERSION: (attrgetter("version"), "version"),
    pb.CompareTarget.CREATE: (attrgetter("created"), "create_revision"),
    pb.CompareTarget.MOD: (mod_revision_of, "mod_revision"),
    pb.CompareTarget.LEASE: (attrgetter("lease"), "lease"),
}
"""This maps a target to the getter of the key's number and to the Compare field of the operand."""

_OPERATORS: Final[dict[int, Callable[[Any, Any], bool]]] = {
    pb.CompareResult.EQUAL: eq,
    pb.CompareResult.NOT_EQUAL: ne,
    pb.CompareResult.GREATER: gt,
    pb.CompareResult.LESS: lt,
}


class ChosenBranch(msgspec.Struct, gc=False):
    """Holds the branch to execute. `nested` maps the index of each nested Txn to its branch."""

    succeeded: bool
    operations: Sequence[pb.RequestOp]
    nested: "dict[int, ChosenBranch]"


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
    budget = MAX_VALUE_BYTES
    for key, range_end in value_ranges(request):
        budget -= sum(size_of(item.last) for item in revisions.live_in_range(key, range_end))
        if budget < 0:
            raise TOO_MANY_VALUES.error()


def choose_branch(revisions: Revisions, request: pb.TxnRequest) -> ChosenBranch:
    """Evaluates the comparisons of a Txn and of the Txns nested in its chosen branch."""
    succeeded = True
    for compare in request.compare:
        if not compare_holds(revisions, compare):
            succeeded = False
            break
    operations = request.success if succeeded else request.failure
    nested = {}
    for index, operation in enumerate(operations):
        if operation.request_txn is not None:
            nested[index] = choose_branch(revisions, operation.request_txn)
    return ChosenBranch(succeeded, operations, nested)


def check_branch(revisions: Revisions, leases: Leases, branch: ChosenBranch) -> None:
    """Raises StatusError if any operation would fail, so that the Txn can be rejected whole."""
    operations = list(_flatten(branch)) if branch.nested else branch.operations
    # The error of a Put takes precedence over that of a Range.
    for operation in operations:
        put = operation.request_put
        if put is not None:
            if (put.ignore_value or put.ignore_lease) and revisions.get_live(put.key) is None:
                raise KEY_NOT_FOUND.error()
            if put.lease:
                leases.find(put.lease)  # raises if the lease does not exist
    for operation in operations:
        read = operation.request_range
        if read is not None and read.revision:
            if read.revision > revisions.revision:
                raise FUTURE_REVISION.error()
            if read.revision < revisions.compacted:
                raise COMPACTED.error()


def _flatten(branch: ChosenBranch) -> Iterator[pb.RequestOp]:
    for index, operation in enumerate(branch.operations):
        if index in branch.nested:
            yield from _flatten(branch.nested[index])
        else:
            yield operation


def compare_holds(revisions: Revisions, compare: pb.Compare) -> bool:
    """Returns whether the comparison holds for every key in its range.

    An empty range counts as one key whose numbers are zero. A comparison of its value always fails.
    """
    if not compare.range_end:
        if (item := revisions.get_live(compare.key)) is not None:
            return _compare_item(revisions, item, compare)
    elif items := revisions.live_in_range(compare.key, compare.range_end):
        return all(_compare_item(revisions, item, compare) for item in items)
    return compare.target != VALUE_TARGET and _compare_item(revisions, _MISSING, compare)


def _compare_item(revisions: Revisions, item: Item, compare: pb.Compare) -> bool:
    """Evaluates a comparison for one key.

    A missing operand is zero, an unknown target compares as equal, and an unknown operator holds.
    """
    actual: Any = 0
    operand: Any = 0
    if compare.target in _NUMERIC_TARGETS:
        get_number, operand_field = _NUMERIC_TARGETS[compare.target]
        actual = get_number(item)
        operand = getattr(compare, operand_field) or 0
    elif compare.target == VALUE_TARGET:
        actual = fields_of(revisions.newest(item)).value
        operand = compare.value or b""
    return compare.result not in _OPERATORS or _OPERATORS[compare.result](actual, operand)
