"""The Lock and Election services (v3 contract 8.6). lock_queue.py has the queue that both use."""

from contextlib import closing
from typing import Final

from vard_http._api.v3.rpc.calls import Call, ServerStream
from vard_http._api.v3.services.declaration import Allow, Rpc, RpcService, Shape
from vard_http._api.v3.services.kv import KvService
from vard_http._api.v3.services.lease import LeaseService
from vard_http._api.v3.services.local_watch import LocalWatch
from vard_http._api.v3.services.lock_queue import (
    LockQueue,
    if_created_at,
    oldest_key_request,
    prefix_end,
)
from vard_http._api.v3.services.watch import WatchService
from vard_http._protobuf import administration as pb
from vard_http._protobuf import messages
from vard_http._protobuf.messages import RequestOp
from vard_http._protobuf.protobuf import decode
from vard_http._statemachine.mvcc.errors import UNKNOWN, Status
from vard_http._statemachine.mvcc.keys.keyvalue import key_of

_EXPIRED: Final = Status(UNKNOWN, "mutex: session is expired")
_NOT_LEADER: Final = Status(UNKNOWN, "election: not leader")
_NO_LEADER: Final = Status(UNKNOWN, "election: no leader")
_NO_KEY: Final = Status(UNKNOWN, '"leader" field must be provided')


class LockService(RpcService):
    """Serves v3lockpb.Lock and v3electionpb.Election, with the permissions of each caller."""

    name = "v3lockpb.Lock"

    def __init__(
        self, kv: KvService, watch: WatchService, lease: LeaseService, request_timeout: float = 7.0
    ) -> None:
        self.queue = LockQueue(kv, watch, lease, request_timeout)
        self._watch = watch
        self._execute = self.queue.execute

    # Locks.

    @Rpc("Lock", pb.LockRequest, "lock/lock", Allow.PER_REQUEST, may_wait_forever=True)
    async def lock(self, call: Call, request: pb.LockRequest) -> pb.LockResponse:
        acquired = await self.queue.acquire(call, request, _EXPIRED)
        return pb.LockResponse(header=acquired.acquired_header, key=acquired.owner.key)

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
        won = await self.queue.acquire(call, request, _NOT_LEADER, request.value)
        return pb.CampaignResponse(header=won.enqueued_header, leader=won.owner)

    @Rpc(
        "v3electionpb.Election/Proclaim", pb.ProclaimRequest, "election/proclaim", Allow.PER_REQUEST
    )
    async def proclaim(self, call: Call, request: pb.ProclaimRequest) -> pb.Headed:
        leader = request.leader
        if leader is None:
            raise _NO_KEY.error()
        put = messages.PutRequest(key=leader.key, value=request.value, lease=leader.lease)
        txn = if_created_at(leader.key, leader.rev, RequestOp(request_put=put))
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
        response = await self._execute(call, if_created_at(leader.key, leader.rev, delete))
        return pb.Headed(header=response.header)

    @Rpc("v3electionpb.Election/Leader", pb.LeaderRequest, "election/leader", Allow.PER_REQUEST)
    async def leader(self, call: Call, request: pb.LeaderRequest) -> pb.LeaderResponse:
        oldest = await self._execute(call, oldest_key_request(request.name + b"/"))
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
                    watch.add(prefix, next_revision, prefix_end(prefix))
                    await watch.next()

    async def _send_leader(self, stream: ServerStream, prefix: bytes) -> tuple[bytes | None, int]:
        """Returns the key of the leader that it has sent, if any, and the next revision."""
        oldest = await self._execute(stream.call, oldest_key_request(prefix))
        next_revision = oldest.header.revision + 1
        if not oldest.kvs:
            return None, next_revision
        await stream.send(pb.LeaderResponse(header=oldest.header, kv=oldest.kvs[0]))
        return key_of(oldest.kvs[0]), next_revision


async def _send_proclamations(stream: ServerStream, response: messages.WatchResponse) -> bool:
    """Sends the updates of the leader's key. Returns False once the key or the watch is gone."""
    for encoded_event in response.events:
        event = decode(messages.Event, encoded_event)
        if event.type == messages.EventType.DELETE:
            return False
        await stream.send(pb.LeaderResponse(header=response.header, kv=event.kv))
    return not response.canceled
