"""Evaluates a Txn's comparisons and checks the chosen branch (v3 contract 3.6).

All comparisons, including those of nested transactions, see the state before the outermost one.
"""

from collections.abc import Callable, Sequence
from operator import attrgetter, eq, gt, lt, ne
from typing import Any, Final

import msgspec

from vard_http._protobuf import messages as pb
from vard_http._statemachine.mvcc.errors import (
    COMPACTED,
    FUTURE_REVISION,
    KEY_NOT_FOUND,
    Status,
)
from vard_http._statemachine.mvcc.keys.key_index import Item, bounds
from vard_http._statemachine.mvcc.keys.keyvalue import fields_of
from vard_http._statemachine.mvcc.keys.revisions import (
    PRELOAD_ROWS,
    Revisions,
    mod_revision_of,
)
from vard_http._statemachine.mvcc.keys.stamps import DELETION
from vard_http._statemachine.mvcc.lease.leases import Leases
from vard_http._statemachine.mvcc.slice_budget import ROW_READ_KEYS, SliceBudget, Sliced

VALUE_TARGET: Final = pb.CompareTarget.VALUE.value
"""A plain integer, because looking up a member of an enum is slow."""

_MISSING: Final = Item(b"")
"""A missing key is compared as this item, whose numbers are all zero."""

_NUMERIC_TARGETS: Final[dict[int, tuple[Callable[[Item], int], str]]] = {
    pb.CompareTarget.VERSION: (attrgetter("version"), "version"),
    pb.CompareTarget.CREATE: (attrgetter("created"), "create_revision"),
    pb.CompareTarget.MOD: (mod_revision_of, "mod_revision"),
    pb.CompareTarget.LEASE: (attrgetter("lease"), "lease"),
}
"""Maps a target to the getter of the key's number and to the Compare field of the operand."""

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
    nested: dict[int, ChosenBranch]


def decide_simple(revisions: Revisions, leases: Leases, request: pb.TxnRequest) -> bool | None:
    """Returns whether the comparisons of a simple Txn hold, or None to decline.

    This is the fast path of `Evaluation`.

    It takes Txns like those of Kubernetes and of locks, which the index alone decides and whose
    chosen branch is flat, deletes only single keys and cannot fail. No write may be in progress.
    """
    succeeded = True
    for compare in request.compare:
        if compare.range_end or compare.target == VALUE_TARGET:
            return None
        if not _compare_item(revisions.get_live(compare.key) or _MISSING, b"", compare):
            succeeded = False
            break
    for operation in request.success if succeeded else request.failure:
        if (put := operation.request_put) is not None:
            if put.ignore_value or put.ignore_lease:
                return None
            if put.lease and leases.get(put.lease) is None:
                return None
        elif (read := operation.request_range) is not None:
            if read.revision:
                return None
        elif (delete := operation.request_delete_range) is None or delete.range_end:
            return None
    return succeeded


class Evaluation:
    """Decides a Txn against the revision that was the last committed one at its construction.

    Writes may be applied between the slices of a read-only Txn, whose reader keeps the rows.
    """

    def __init__(self, revisions: Revisions, leases: Leases, budget: SliceBudget) -> None:
        self.revision = revisions.revision
        self.bound = revisions.committed_end
        self._compacted = revisions.compacted
        self._revisions = revisions
        self._leases = leases
        self._budget = budget
        self._range_error: Status | None = None

    def choose_branch(self, request: pb.TxnRequest, nested: bool = False) -> Sliced[ChosenBranch]:
        """Evaluates a Txn's comparisons, and returns the branch to execute.

        Raises StatusError if an operation would fail, so that the Txn is rejected whole.
        """
        budget = self._budget
        succeeded = True
        for index, compare in enumerate(request.compare):
            if index and index % PRELOAD_ROWS == 0:
                ahead = request.compare[index : index + PRELOAD_ROWS]
                self._revisions.preload_keys(c.key for c in ahead if c.target == VALUE_TARGET)
            if compare.range_end:
                holds = yield from self._holds_in_range(compare)
            else:
                holds = self._holds_for(self._revisions.get(compare.key) or _MISSING, compare)
            if holds is None:
                # An empty range counts as one key whose numbers are zero, and that has no value.
                holds = compare.target != VALUE_TARGET and _compare_item(_MISSING, b"", compare)
            if not holds:
                succeeded = False
                break
            if budget.ends_slice(1):
                yield
        branch = ChosenBranch(succeeded, request.success if succeeded else request.failure, {})
        for index, operation in enumerate(branch.operations):
            if operation.request_put is not None:
                self._check_put(operation.request_put)
            elif operation.request_range is not None:
                self._range_error = self._range_error or self._error_of(operation.request_range)
            elif operation.request_txn is not None:
                inner = yield from self.choose_branch(operation.request_txn, nested=True)
                branch.nested[index] = inner
            if budget.ends_slice(1):
                yield
        # The error of any Put takes precedence over that of a Range.
        if self._range_error is not None and not nested:
            raise self._range_error.error()
        return branch

    def _check_put(self, put: pb.PutRequest) -> None:
        if (put.ignore_value or put.ignore_lease) and self._revisions.get_live(put.key) is None:
            raise KEY_NOT_FOUND.error()
        if put.lease:
            self._leases.find(put.lease)  # raises if the lease does not exist

    def _error_of(self, read: pb.RangeRequest) -> Status | None:
        if read.revision > self.revision:
            return FUTURE_REVISION
        return COMPACTED if read.revision and read.revision < self._compacted else None

    def _holds_in_range(self, compare: pb.Compare) -> Sliced[bool | None]:
        """Returns whether the comparison holds for every key, or None if there is no key."""
        self._budget.spend_on_search(self._revisions.chunks)
        result = None
        next_key: bytes | None
        next_key, end = bounds(compare.key, compare.range_end)
        while next_key is not None:
            items, next_key = self._revisions.visit(next_key, end, self.bound, PRELOAD_ROWS)
            if compare.target == VALUE_TARGET:
                self._revisions.preload(item.before(self.bound) for item in items)
                self._budget.spend(len(items))
            for item in items:
                holds = self._holds_for(item, compare)
                if holds is False:
                    return False
                result = result or holds
                if self._budget.ends_slice(1):
                    yield
        return result

    def _holds_for(self, item: Item, compare: pb.Compare) -> bool | None:
        """Returns whether a comparison holds for a key, or None if this revision lacks the key."""
        stamp = item.before(self.bound)
        if stamp & DELETION:
            return None
        if stamp == item.last and compare.target != VALUE_TARGET:
            return _compare_item(item, b"", compare)
        kv = self._revisions.kv(stamp)
        self._budget.spend(ROW_READ_KEYS, len(kv))
        created, _, version, value, lease = fields_of(kv)
        return _compare_item(Item(item.key, stamp, (), created, version, lease), value, compare)


def _compare_item(item: Item, value: bytes, compare: pb.Compare) -> bool:
    """Evaluates a comparison for one key.

    A missing operand is zero, an unknown target compares as equal, and an unknown operator holds.
    """
    actual: Any = 0
    operand: Any = 0
    if (numeric := _NUMERIC_TARGETS.get(compare.target)) is not None:
        get_number, operand_field = numeric
        actual = get_number(item)
        operand = getattr(compare, operand_field) or 0
    elif compare.target == VALUE_TARGET:
        actual = value
        operand = compare.value or b""
    operator = _OPERATORS.get(compare.result)
    return operator is None or operator(actual, operand)
