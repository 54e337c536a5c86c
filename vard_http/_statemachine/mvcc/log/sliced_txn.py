"""The log command for a Txn of any size, over any number of keys.

It is applied in slices, between which the member sends heartbeats and serves reads of the previous
revision. Its body is that of a batch with one write, which every member decodes in C.
"""

from collections.abc import Iterator
from typing import Final

from vard_http._protobuf import messages as pb
from vard_http._protobuf.protobuf import DecodeError
from vard_http._statemachine.key_history import author_of
from vard_http._statemachine.mvcc import validation
from vard_http._statemachine.mvcc.errors import StatusError
from vard_http._statemachine.mvcc.log import commands
from vard_http._statemachine.mvcc.log.batches import decode_batch
from vard_http._statemachine.mvcc.log.commands import Outcome
from vard_http._statemachine.mvcc.slice_budget import Sliced
from vard_http._statemachine.mvcc.store import MvccStore

KIND_TXN: Final = "txn 0.8.0"

_PART_OPERATIONS: Final = 4096


def check_sliced_txn(body: bytes) -> None:
    """Raises ValueError if the command cannot be applied.

    The store can apply a Txn that writes a key twice, so the leader spends no time on finding that.
    """
    batch = decode_batch(body)
    match [write.request for write in batch.writes]:
        case [pb.TxnRequest() as request] if batch.at >= 0:
            try:
                # Only the member that received the Txn enforces --max-txn-ops.
                validation.check_txn_fields(request, limit=len(body))
            except StatusError as error:
                raise ValueError(error.text) from error
        case _:
            raise DecodeError("the command must have a time and exactly one Txn")


def apply_sliced_txn(store: MvccStore, body: bytes) -> Sliced[Outcome]:
    """Authorizes and applies a Txn in slices, and returns its response or its StatusError.

    As in the other kinds, a request without a client needs no user and bypasses alarms.
    """
    batch = decode_batch(body)
    (write,) = batch.writes
    request = write.request
    assert isinstance(request, pb.TxnRequest)
    user = write.user.decode("utf-8", "surrogateescape")
    store.revisions.at = batch.at
    store.revisions.by = author_of(write.user, write.client)
    try:
        if write.client:
            for number, part in enumerate(parts_of(request)):
                if number:
                    yield
                commands.check_alarms_and_auth(store, user, part)
        return (yield from store.txn_in_slices(request, validation.count_operations(request)))
    except StatusError as error:
        return error.with_traceback(None)


def parts_of(request: pb.TxnRequest) -> Iterator[pb.TxnRequest]:
    """Yields at least one small, flat Txn. Together they need the permissions of `request`."""
    compares: list[pb.Compare] = []
    operations: list[pb.RequestOp] = []
    unvisited = [request]
    visited = 0
    while unvisited:
        txn = unvisited.pop()
        items: list[pb.Compare | pb.RequestOp] = [*txn.compare, *txn.success, *txn.failure]
        for item in items:
            if isinstance(item, pb.Compare):
                compares.append(item)
            elif item.request_txn is None:
                operations.append(item)
            else:
                unvisited.append(item.request_txn)
            visited += 1
            if visited % _PART_OPERATIONS == 0 and (compares or operations):
                yield pb.TxnRequest(compares, operations)
                compares = []
                operations = []
    yield pb.TxnRequest(compares, operations)
