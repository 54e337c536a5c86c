"""Turns v3 write requests into commands and proposes them to the Raft log.

Clients' writes of keys and leases that arrive between two Ready cycles share a batch
(`mvcc.log.batches`), which spreads the cost of an entry over all of them. A request gets an entry
of its own (`mvcc.log.commands`, or `mvcc.log.sliced_txn` for a Txn) in these cases:

- It is administrative: a compaction, an alarm, or a change of users and roles.
- It has no client, because the cluster itself makes it. Such a Txn tries a batch first.
- It is a Txn with very many operations.
- It was too costly to be applied in its batch.
- A member has not published that it can apply batches.

The last case follows a start on the data of an early release, and lasts while a member stays down.
Its Txns need the early kinds of commands, because a leader of 0.13 goes by the same records.
"""

from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from math import inf
from typing import Any, Final

import msgspec

from vard_http._api.v3.backend.withdrawal import WITHDRAWN, is_withdrawn
from vard_http._api.v3.backend.write_errors import not_capable, status_of_failed_write
from vard_http._api.v3.rpc.calls import Call
from vard_http._listener.addresses import host_of
from vard_http._listener.memory import MemoryBudget, Reservation
from vard_http._protobuf import messages as pb
from vard_http._protobuf.administration import Session
from vard_http._protobuf.fences import is_hand_back_fence
from vard_http._protobuf.protobuf import Message, encode
from vard_http._replica import ReplicaError, ServerReplica
from vard_http._replica.callbacks import OutcomeCallback, run_callback
from vard_http._replica.leadership import Leadership
from vard_http._statemachine import ApplierCommand, Cluster, UnsupportedByCluster, bump
from vard_http._statemachine.mvcc import errors, validation
from vard_http._statemachine.mvcc.errors import StatusError
from vard_http._statemachine.mvcc.log import batches, commands, old_limits
from vard_http._statemachine.mvcc.log.apply import KIND_BUMP
from vard_http._statemachine.mvcc.log.sliced_txn import KIND_TXN
from vard_http._util import sizes

LARGE_REQUEST_BYTES: Final = 8 << 10
"""A larger request is charged to the memory budget until it is applied, even if its client left."""

ETCD_PROPOSAL_OVERHEAD_BYTES: Final = 15
"""etcd counts this many bytes of its own encoding against --max-request-bytes.

Clients can observe the exact limit, so it is reproduced here.
"""

_MAX_PROTOBUF_EXPANSION: Final = 2
"""A request is less than this many times as large in protobuf as in a batch."""

_DECODED_OPERATION_BYTES: Final = 128
"""The objects of one operation of a Txn take about this much memory."""

_ACCOUNT_CHANGES: Final = commands.AUTH_AND_ALARM_REQUESTS - {pb.AlarmRequest, Session}

ResponseCallback = Callable[[commands.Outcome], None]

_Arguments = tuple[Message, str, ResponseCallback, str, Call | None]
"""The arguments of `Proposer.propose`."""


class _PendingBatch(msgspec.Struct):
    """Holds the requests of one batch until they are applied. It is `Withdrawable`."""

    requests: list[_Arguments] = []
    writes: list[Any] = []
    """This member applies these `batches.Write` objects, and the others decode their `records`."""
    records: list[msgspec.Raw] = []
    size: int = 0
    reservation: Reservation | None = None
    """The batch has a reservation if it holds a large request."""
    at: int = 0
    """The time of the proposal, in nanoseconds since 1970."""

    def has_withdrawn(self, leadership: Leadership) -> bool:
        return any(is_withdrawn(call, leadership) for *_, call in self.requests)

    def remove_withdrawn(self, leadership: Leadership) -> ApplierCommand | None:
        pairs = zip(self.requests, self.writes, strict=True)
        self.requests = []
        self.writes = []
        for arguments, write in pairs:
            _, _, done, _, call = arguments
            if is_withdrawn(call, leadership):
                run_callback(done, WITHDRAWN.error())
            else:
                self.requests.append(arguments)
                self.writes.append(write)
        if not self.writes:
            return None
        body = batches.encode_batch([*map(batches.record_of, self.writes)], self.at)
        return ApplierCommand(batches.KIND_BATCH, body, batches.Batch(self.at, self.writes))


class _SingleWrite(msgspec.Struct):
    """Implements `Withdrawable` for a request that has an entry of its own."""

    call: Call | None

    def has_withdrawn(self, leadership: Leadership) -> bool:
        return is_withdrawn(self.call, leadership)

    def remove_withdrawn(self, leadership: Leadership) -> None:
        """Returns None, because no write remains."""


type _BatchProposal = tuple[
    ApplierCommand, OutcomeCallback[Sequence[batches.WriteOutcome]], _PendingBatch
]


class Proposer:
    """Proposes requests, and passes their outcomes to their callbacks."""

    def __init__(
        self, replica: ServerReplica, max_request_bytes: int, memory: MemoryBudget
    ) -> None:
        self._replica = replica
        self._supports = replica.supports
        self._max_request_bytes = max_request_bytes
        self._memory = memory
        self._batches: deque[_PendingBatch] = deque()
        """These wait for the next Ready cycle. Requests are added to the last one."""
        self._checked_cluster: Cluster | None = None
        self._batches_supported = False
        """Caches whether all members of `_checked_cluster` can apply batches."""
        replica.proposals.register_batch_source(self._take_batches)

    def propose(
        self,
        request: Message,
        peer: str,
        done: ResponseCallback,
        user: str = "",
        call: Call | None = None,
    ) -> None:
        """Proposes `request`, and calls `done` with its response or an error.

        `peer` is the client's address. It is empty for the cluster's own requests, which need no
        permission. Raises StatusError if the request must not enter the log. The caller checks the
        size of a large Txn, because that takes too long for the event loop.

        The caller must not change `request` afterwards, or the members would apply different ones.
        The client of `call` can withdraw the request (`withdrawal`).
        """
        # It may have waited elsewhere until a leader was back. Testing twice saves a call.
        has_left = call is not None and call.trace.departure.at < inf
        if has_left and is_withdrawn(call, self._replica.leadership):
            raise WITHDRAWN.error()
        # Of the cluster's own requests, only the Txns of --v2-data are frequent.
        fits_batch = (
            type(request) in batches.WRITE_TYPES if peer else type(request) is pb.TxnRequest
        )
        if not (fits_batch and self._supports_batches()):
            self._propose_alone(request, peer, done, user, call)
            return
        write = batches.write_of(request, peer, user)
        record = batches.record_of(write)
        size = len(record)
        if size > LARGE_REQUEST_BYTES and _operations_of(request) > validation.LARGE_TXN_OPERATIONS:
            self._propose_alone(request, peer, done, user, call)
            return
        limit = self._max_request_bytes
        if size * _MAX_PROTOBUF_EXPANSION > limit and len(encode(request)) > limit:
            raise errors.TOO_LARGE.error()
        if size > LARGE_REQUEST_BYTES and self._lacks_memory(peer):
            raise errors.TOO_MANY_REQUESTS.error()
        if size > batches.MAX_BYTES:
            _check_replicable(size)
        batch = self._batches[-1] if self._batches else None
        if (
            batch is None
            or batch.size + size > batches.MAX_BYTES
            or len(batch.records) == batches.MAX_WRITES
            # Small writes may pass large ones that wait for the log, but only in their own entry.
            or (size > LARGE_REQUEST_BYTES) is (batch.reservation is None)
        ):
            batch = _PendingBatch()
            self._batches.append(batch)
            self._replica.scheduler.schedule_proposal()
        batch.requests.append((request, peer, done, user, call))
        batch.writes.append(write)
        batch.records.append(record)
        batch.size += size
        if size > LARGE_REQUEST_BYTES:
            batch.reservation = batch.reservation or Reservation()
            self._memory.reserve(batch.reservation, batch.size, None, server_bytes=batch.size)

    def _lacks_memory(self, peer: str) -> bool:
        return self._memory.under_pressure and not self._memory.spares(host_of(peer))

    def _supports_batches(self) -> bool:
        cluster = self._replica.cluster
        # A Cluster is immutable, so the same object means the same members.
        if cluster is not self._checked_cluster:
            self._checked_cluster = cluster
            self._batches_supported = self._supports(batches.KIND_BATCH)
        return self._batches_supported

    def _take_batches(self) -> list[_BatchProposal]:
        """Returns the command of each waiting batch, with the callback for its outcome."""
        taken: list[_BatchProposal] = []
        while self._batches:
            batch = self._batches.popleft()
            if not self._supports_batches():
                # An old member record was applied since these requests were accepted.
                self._complete(batch, [batches.TOO_COSTLY] * len(batch.requests))
                continue
            batch.at = self._replica.change_time_ns()
            decoded = batches.Batch(batch.at, batch.writes)
            body = batches.encode_batch(batch.records, decoded.at)
            batch.records.clear()
            command = ApplierCommand(batches.KIND_BATCH, body, decoded)
            taken.append((command, partial(self._complete, batch), batch))
        return taken

    def _complete(
        self,
        batch: _PendingBatch,
        outcome: Sequence[batches.WriteOutcome] | StatusError | ReplicaError,
    ) -> None:
        """Finishes a batch's requests. A single error applies to all of them."""
        if batch.reservation is not None:
            self._memory.release(batch.reservation)
        if isinstance(outcome, ReplicaError):
            outcome = status_of_failed_write(self._replica, outcome)
        results = [outcome] * len(batch.requests) if isinstance(outcome, StatusError) else outcome
        for (request, peer, done, user, call), result in zip(batch.requests, results, strict=True):
            if type(result) is StatusError:
                # An error of the whole batch is final, because its writes may have been applied.
                is_final = result is outcome or not self._may_succeed_alone(result, peer)
            else:
                is_final = True
            if is_final and not isinstance(result, batches.TooCostly):
                run_callback(done, result)
                continue
            try:
                self._propose_alone(request, peer, done, user, call)
            except StatusError as error:
                run_callback(done, error)

    def _may_succeed_alone(self, error: StatusError, peer: str) -> bool:
        """Returns whether a write that its batch has rejected should get an entry of its own."""
        # A batch checks alarms and permissions, which do not hold for the cluster's own writes.
        return not peer or (error.status == errors.TOO_MANY_KEYS and self._supports(KIND_TXN))

    def _propose_alone(
        self, request: Message, peer: str, done: ResponseCallback, user: str, call: Call | None
    ) -> None:
        """Works like `propose`, with an entry for this request alone."""
        if self._would_miss_hand_back(request):
            raise errors.CORRUPT.error()
        command = self._command_of(request, peer, user)
        _check_replicable(len(command.body))
        size = len(command.body) + _operations_of(request) * _DECODED_OPERATION_BYTES
        reservation = Reservation() if size > LARGE_REQUEST_BYTES else None
        if reservation is not None and self._lacks_memory(peer):
            raise errors.TOO_MANY_REQUESTS.error()

        def applied(outcome: commands.Outcome | ReplicaError) -> None:
            if reservation is not None:
                self._memory.release(reservation)
            if isinstance(outcome, ReplicaError):
                outcome = status_of_failed_write(self._replica, outcome)
            elif self._would_miss_hand_back(request):
                # The fence has overtaken it, so it may or may not be in the snapshot.
                outcome = errors.TIMED_OUT.error()
            done(outcome)

        try:
            self._replica.proposals.propose(command, applied, _SingleWrite(call))
        except UnsupportedByCluster:
            raise not_capable(self._replica) from None
        if reservation is not None:
            self._memory.reserve(reservation, size, None, server_bytes=size)
        if type(request) is pb.AlarmRequest and request.action == pb.AlarmAction.DEACTIVATE:
            self._raise_restored_revision()

    def _raise_restored_revision(self) -> None:
        """Repeats the bump of a restore, if a CORRUPT alarm has kept it from raising the revision.

        The entry directly follows the one that disarms the alarm, so it precedes the first write.
        It has no effect while another such alarm remains. If it is lost,
        `_server/restored_counters.py` proposes it again.
        """
        replica = self._replica
        revision = bump.pending_revision(replica.store, replica.mvcc)
        if revision and self._supports(KIND_BUMP):
            command = ApplierCommand(KIND_BUMP, bump.encode(bump.Bump(revision=revision)))
            replica.proposals.propose(command, lambda outcome: None)

    def _would_miss_hand_back(self, request: Message) -> bool:
        """Returns whether `request` changes accounts while a hand-back has fenced the cluster.

        Changes of accounts pass every alarm when they are applied, and that is a format.
        """
        if type(request) not in _ACCOUNT_CHANGES:
            return False
        return any(map(is_hand_back_fence, self._replica.mvcc.alarms.members(pb.AlarmType.CORRUPT)))

    def _command_of(self, request: Message, peer: str, user: str) -> ApplierCommand:
        """Chooses the kind of command for a single request. Raises StatusError."""
        now = self._replica.change_time_ns()
        if isinstance(request, pb.TxnRequest) and self._supports(KIND_TXN):
            record = batches.encode_write(request, peer, user)
            return ApplierCommand(KIND_TXN, batches.encode_batch([record], now))
        body = commands.encode_command(request, now, peer)
        if commands.request_size(body) > self._max_request_bytes:
            raise errors.TOO_LARGE.error()
        if _operations_of(request) > validation.LARGE_TXN_OPERATIONS:
            try:
                commands.check_command(body)
            except ValueError:
                raise errors.TOO_MANY_OPERATIONS.error() from None
        store = self._replica.mvcc
        if isinstance(request, pb.TxnRequest) and any(old_limits.value_ranges(request)):
            # Of the early kinds, only KIND_BOUNDED enforces this limit when it is applied.
            old_limits.check_values(store.revisions, request)
            if self._supports(commands.KIND_BOUNDED):
                user_body = commands.encode_user_command(user, body)
                return ApplierCommand(commands.KIND_BOUNDED, user_body)
        if (peer and store.auth.enabled) or type(request) in commands.AUTH_AND_ALARM_REQUESTS:
            # The entry names the user, whose permissions are checked again when it is applied.
            return ApplierCommand(commands.KIND_ACCESS, commands.encode_user_command(user, body))
        return ApplierCommand(commands.KIND_V3, body)


def _check_replicable(size: int) -> None:
    """Rejects a command that no peer could receive, as it would block later ones."""
    if size > sizes.MAX_COMMAND_BYTES:
        raise errors.TOO_LARGE.error()


def _operations_of(request: Message) -> int:
    return validation.count_operations(request) if isinstance(request, pb.TxnRequest) else 0
