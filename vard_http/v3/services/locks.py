"""The services Lock and Election, made of ordinary requests (contract 8.6).

Who wants a lock, or to lead, puts a key below its name, whose last part is his lease. He has it
once no key there is older. Each waits for the one before him only, and for his own: if that goes,
with his lease or otherwise, he is told so, and never that he has what he lost.
"""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing
from typing import Any, Final

from vard_http.v3.mvcc.errors import UNKNOWN, Status, StatusError
from vard_http.v3.mvcc.keyvalue import Fields, fields_of, key_of
from vard_http.v3.pb import administration as pb
from vard_http.v3.pb import messages
from vard_http.v3.pb.messages import RangeRequest, RequestOp, TxnRequest, TxnResponse
from vard_http.v3.pb.protobuf import Message, decode
from vard_http.v3.rpc import calls
from vard_http.v3.rpc.calls import (
    NO_SUFFIXES,
    Call,
    LocalCall,
    ServerStream,
    Streaming,
    Unary,
    call_locally,
    task_handler,
)
from vard_http.v3.rpc.streaming import LargeResponse
from vard_http.v3.services.kv import Services

DEFAULT_LEASE_TTL_SECONDS: Final = 60
"""Of a lease that is granted to who has none; nobody keeps it alive but he."""

_MAX_UNREAD_RESPONSES: Final = 16
"""Responses that may wait here; what comes later is read from the store again."""

_EXPIRED: Final = Status(UNKNOWN, "mutex: session is expired")
_NOT_LEADER: Final = Status(UNKNOWN, "election: not leader")
_NO_LEADER: Final = Status(UNKNOWN, "election: no leader")
_NO_KEY: Final = Status(UNKNOWN, '"leader" field must be provided')


class LockService:
    """Each call has the rights of who makes it."""

    def __init__(
        self, services: Services, grant: Callable[[Call, messages.LeaseGrantRequest], None]
    ) -> None:
        self._grant = grant
        self._services = services

    def methods(self) -> calls.Methods:
        election = "v3electionpb.Election"
        named: dict[str, calls.Method] = {
            "v3lockpb.Lock/Lock": Unary(pb.LockRequest, task_handler(self.lock)),
            "v3lockpb.Lock/Unlock": Unary(pb.UnlockRequest, task_handler(self.unlock)),
            f"{election}/Campaign": Unary(pb.CampaignRequest, task_handler(self.campaign)),
            f"{election}/Proclaim": Unary(pb.ProclaimRequest, task_handler(self.proclaim)),
            f"{election}/Resign": Unary(pb.ResignRequest, task_handler(self.resign)),
            f"{election}/Leader": Unary(pb.LeaderRequest, task_handler(self.leader)),
            f"{election}/Observe": Streaming(
                lambda call: ServerStream(call, pb.LeaderRequest, self.observe)
            ),
        }
        return {f"/{name}".encode(): method for name, method in named.items()}

    async def lock(self, call: Call, request: pb.LockRequest) -> pb.LockResponse:
        key, _, entered = await self._enqueue(call, request, b"")
        header = await self._wait_until_first(call, key, entered, _EXPIRED)
        return pb.LockResponse(header=header, key=key)

    async def unlock(self, call: Call, request: pb.UnlockRequest) -> pb.Headed:
        deleted = await self._execute(call, messages.DeleteRangeRequest(key=request.key))
        return pb.Headed(header=deleted.header)

    async def campaign(self, call: Call, request: pb.CampaignRequest) -> pb.CampaignResponse:
        key, lease, entered = await self._enqueue(call, request, request.value)
        created = _create_revision(entered)
        leader = pb.LeaderKey(name=request.name, key=key, rev=created, lease=lease)
        if not entered.succeeded and _key_read_by(entered, 0).value != request.value:
            await self.proclaim(call, pb.ProclaimRequest(leader=leader, value=request.value))
        await self._wait_until_first(call, key, entered, _NOT_LEADER)
        return pb.CampaignResponse(header=entered.header, leader=leader)

    async def proclaim(self, call: Call, request: pb.ProclaimRequest) -> pb.Headed:
        if (leader := request.leader) is None:
            raise _NO_KEY.error()
        put = messages.PutRequest(key=leader.key, value=request.value, lease=leader.lease)
        changed = await self._execute(call, _if_created(leader, RequestOp(request_put=put)))
        if not changed.succeeded:
            raise _NOT_LEADER.error()
        return pb.Headed(header=changed.header)

    async def resign(self, call: Call, request: pb.ResignRequest) -> pb.Headed:
        if (leader := request.leader) is None:
            raise _NO_KEY.error()
        delete = RequestOp(request_delete_range=messages.DeleteRangeRequest(key=leader.key))
        changed = await self._execute(call, _if_created(leader, delete))
        return pb.Headed(header=changed.header)

    async def leader(self, call: Call, request: pb.LeaderRequest) -> pb.LeaderResponse:
        found = await self._execute(call, _oldest_key_request(request.name + b"/"))
        if not found.kvs:
            raise _NO_LEADER.error()
        return pb.LeaderResponse(header=found.header, kv=found.kvs[0])

    async def observe(self, client: ServerStream, request: pb.LeaderRequest) -> None:
        """Tell the leader, then each of his changes and each new one."""
        prefix, call = request.name + b"/", client.call
        while True:
            found = await self._execute(call, _oldest_key_request(prefix))
            since = found.header.revision + 1
            if not found.kvs:
                with closing(_LocalWatch(self._services, call)) as watch:
                    watch.begin(prefix, since, _prefix_end(prefix))
                    await watch.next()
                continue
            await client.send(pb.LeaderResponse(header=found.header, kv=found.kvs[0]))
            with closing(_LocalWatch(self._services, call)) as watch:
                watch.begin(key_of(found.kvs[0]), since)
                ended = False
                while not ended:
                    response = await watch.next()
                    ended = response.canceled
                    for event in (decode(messages.Event, data) for data in response.events):
                        if ended := event.type == messages.EventType.DELETE:
                            break
                        await client.send(pb.LeaderResponse(header=response.header, kv=event.kv))

    # What both are made of.

    async def _execute(self, call: Call, request: Message) -> Any:
        """What comes of an ordinary request; its errors have no other code here."""
        handles: Mapping[type[Message], Callable[[Call, Any], None]] = {
            TxnRequest: self._services.txn,
            RangeRequest: self._services.range,
            messages.DeleteRangeRequest: self._services.delete_range,
            messages.LeaseGrantRequest: self._grant,
        }
        try:
            return await call_locally(call, handles[type(request)], request)
        except StatusError as error:
            raise StatusError(UNKNOWN, error.text) from None

    async def _enqueue(
        self, call: Call, request: pb.LockRequest, value: bytes
    ) -> tuple[bytes, int, TxnResponse]:
        """Put the caller's key, unless it is there; its name, its lease, and what came of it."""
        lease = request.lease
        if not lease:
            lease = (
                await self._execute(call, messages.LeaseGrantRequest(TTL=DEFAULT_LEASE_TTL_SECONDS))
            ).ID
        prefix = request.name + b"/"
        key = prefix + f"{lease:x}".encode()
        put = messages.PutRequest(key=key, value=value, lease=lease)
        oldest = RequestOp(request_range=_oldest_key_request(prefix))
        enter = _if_created(pb.LeaderKey(key=key, rev=0), RequestOp(request_put=put), oldest)
        enter.failure = [RequestOp(request_range=RangeRequest(key=key)), oldest]
        return key, lease, await self._execute(call, enter)

    async def _wait_until_first(
        self, call: Call, key: bytes, entered: TxnResponse, gone: Status
    ) -> messages.ResponseHeader | None:
        """Wait until the caller's key is the oldest; the header of what told so.

        Raises `gone` if the key goes meanwhile. If the caller does, it is deleted.
        """
        created = _create_revision(entered)
        if _key_read_by(entered, 1).created == created:
            return entered.header
        try:
            return await self._wait(call, key, created, gone)
        except asyncio.CancelledError:
            left = LocalCall(call.metadata, call.peer, call.certificate_names)
            left.response.add_done_callback(lambda done: done.cancelled() or done.exception())
            self._services.delete_range(left, messages.DeleteRangeRequest(key=key))
            raise

    async def _wait(
        self, call: Call, key: bytes, created: int, gone: Status
    ) -> messages.ResponseHeader | None:
        prefix = key[: key.rindex(b"/") + 1]
        before = _oldest_key_request(prefix)
        before.sort_order, before.max_create_revision = messages.SortOrder.DESCEND, created - 1
        mine = RangeRequest(key=key, min_create_revision=created)
        look = TxnRequest(success=[RequestOp(request_range=one) for one in (mine, before)])
        while True:
            found = await self._execute(call, look)
            own, older = (one.response_range for one in found.responses)
            if not own.kvs:
                raise gone.error()
            if not older.kvs:
                header: messages.ResponseHeader = found.header
                return header
            with closing(_LocalWatch(self._services, call)) as watch:
                for watched in (key, key_of(older.kvs[0])):
                    watch.begin(watched, found.header.revision + 1, deletions=True)
                await watch.next()


def _prefix_end(prefix: bytes) -> bytes:
    """The first key behind all that begin with `prefix`, which ends with a slash."""
    return prefix[:-1] + b"0"


def _oldest_key_request(prefix: bytes) -> RangeRequest:
    return RangeRequest(
        key=prefix,
        range_end=_prefix_end(prefix),
        limit=1,
        sort_order=messages.SortOrder.ASCEND,
        sort_target=messages.SortTarget.CREATE,
    )


def _create_revision(entered: TxnResponse) -> int:
    """The revision that made the caller's key."""
    if entered.succeeded:
        assert entered.header is not None
        return entered.header.revision
    return _key_read_by(entered, 0).created


def _key_read_by(entered: TxnResponse, number: int) -> Fields:
    """The key that operation `number` of a transaction has read."""
    answer = entered.responses[number].response_range
    assert answer is not None
    return fields_of(answer.kvs[0])


def _if_created(leader: pb.LeaderKey, *operations: RequestOp) -> TxnRequest:
    """They are carried out if the key was created at `leader.rev`; 0: if there is none."""
    target = messages.CompareTarget.CREATE
    mine = messages.Compare(key=leader.key, target=target, create_revision=leader.rev)
    return TxnRequest(compare=[mine], success=list(operations))


class _LocalWatch(LocalCall):
    """A stream of watches whose events somebody here waits for."""

    def __init__(self, services: Services, call: Call) -> None:
        super().__init__(call.metadata, call.peer, call.certificate_names)
        self._responses: asyncio.Queue[messages.WatchResponse | LargeResponse] = asyncio.Queue()
        self._receiver = services.watch(self)

    @property
    def busy(self) -> bool:
        return self._responses.qsize() >= _MAX_UNREAD_RESPONSES

    def close(self) -> None:
        self._receiver.close()
        while not self._responses.empty():
            if isinstance(unread := self._responses.get_nowait(), LargeResponse):
                unread.close()

    def begin(self, key: bytes, since: int, end: bytes = b"", *, deletions: bool = False) -> None:
        """Watch one more key, or range."""
        filters = [0] if deletions else []
        create = messages.WatchCreateRequest(
            key=key, range_end=end, start_revision=since, filters=filters
        )
        self._receiver.receive(messages.WatchRequest(create_request=create))

    def send(self, response: Message, _: Sequence[bytes] = NO_SUFFIXES) -> None:
        assert isinstance(response, messages.WatchResponse)
        if response.events or response.canceled:
            self._responses.put_nowait(response)

    def send_large(self, response: LargeResponse, *, last: bool = False) -> None:
        self._responses.put_nowait(response)

    async def next(self) -> messages.WatchResponse:
        """The next events; none if what was asked for is compacted. Raises StatusError."""
        found = await self._responses.get()
        response: messages.WatchResponse
        response = await found.read_all() if isinstance(found, LargeResponse) else found
        if self._responses.empty():
            self._receiver.resume()
        if response.cancel_reason:
            raise StatusError(UNKNOWN, response.cancel_reason)
        return response
