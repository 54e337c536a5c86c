"""Which operations a transaction is to carry out, and whether they can be (contract 3.6).

All comparisons, also those of transactions within, look at the state before the outermost one.

All members do nothing else while they carry out a transaction. So its ranges have MAX_KEYS keys at
most, all together; etcd has no such limit. What is larger can be read or deleted by itself. The
values that it compares, or copies for `ignore_value`, have MAX_VALUE_BYTES at most. No other value
is read while it is applied.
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

_MISSING: Final = Item(b"")

_NUMERIC_TARGETS: Final[dict[int, tuple[Callable[[Item], int], str]]] = {
    pb.CompareTarget.VERSION: (attrgetter("version"), "version"),
    pb.CompareTarget.CREATE: (attrgetter("created"), "create_revision"),
    pb.CompareTarget.MOD: (mod_revision_of, "mod_revision"),
    pb.CompareTarget.LEASE: (attrgetter("lease"), "lease"),
}
"""By target: what is compared of a key, and with which field of the Compare."""

_OPERATORS: Final[dict[int, Callable[[Any, Any], bool]]] = {
    pb.CompareResult.EQUAL: eq,
    pb.CompareResult.NOT_EQUAL: ne,
    pb.CompareResult.GREATER: gt,
    pb.CompareResult.LESS: lt,
}


class ChosenBranch(msgspec.Struct, gc=False):
    """The branch that is to run; `within` has what is chosen of each operation that is a txn."""

    succeeded: bool
    operations: Sequence[pb.RequestOp]
    nested: "dict[int, ChosenBranch]"


def check_ranges(revisions: Revisions, request: pb.TxnRequest, left: int) -> int:
    """Raises StatusError if there are more than `left` keys to look at; how many are still left.

    Other things wait meanwhile. Only living keys count, of which all members have the same.
    """
    ranges: list[pb.Compare | pb.RangeRequest | pb.DeleteRangeRequest | None] = [*request.compare]
    for operation in (*request.success, *request.failure):
        if operation.request_txn is not None:
            left = check_ranges(revisions, operation.request_txn, left)
        else:
            ranges.append(operation.request_range or operation.request_delete_range)
    for ranged in ranges:
        if ranged is not None and ranged.range_end:
            left -= revisions.count(ranged.key, ranged.range_end)
            if left < 0:
                raise TOO_MANY_KEYS.error()
    return left


def value_ranges(request: pb.TxnRequest) -> Iterator[tuple[bytes, bytes]]:
    """Yield key and range end of all whose values may be read while a transaction is applied."""
    waiting = [request]
    while waiting:
        txn = waiting.pop()
        for compare in txn.compare:
            if compare.target == pb.CompareTarget.VALUE:
                yield compare.key, compare.range_end
        for operation in (*txn.success, *txn.failure):
            if operation.request_txn is not None:
                waiting.append(operation.request_txn)
            elif operation.request_put is not None and operation.request_put.ignore_value:
                yield operation.request_put.key, b""


def check_values(revisions: Revisions, request: pb.TxnRequest) -> None:
    """Raises StatusError if those values are too many bytes; the index tells, alike everywhere."""
    left = MAX_VALUE_BYTES
    for key, range_end in value_ranges(request):
        left -= sum(size_of(item.last) for item in revisions.live_in_range(key, range_end))
        if left < 0:
            raise TOO_MANY_VALUES.error()


def choose_branch(revisions: Revisions, request: pb.TxnRequest) -> ChosenBranch:
    """Evaluate the comparisons."""
    succeeded = all(compare_holds(revisions, compare) for compare in request.compare)
    operations = request.success if succeeded else request.failure
    within = {
        number: choose_branch(revisions, operation.request_txn)
        for number, operation in enumerate(operations)
        if operation.request_txn is not None
    }
    return ChosenBranch(succeeded, operations, within)


def check_branch(revisions: Revisions, leases: Leases, chosen: ChosenBranch) -> None:
    """Raises StatusError if an operation cannot be: then none is carried out."""
    operations = list(_flatten(chosen)) if chosen.nested else chosen.operations
    for operation in operations:
        if (put := operation.request_put) is not None:
            if (put.ignore_value or put.ignore_lease) and revisions.get_live(put.key) is None:
                raise KEY_NOT_FOUND.error()
            if put.lease:
                leases.find(put.lease)
    for operation in operations:
        if (read := operation.request_range) is not None and read.revision:
            if read.revision > revisions.revision:
                raise FUTURE_REVISION.error()
            if read.revision < revisions.compacted:
                raise COMPACTED.error()


def _flatten(chosen: ChosenBranch) -> Iterator[pb.RequestOp]:
    for number, operation in enumerate(chosen.operations):
        if number in chosen.nested:
            yield from _flatten(chosen.nested[number])
        else:
            yield operation


def compare_holds(revisions: Revisions, compare: pb.Compare) -> bool:
    """Whether every key in the range compares so; a range without keys counts as one of zeros."""
    items = revisions.live_in_range(compare.key, compare.range_end)
    if len(items) == 1:
        return _compare_item(revisions, items[0], compare)
    if items:
        return all(_compare_item(revisions, item, compare) for item in items)
    return compare.target != pb.CompareTarget.VALUE and _compare_item(revisions, _MISSING, compare)


def _compare_item(revisions: Revisions, item: Item, compare: pb.Compare) -> bool:
    """An operand that is not given is zero; unknown targets are equal, unknown results hold."""
    ours: Any = 0
    theirs: Any = 0
    if compare.target in _NUMERIC_TARGETS:
        of_key, operand = _NUMERIC_TARGETS[compare.target]
        ours, theirs = of_key(item), getattr(compare, operand) or 0
    elif compare.target == pb.CompareTarget.VALUE:
        ours, theirs = fields_of(revisions.newest(item)).value, compare.value or b""
    return compare.result not in _OPERATORS or _OPERATORS[compare.result](ours, theirs)
