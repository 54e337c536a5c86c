"""The Lock and Election services with ordinary requests (v3 contract 8.6).

A client joins the queue for a lock or an election by putting the key NAME/LEASE_ID, attached to its
lease. It holds the lock, or leads, once no key under NAME/ is older than its own. While it waits,
it watches only its predecessor's key and its own. If its own key is deleted, for example because
its lease expired, the call fails. It never succeeds for a client that has lost its place.

A client that gives up leaves the queue. It may repeat its request with the same lease, also at
another member, and then finds the same key. So a deletion that cannot go to the leader at once
takes effect only as long as an older key exists. Otherwise the client might hold the lock by it.
"""

import asyncio
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from contextlib import closing, contextmanager
from functools import partial
from math import inf
from typing import Any, Final

from vard_http._apis.v3.backend.withdrawal import WITHDRAWN
from vard_http._apis.v3.rpc.calls import (
    Call,
    LocalCall,
    ServerStream,
    call_locally,
)
from vard_http._apis.v3.services.declaration import Allow, Rpc, RpcService, Shape
from vard_http._apis.v3.services.kv import KvService
from vard_http._apis.v3.services.lease import LeaseService
from vard_http._apis.v3.services.local_watch import LocalWatch
from vard_http._apis.v3.services.watch import WatchService
from vard_http._base.pb import administration as pb
from vard_http._base.pb import messages
from vard_http._base.pb.messages import RangeRequest, RequestOp, TxnRequest, TxnResponse
from vard_http._base.pb.protobuf import Message, decode
from vard_http._member.net.departure import NO_DEPARTURE, Departure, RecordedDeparture
from vard_http._member.statemachine.mvcc.errors import UNKNOWN, Status, StatusError
from vard_http._member.statemachine.mvcc.keys.keyvalue import Fields, fields_of, key_of

DEFAULT_LEASE_TTL_SECONDS: Final = 60
"""A client that names no lease is granted one with this TTL, and must keep it alive itself."""

# These are the positions of the operations in the Txn of `LockService._enqueue`.
_OWN_KEY: Final = 0
_OLDEST_KEY: Final = 1

_EXPIRED: Final = Status(UNKNOWN, "mutex: session is expired")
_NOT_LEADER: Final = Status(UNKNOWN, "election: not leader")
_NO_LEADER: Final = Status(UNKNOWN, "election: no leader")
_NO_KEY: Final = Status(UNKNOWN, '"leader" field must be provided')


class LockService(RpcService):
    """Serves v3lockpb.Lock and v3electionpb.Election, with the permissions of each caller."""

    name = "v3lockpb.Lock"

    def __init__(self, kv: KvService, watch: WatchService, lease: LeaseService) -> None:
        self._kv = kv
        self._watch = watch
        self._callers: Counter[bytes] = Counter()
        """Counts the calls that are about to wait, or waiting, with each key."""
        self._handlers: Mapping[type[Message], Callable[[Call, Any], None]] = {
            TxnRequest: kv.txn,
            RangeRequest: kv.range,
            messages.DeleteRangeRequest: kv.delete_range,
            messages.LeaseGrantRequest: lease.grant,
        }

    # Locks.

    @Rpc("Lock", pb.LockRequest, "lock/lock", Allow.PER_REQUEST, may_wait_forever=True)
    async def lock(self, call: Call, request: pb.LockRequest) -> pb.LockResponse:
        key, lease = await self._choose_key(call, request)
        with self._counting_caller(key):
            enqueued = await self._enqueue(call, request, key, lease, b"")
            header = await self._wait_until_first(call, request, key, enqueued, _EXPIRED)
        return pb.LockResponse(header=header, key=key)

    @Rpc("Unlock", pb.UnlockRequest, "lock/unlock", Allow.PER_REQUEST)
    async def unlock(self, call: Call, request: pb.UnlockRequest) -> pb.Headed:
        deleted = await self._execute(call, messages.DeleteRangeRequest(key=request.key))
        return pb.Headed(header=deleted.header)

    # Elections.

    @Rpc(
        "v3electionpb.Election/Campaign",
        pb.CampaignRequest,
        "election/campaign",
        Allow.PER_REQUEST,
        may_wait_forever=True,
    )
    async def campaign(self, call: Call, request: pb.CampaignRequest) -> pb.CampaignResponse:
        key, lease = await self._choose_key(call, request)
        with self._counting_caller(key):
            enqueued = await self._enqueue(call, request, key, lease, request.value)
            created = _create_revision(enqueued)
            leader = pb.LeaderKey(name=request.name, key=key, rev=created, lease=lease)
            if not enqueued.succeeded and _key_read_by(enqueued, _OWN_KEY).value != request.value:
                # The client was already a candidate, with a different value.
                await self.proclaim(call, pb.ProclaimRequest(leader=leader, value=request.value))
            await self._wait_until_first(call, request, key, enqueued, _NOT_LEADER)
        return pb.CampaignResponse(header=enqueued.header, leader=leader)

    @Rpc(
        "v3electionpb.Election/Proclaim", pb.ProclaimRequest, "election/proclaim", Allow.PER_REQUEST
    )
    async def proclaim(self, call: Call, request: pb.ProclaimRequest) -> pb.Headed:
        leader = request.leader
        if leader is None:
            raise _NO_KEY.error()
        put = messages.PutRequest(key=leader.key, value=request.value, lease=leader.lease)
        txn = _if_created_at(leader.key, leader.rev, RequestOp(request_put=put))
        response = await self._execute(call, txn)
        if not response.succeeded:
            raise _NOT_LEADER.error()
        return pb.Headed(header=response.header)

    @Rpc("v3electionpb.Election/Resign", pb.ResignRequest, "election/resign", Allow.PER_REQUEST)
    async def resign(self, call: Call, request: pb.ResignRequest) -> pb.Headed:
        leader = request.leader
        if leader is None:
            raise _NO_KEY.error()
        delete = RequestOp(request_delete_range=messages.DeleteRangeRequest(key=leader.key))
        response = await self._execute(call, _if_created_at(leader.key, leader.rev, delete))
        return pb.Headed(header=response.header)

    @Rpc("v3electionpb.Election/Leader", pb.LeaderRequest, "election/leader", Allow.PER_REQUEST)
    async def leader(self, call: Call, request: pb.LeaderRequest) -> pb.LeaderResponse:
        oldest = await self._execute(call, _oldest_key_request(request.name + b"/"))
        if not oldest.kvs:
            raise _NO_LEADER.error()
        return pb.LeaderResponse(header=oldest.header, kv=oldest.kvs[0])

    @Rpc(
        "v3electionpb.Election/Observe",
        pb.LeaderRequest,
        "election/observe",
        Allow.PER_REQUEST,
        shape=Shape.SERVER_STREAM,
        may_wait_forever=True,
    )
    async def observe(self, stream: ServerStream, request: pb.LeaderRequest) -> None:
        """Sends the current leader, then every change of its value and every new leader."""
        prefix = request.name + b"/"
        while True:
            key, next_revision = await self._send_leader(stream, prefix)
            if key:
                with closing(LocalWatch(self._watch, stream.call)) as watch:
                    watch.add(key, next_revision)
                    while await _send_proclamations(stream, await watch.next()):
                        pass
            else:
                # There is no leader, so wait for a candidate.
                with closing(LocalWatch(self._watch, stream.call)) as watch:
                    watch.add(prefix, next_revision, _prefix_end(prefix))
                    await watch.next()

    async def _send_leader(self, stream: ServerStream, prefix: bytes) -> tuple[bytes | None, int]:
        """Returns the key of the leader that it has sent, if any, and the next revision."""
        oldest = await self._execute(stream.call, _oldest_key_request(prefix))
        next_revision = oldest.header.revision + 1
        if not oldest.kvs:
            return None, next_revision
        await stream.send(pb.LeaderResponse(header=oldest.header, kv=oldest.kvs[0]))
        return key_of(oldest.kvs[0]), next_revision

    # The queue that both services use.

    async def _execute(self, call: Call, request: Message) -> Any:
        """Returns the response to a KV or Lease request. Every error gets the code Unknown."""
        try:
            return await call_locally(call, self._handlers[type(request)], request)
        except StatusError as error:
            raise StatusError(UNKNOWN, error.text) from None

    async def _execute_unless_left(self, call: Call, request: Message) -> Any:
        """Works like `_execute`, but fails if the client has left and its call is still running."""
        if call.trace.departure.at < inf:
            raise WITHDRAWN.error()
        return await self._execute(call, request)

    async def _choose_key(self, call: Call, request: pb.LockRequest) -> tuple[bytes, int]:
        """Returns the caller's key and lease. It grants a lease if the request names none."""
        lease = request.lease
        if not lease:
            grant = messages.LeaseGrantRequest(TTL=DEFAULT_LEASE_TTL_SECONDS)
            lease = (await self._execute_unless_left(call, grant)).ID
        return request.name + f"/{lease:x}".encode(), lease

    @contextmanager
    def _counting_caller(self, key: bytes) -> Iterator[None]:
        self._callers[key] += 1
        try:
            yield
        finally:
            self._callers[key] -= 1
            if not self._callers[key]:
                del self._callers[key]

    async def _enqueue(
        self, call: Call, request: pb.LockRequest, key: bytes, lease: int, value: bytes
    ) -> TxnResponse:
        """Creates the caller's key unless it exists, and reads the oldest key."""
        prefix = request.name + b"/"
        put_own = RequestOp(request_put=messages.PutRequest(key=key, value=value, lease=lease))
        read_own = RequestOp(request_range=RangeRequest(key=key))
        read_oldest = RequestOp(request_range=_oldest_key_request(prefix, keys_only=True))
        txn = _if_created_at(key, 0, put_own, read_oldest)
        txn.failure = [read_own, read_oldest]
        # A Txn that the leader has cannot be cancelled, so its outcome is awaited in any case.
        enqueuing = asyncio.create_task(self._execute_unless_left(call, txn))
        try:
            enqueued: TxnResponse = await asyncio.shield(enqueuing)
        except asyncio.CancelledError:
            call.trace.departure = RecordedDeparture(call.trace.received_at)
            enqueuing.add_done_callback(partial(self._undo_enqueue, call, request, key))
            raise
        finally:
            del enqueuing  # Its exception refers to this frame, so keeping it would make a cycle.
        return enqueued

    def _undo_enqueue(
        self, call: Call, request: pb.LockRequest, key: bytes, enqueuing: asyncio.Task[TxnResponse]
    ) -> None:
        """Deletes the key that a cancelled call has created, unless its client may be using it."""
        if enqueuing.cancelled() or enqueuing.exception():
            return
        enqueued = enqueuing.result()
        if enqueued.succeeded and key not in self._callers:
            self._dequeue_late(call, request, key, enqueued)

    def _dequeue_at_once(
        self, call: Call, request: pb.LockRequest, key: bytes, enqueued: TxnResponse
    ) -> None:
        """Deletes the key of a waiter that has just given up, even if the lock is reaching it.

        That must precede a repetition of the request, so it is withdrawn if there is no leader.
        """

        def on_end(response: asyncio.Future[Any]) -> None:
            if not response.cancelled() and response.exception():
                self._dequeue_late(call, request, key, enqueued)

        departure = RecordedDeparture()
        departure.record()
        self._start_cleanup(call, _deletion_of(key, enqueued), departure).add_done_callback(on_end)

    def _dequeue_late(
        self, call: Call, request: pb.LockRequest, key: bytes, enqueued: TxnResponse
    ) -> None:
        """Deletes the key of a client that gave up earlier, unless it may hold the lock by now."""
        deletion = _deletion_of(key, enqueued)
        if request.lease:  # Otherwise no other call has this key.
            deletion = _if_any_is_older(request.name + b"/", _create_revision(enqueued), deletion)
        self._start_cleanup(call, deletion, NO_DEPARTURE)

    def _start_cleanup(
        self, call: Call, txn: TxnRequest, departure: Departure
    ) -> asyncio.Future[Any]:
        """Starts a Txn with the permissions of `call`, and returns the future of its response."""
        cleanup = LocalCall(call.metadata, call.peer, call.certificate_names)
        cleanup.trace.departure = departure
        # Nothing awaits the response. Retrieving its exception keeps asyncio from logging it.
        cleanup.response.add_done_callback(lambda done: done.cancelled() or done.exception())
        try:
            self._kv.txn(cleanup, txn)
        except StatusError as error:
            cleanup.end(error)
        return cleanup.response

    async def _wait_until_first(
        self,
        call: Call,
        request: pb.LockRequest,
        key: bytes,
        enqueued: TxnResponse,
        if_deleted: Status,
    ) -> messages.ResponseHeader | None:
        """Waits until `key` is the oldest, and returns the header of the read that showed this.

        Raises `if_deleted` if the key is deleted first. A client that gives up is dequeued.
        """
        if _is_first(enqueued):
            return enqueued.header
        if call.trace.ticket is not None:
            call.trace.ticket.release()  # The holder's Unlock may be waiting for this place.
        created = _create_revision(enqueued)
        try:
            header = await self._wait_for_predecessors(call, key, created, if_deleted)
        except asyncio.CancelledError:
            self._dequeue_at_once(call, request, key, enqueued)
            raise
        if call.trace.departure.at < inf:  # Not every server cancels the call at once.
            self._dequeue_late(call, request, key, enqueued)
            raise WITHDRAWN.error()
        return header

    async def _wait_for_predecessors(
        self, call: Call, key: bytes, created: int, if_deleted: Status
    ) -> messages.ResponseHeader | None:
        prefix = key[: key.rindex(b"/") + 1]
        read_own = RangeRequest(key=key, min_create_revision=created, keys_only=True)
        read_predecessor = _oldest_key_request(prefix, keys_only=True)
        read_predecessor.sort_order = messages.SortOrder.DESCEND
        read_predecessor.max_create_revision = created - 1
        # One Txn reads both keys at the same revision.
        txn = TxnRequest(
            success=[RequestOp(request_range=read_own), RequestOp(request_range=read_predecessor)]
        )
        while True:
            response = await self._execute(call, txn)
            header: messages.ResponseHeader = response.header
            own, predecessor = (operation.response_range for operation in response.responses)
            if not own.kvs:
                raise if_deleted.error()
            if not predecessor.kvs:
                return header
            with closing(LocalWatch(self._watch, call)) as watch:
                for watched_key in (key, key_of(predecessor.kvs[0])):
                    watch.add(watched_key, header.revision + 1, only_deletes=True)
                await watch.next()


async def _send_proclamations(stream: ServerStream, response: messages.WatchResponse) -> bool:
    """Sends the updates of the leader's key. Returns False once the key or the watch is gone."""
    for encoded_event in response.events:
        event = decode(messages.Event, encoded_event)
        if event.type == messages.EventType.DELETE:
            return False
        await stream.send(pb.LeaderResponse(header=response.header, kv=event.kv))
    return not response.canceled


def _prefix_end(prefix: bytes) -> bytes:
    """Returns the range end for a prefix that ends with "/". The next character is "0"."""
    return prefix[:-1] + b"0"


def _oldest_key_request(prefix: bytes, *, keys_only: bool = False) -> RangeRequest:
    """Returns a request for the key under `prefix` that was created first."""
    return RangeRequest(
        key=prefix,
        range_end=_prefix_end(prefix),
        limit=1,
        keys_only=keys_only,
        sort_order=messages.SortOrder.ASCEND,
        sort_target=messages.SortTarget.CREATE,
    )


def _deletion_of(key: bytes, enqueued: TxnResponse) -> TxnRequest:
    """Returns a Txn that deletes the caller's key, unless that has been created again."""
    delete = RequestOp(request_delete_range=messages.DeleteRangeRequest(key=key))
    return _if_created_at(key, _create_revision(enqueued), delete)


def _is_first(enqueued: TxnResponse) -> bool:
    """Returns whether the caller's key was the oldest right away."""
    return _key_read_by(enqueued, _OLDEST_KEY).created == _create_revision(enqueued)


def _create_revision(enqueued: TxnResponse) -> int:
    """Returns the revision at which the caller's key was created."""
    if enqueued.succeeded:
        assert enqueued.header is not None
        return enqueued.header.revision
    return _key_read_by(enqueued, _OWN_KEY).created


def _key_read_by(response: TxnResponse, position: int) -> Fields:
    """Returns the fields of the key that the Range at `position` of a Txn has read."""
    range_response = response.responses[position].response_range
    assert range_response is not None
    return fields_of(range_response.kvs[0])


def _if_created_at(key: bytes, revision: int, *operations: RequestOp) -> TxnRequest:
    """Returns a Txn that runs `operations` if `key` was created at `revision` (0: is absent)."""
    target = messages.CompareTarget.CREATE
    compare = messages.Compare(key=key, target=target, create_revision=revision)
    return TxnRequest(compare=[compare], success=list(operations))


def _if_any_is_older(prefix: bytes, revision: int, txn: TxnRequest) -> TxnRequest:
    """Returns a Txn that runs `txn` if a key under `prefix` was created before `revision`."""
    none_is_older = messages.Compare(
        key=prefix,
        range_end=_prefix_end(prefix),
        target=messages.CompareTarget.CREATE,
        result=messages.CompareResult.GREATER,
        create_revision=revision - 1,
    )
    return TxnRequest(compare=[none_is_older], failure=[RequestOp(request_txn=txn)])
