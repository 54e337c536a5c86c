"""This module turns v3 write requests into commands and proposes them to the Raft log."""

import contextlib
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from vard_http.net.memory import MemoryBudget, Reservation
from vard_http.replica import ReplicaError, ServerReplica
from vard_http.statemachine import ApplierCommand, UnsupportedByCluster
from vard_http.v3.mvcc import commands, errors
from vard_http.v3.mvcc.errors import StatusError
from vard_http.v3.mvcc.transactions import value_ranges
from vard_http.v3.pb import messages as pb
from vard_http.v3.pb.protobuf import Message, encode
from vard_http.v3.services.batching import PutBatcher
from vard_http.v3.services.write_errors import not_capable, status_of_failed_write

LARGE_REQUEST_BYTES: Final = 8 << 10
"""A larger request is charged to the memory budget until it is applied, even if its client left."""

ETCD_PROPOSAL_OVERHEAD_BYTES: Final = 15
"""etcd counts this many bytes of its own encoding against --max-request-bytes.

Clients can observe the exact limit, so it is reproduced here.
"""

ResponseCallback = Callable[[commands.Response | StatusError], None]


class Proposer:
    """Proposes requests, in a batch where possible and otherwise as entries of their own."""

    def __init__(
        self,
        replica: ServerReplica,
        batcher: PutBatcher,
        max_request_bytes: int,
        memory: MemoryBudget,
    ) -> None:
        self._replica = replica
        self._batcher = batcher
        self._max_request_bytes = max_request_bytes
        self._memory = memory

    def propose(self, request: Message, peer: str, done: ResponseCallback, user: str = "") -> None:
        """Proposes `request`, and calls `done` with its response or an error.

        `peer` is the client's address. It is empty for the cluster's own requests, which need no
        permission. Raises StatusError if the request must not enter the log.
        """
        swap = type(request) is pb.TxnRequest and len(request.compare) == len(request.success) == 1
        if peer and (swap or type(request) is pb.PutRequest):
            batch_applied = partial(_complete_batched, done, swap)
            if self._batcher.add(encode(request), peer, batch_applied, swap=swap):
                return

        body = commands.encode_command(request, self._replica.clock.time_ns(), peer)
        limit = self._max_request_bytes
        # The body contains the request, so the first test is a cheap filter for the second.
        if len(body) > limit and commands.request_size(body) > limit:
            raise errors.TOO_LARGE.error()
        reservation = Reservation() if len(body) > LARGE_REQUEST_BYTES else None
        if reservation is not None and self._memory.under_pressure:
            raise errors.TOO_MANY_REQUESTS.error()

        store = self._replica.v3.store
        if (peer and store.auth.enabled) or type(request) in commands.AUTH_AND_ALARM_REQUESTS:
            # The entry names the user, whose permissions are checked again when it is applied.
            command = ApplierCommand(commands.KIND_ACCESS, commands.encode_user_command(user, body))
        else:
            command = ApplierCommand(commands.KIND_V3, body)
        if isinstance(request, pb.TxnRequest) and any(value_ranges(request)):
            # A Txn may read only a bounded amount of values. Older members cannot enforce that
            # when they apply it, so it is also checked here.
            store.check_txn(request)
            with contextlib.suppress(UnsupportedByCluster):
                self._replica.machine.require_supported(commands.KIND_BOUNDED)
                user_body = commands.encode_user_command(user, body)
                command = ApplierCommand(commands.KIND_BOUNDED, user_body)

        def applied(outcome: Any) -> None:
            if reservation is not None:
                self._memory.release(reservation)
            if isinstance(outcome, ReplicaError):
                outcome = status_of_failed_write(self._replica, outcome)
            done(outcome)

        try:
            self._replica.propose(command, applied)
        except UnsupportedByCluster:
            raise not_capable(self._replica) from None
        if reservation is not None:
            self._memory.reserve(reservation, len(body), None, server_bytes=len(body))


def _complete_batched(done: ResponseCallback, swap: bool, outcome: Any) -> None:
    """Calls `done` for a batched request. A success arrives as a bare revision."""
    if type(outcome) is not int:
        done(outcome)
        return
    put = pb.PutResponse(header=pb.ResponseHeader(revision=outcome))
    if swap:
        header = pb.ResponseHeader(revision=outcome)
        responses = [pb.ResponseOp(response_put=put)]
        done(pb.TxnResponse(header=header, succeeded=True, responses=responses))
    else:
        done(put)
