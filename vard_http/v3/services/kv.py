"""The services KV, Watch and Health (contract 2.3), and their streams of requests."""

import asyncio
import random
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Final, NamedTuple

import structlog

from vard_http.replica import await_callback
from vard_http.v3.mvcc import validation
from vard_http.v3.mvcc.commands import Response
from vard_http.v3.mvcc.errors import INTERNAL, NOT_FOUND, StatusError
from vard_http.v3.mvcc.pending import PendingResponse
from vard_http.v3.mvcc.readers import Pause
from vard_http.v3.mvcc.rows import Busy
from vard_http.v3.mvcc.store import MvccStore
from vard_http.v3.mvcc.watch_stream import WatchStream
from vard_http.v3.pb import messages as pb
from vard_http.v3.pb.messages import WatchRequest, WatchResponse
from vard_http.v3.pb.protobuf import Message
from vard_http.v3.rpc.calls import NO_SUFFIXES, Call, Method, Methods, Streaming, Unary
from vard_http.v3.rpc.metrics import CODE_NAMES
from vard_http.v3.rpc.streaming import LargeResponse
from vard_http.v3.services.authorizer import Authorizer
from vard_http.v3.services.deferred_responses import SMALL_RESPONSE_BYTES
from vard_http.v3.services.member import MemberHost

_Read = Callable[[MvccStore], Response]

log = structlog.get_logger("v3")

GRPC_OVERHEAD_BYTES: Final = 512 << 10
"""By so many bytes a message may be larger than the request in it, both ways."""


class ServiceLimits(NamedTuple):
    """Of etcd's flags; `progress_seconds` is how often idle watches are told how far they are."""

    txn_ops: int = validation.MAX_TXN_OPERATIONS
    request_bytes: int = 1_572_864
    progress_seconds: float = 600.0


class WatchCall:
    request_type = WatchRequest

    def __init__(
        self, member: MemberHost, limits: ServiceLimits, door: Authorizer, call: Call
    ) -> None:
        self._member = member
        self._door = door
        self._call = call
        self._closed = False
        self._stream = WatchStream(member.hub, self, limits.request_bytes + GRPC_OVERHEAD_BYTES)
        # As in etcd, not all streams are told at the same time.
        self._interval = max(0.1, limits.progress_seconds * random.uniform(1, 1.1))
        self._loop = asyncio.get_running_loop()
        self._timer = self._loop.call_later(self._interval, self._notify)

    def _notify(self) -> None:
        self._timer = self._loop.call_later(self._interval, self._notify)
        self._stream.notify()

    @property
    def busy(self) -> bool:
        return self._call.busy

    def accepts(self, size: int) -> bool:
        return self._call.can_send(size)

    def send_pending(self, response: PendingResponse) -> None:
        response.open()
        self._member.fill_header(response.message)
        try:
            self._call.send_large(LargeResponse(response, self._member.slices))
        except StatusError as error:
            self._call.end(error)

    def send(self, response: WatchResponse, numbers: Sequence[bytes] = NO_SUFFIXES) -> None:
        """Events come while the log is applied: no connection's failure may end that."""
        try:
            self._member.fill_header(response)
            self._call.send(response, numbers)
        except Exception:
            log.exception("a watch failed")
            self._loop.call_soon(self._call.end, StatusError(INTERNAL, "internal error"))

    def receive(self, request: WatchRequest) -> None:
        create = request.create_request
        if create is None:
            self._receive(request)
        else:
            self._door.check(self._call, create, lambda refusal: self._receive(request, refusal))

    def _receive(self, request: WatchRequest, refusal: StatusError | None = None) -> None:
        if self._closed:
            return  # during the check of permissions: nothing would ever remove this watcher
        if refusal is None:
            self._stream.receive(request)
            self._member.catch_up()
        else:
            reason = f"rpc error: code = {CODE_NAMES[refusal.code]} desc = {refusal.text}"
            self._stream.reject(reason)

    def half_close(self) -> None:
        """Watches go on."""

    def resume(self) -> None:
        self._member.catch_up()

    def close(self) -> None:
        self._closed = True
        self._timer.cancel()
        self._stream.close()


class Services:
    """Requests from their arrival to their answer."""

    def __init__(
        self, member: MemberHost, limits: ServiceLimits, door: Authorizer | None = None
    ) -> None:
        self._member = member
        self._limits = limits
        self._door = door or Authorizer(member)

    def methods(self) -> Methods:
        kv = "etcdserverpb.KV"
        named: dict[str, Method] = {
            f"{kv}/Range": Unary(pb.RangeRequest, self.range),
            f"{kv}/Put": Unary(pb.PutRequest, self.put),
            f"{kv}/DeleteRange": Unary(pb.DeleteRangeRequest, self.delete_range),
            f"{kv}/Txn": Unary(pb.TxnRequest, self.txn),
            f"{kv}/Compact": Unary(pb.CompactionRequest, self.compact),
            "etcdserverpb.Watch/Watch": Streaming(self.watch),
            "etcdserverpb.Cluster/MemberList": Unary(pb.MemberListRequest, self.members),
            "etcdserverpb.Maintenance/Alarm": Unary(pb.AlarmRequest, self.alarm),
            "etcdserverpb.Maintenance/Status": Unary(pb.StatusRequest, self.status),
            "grpc.health.v1.Health/Check": Unary(pb.HealthCheckRequest, self.check_health),
        }
        return {f"/{name}".encode(): method for name, method in named.items()}

    # KV.

    def range(self, call: Call, request: pb.RangeRequest) -> None:
        validation.check_range(request)
        if request.serializable:
            self._range(call, request, None)
        else:
            self._member.read(partial(self._range, call, request))

    def _range(self, call: Call, request: pb.RangeRequest, error: StatusError | None) -> None:
        """Most are answered at once."""
        answer = None
        if error is None and self._door.rejection(call, request) is None and not call.busy:
            answer = self._member.store.try_fast_range(request, SMALL_RESPONSE_BYTES)
        if answer is not None:
            self._member.respond(call, answer)
        else:
            self._begin(call, request, lambda store: store.range(request), error)

    def put(self, call: Call, request: pb.PutRequest) -> None:
        self._member.check_space(request)
        validation.check_put(request)
        self.propose(call, request)

    def delete_range(self, call: Call, request: pb.DeleteRangeRequest) -> None:
        validation.check_delete(request)
        self.propose(call, request)

    def txn(self, call: Call, request: pb.TxnRequest) -> None:
        self._member.check_space(request)
        validation.check_txn(request, self._limits.txn_ops)
        operations = [*request.success, *request.failure]
        ranges = [one.request_range for one in operations if one.request_range is not None]
        if len(ranges) < len(operations):
            self.propose(call, request)
            return
        # A transaction that only reads, and one that only compares, may be a local read.
        local = all(one.serializable for one in ranges)
        self._read(call, request, lambda store: store.read_only_txn(request), local)

    def compact(self, call: Call, request: pb.CompactionRequest) -> None:
        """With `physical` the response waits until this member has deleted what is compacted."""

        def applied(outcome: Message | StatusError) -> None:
            if request.physical and not isinstance(outcome, StatusError):
                self._member.when_compacted(partial(self._tell, call, outcome))
            else:
                self._tell(call, outcome)

        self._door.admit(call, request, partial(self._propose, call, request, applied))

    def watch(self, call: Call) -> WatchCall:
        return WatchCall(self._member, self._limits, self._door, call)

    # The member.

    def members(self, call: Call, request: pb.MemberListRequest) -> None:
        def done(error: StatusError | None) -> None:
            if error is not None:
                call.end(error)
                return
            header = self._member.header()
            header.revision = 0
            call.respond(pb.MemberListResponse(header=header, members=self._member.members()))

        def begin() -> None:
            if request.linearizable:
                self._member.read(done)
            else:
                done(None)

        self._door.admit(call, request, begin)

    def status(self, call: Call, request: pb.StatusRequest) -> None:
        def answer() -> None:
            response = self._member.status()
            response.header = self._member.header()
            call.respond(response)

        self._door.admit(call, request, answer)

    def alarm(self, call: Call, request: pb.AlarmRequest) -> None:
        self._door.authorize_locally(call, request)
        if request.action == pb.AlarmAction.GET:
            self._read(call, request, lambda store: store.alarm(request), local=False)
        else:
            self.propose(call, request)

    def check_health(self, call: Call, request: pb.HealthCheckRequest) -> None:
        if request.service:
            raise StatusError(NOT_FOUND, "unknown service")
        call.respond(pb.HealthCheckResponse(status=pb.ServingStatus.SERVING))

    # Users and roles.

    def ask_users(self, call: Call, request: Message) -> None:
        self._read(call, request, lambda store: store.execute_auth(request), local=False)

    async def current(self) -> MvccStore:
        """The store with all that was acknowledged anywhere. Raises StatusError."""
        await await_callback(self._member.read)
        return self._member.store

    # What they share.

    def _read(self, call: Call, request: Message, read: _Read, local: bool) -> None:
        """Answer with what `read` gives, once it may be asked."""
        if local:
            self._begin(call, request, read, None)
        else:
            self._member.read(partial(self._begin, call, request, read))

    def _begin(self, call: Call, request: Message, read: _Read, error: StatusError | None) -> None:
        if error is None:
            self._door.admit(call, request, partial(self._start, call, request, read))
        else:
            call.end(error)

    def _start(self, call: Call, request: Message, read: _Read) -> None:
        if call.closed:
            return
        try:
            response = read(self._member.store)
        except Busy:
            # From the beginning: the caller's rights count in the state that is read.
            again = partial(self._begin, call, request, read, None)
            self._member.slices.schedule(again, Pause.BUSY)
        else:
            self._member.respond(call, response)

    def propose(self, call: Call, request: Message) -> None:
        """Answer with what comes of a request in the log."""
        applied = partial(self._tell, call)
        if self._door.rejection(call, request) is None:
            self._propose(call, request, applied)
        else:
            self._door.admit(call, request, partial(self._propose, call, request, applied))

    def _propose(self, call: Call, request: Message, applied: Callable[[Any], None]) -> None:
        user = self._door.caller(call)[0] if self._member.store.auth.enabled else ""
        self._member.propose(request, call.peer, applied, user)

    def _tell(self, call: Call, outcome: Response | StatusError) -> None:
        if isinstance(outcome, StatusError):
            call.end(outcome)
        else:
            self._member.respond(call, outcome)
