"""What 0.7.0 had for commands, and for deciding a Txn in separate steps without slices."""

from collections.abc import Iterator

from vard_http._base.pb import messages as pb
from vard_http._member.statemachine.mvcc.keys.revisions import Revisions
from vard_http._member.statemachine.mvcc.lease.leases import Leases
from vard_http._member.statemachine.mvcc.log.commands import lease_or_alarm_request
from vard_http._member.statemachine.mvcc.slice_budget import SliceBudget, run_all
from vard_http._member.statemachine.mvcc.transactions import ChosenBranch, Evaluation


def compare_holds(revisions: Revisions, compare: pb.Compare) -> bool:
    """Returns whether the comparison holds for every key in its range."""
    return _evaluate(revisions, Leases(), pb.TxnRequest(compare=[compare])).succeeded


def choose_branch(revisions: Revisions, request: pb.TxnRequest) -> ChosenBranch:
    """Evaluates the comparisons, also of nested Txns, without checking the operations."""
    succeeded = all(compare_holds(revisions, compare) for compare in request.compare)
    operations = request.success if succeeded else request.failure
    nested = {
        index: choose_branch(revisions, operation.request_txn)
        for index, operation in enumerate(operations)
        if operation.request_txn is not None
    }
    return ChosenBranch(succeeded, operations, nested)


def check_branch(revisions: Revisions, leases: Leases, branch: ChosenBranch) -> None:
    """Raises StatusError if any operation would fail."""
    _evaluate(revisions, leases, pb.TxnRequest(success=list(_flatten(branch))))


def lease_change(body: bytes, kind: str) -> pb.LeaseGrantRequest | pb.LeaseRevokeRequest | None:
    """Returns the request of a command that grants or revokes a lease."""
    request = lease_or_alarm_request(body, kind)
    return request if isinstance(request, pb.LeaseGrantRequest | pb.LeaseRevokeRequest) else None


def _evaluate(revisions: Revisions, leases: Leases, request: pb.TxnRequest) -> ChosenBranch:
    return run_all(Evaluation(revisions, leases, SliceBudget()).choose_branch(request))


def _flatten(branch: ChosenBranch) -> Iterator[pb.RequestOp]:
    for index, operation in enumerate(branch.operations):
        if index in branch.nested:
            yield from _flatten(branch.nested[index])
        else:
            yield operation
