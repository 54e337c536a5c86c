"""The v3 API of one member without a cluster: what is proposed is applied in the next turn."""

from __future__ import annotations

import asyncio
import contextlib
import ssl
import time
from collections.abc import AsyncIterator, Callable, Iterable, Sequence

from tests.unit.v3.mvcc.rows import MemoryRows
from vard_http.net.hpack import Encoder, Field
from vard_http.net.http2 import PREFACE
from vard_http.net.http2_frames import DATA, END_HEADERS, END_STREAM, HEADERS, frame
from vard_http.net.limits import ConnectionLimiter
from vard_http.net.memory import MemoryBudget
from vard_http.replica import ServerReplica
from vard_http.v3.mvcc.apply import V3Applier
from vard_http.v3.mvcc.commands import KIND_V3, encode_command
from vard_http.v3.mvcc.errors import StatusError
from vard_http.v3.mvcc.leases import Lease
from vard_http.v3.mvcc.rows import Busy
from vard_http.v3.pb import messages
from vard_http.v3.pb.messages import ResponseHeader, StatusResponse
from vard_http.v3.pb.protobuf import Message, encode
from vard_http.v3.rpc.calls import Methods
from vard_http.v3.rpc.grpc import GrpcLimits, GrpcServer
from vard_http.v3.rpc.grpc_connection import GrpcConnection
from vard_http.v3.rpc.slices import SliceScheduler
from vard_http.v3.services.authorizer import Authorizer
from vard_http.v3.services.kv import ServiceLimits, Services
from vard_http.v3.services.lease import LeaseService
from vard_http.v3.services.lease_forwarding import LeaseForwarder, PeerClient
from vard_http.v3.services.lessor import LeaseQuery, Lessor
from vard_http.v3.services.member import MemberHost


class FakeMember(MemberHost):
    """One without a replica."""

    has_leader = True
    short_of_space = False

    def __init__(self) -> None:
        self.part = V3Applier(MemoryRows())
        self.part.set_work_listener(self.catch_up)
        self._loop = asyncio.get_running_loop()
        self.slices = SliceScheduler(self.when_free, time.monotonic)
        self._index = 0

    def header(self) -> ResponseHeader:
        header = ResponseHeader(revision=self.store.revisions.revision)
        self.fill(header)
        return header

    def fill(self, header: ResponseHeader) -> None:
        header.raft_term = 2

    def members(self) -> Sequence[messages.Member]:
        return ()

    def status(self) -> StatusResponse:
        return StatusResponse()

    def check_space(self, request: Message) -> None:
        """There is always room."""

    def propose(
        self,
        request: Message,
        by: str,
        done: Callable[[Message | StatusError], None],
        user: str = "",
    ) -> None:
        self._loop.call_soon(self._apply, encode_command(request, 1, by), done)

    def _apply(self, body: bytes, done: Callable[[Message | StatusError], None]) -> None:
        self._index += 1
        outcome = self.part.apply(self._index, KIND_V3, body)
        done(outcome)

    def read(self, done: Callable[[StatusError | None], None]) -> None:
        self._loop.call_soon(done, None)

    def when_free(self, again: Callable[[None], None]) -> None:
        self._loop.call_soon(again, None)

    def catch_up(self) -> None:
        self._loop.call_soon(self._work)

    def _work(self) -> None:
        try:
            more = self.part.catch_up() or self.part.sweep()
        except Busy:
            more = True
        if more:
            self.catch_up()


class NoLeases:
    """Stands for the lessor and the relay of a LocalMember: it finds no lease to renew."""

    def __init__(self, member: MemberHost) -> None:
        self._member = member

    def prepare_grant(self) -> None:
        """There are no deadlines."""

    def submit(self, question: LeaseQuery, done: Callable[[int | StatusError], None]) -> None:
        done(0 if question.renew else -1)

    def leases(self) -> Iterable[Lease]:
        return self._member.store.leases


def lease_service(member: MemberHost, lessor=None, relay=None) -> LeaseService:
    propose, none = Services(member, ServiceLimits()).propose, NoLeases(member)
    return LeaseService(member, lessor or none, relay or none, Authorizer(member), propose, 2)


def methods_of(member: MemberHost, lessor=None, relay=None) -> Methods:
    """The methods of the services KV, Watch and Lease."""
    leases = lease_service(member, lessor, relay)
    return {**Services(member, ServiceLimits()).methods(), **leases.methods()}


class NoFastPath:
    """Leaves all Ranges to the services; see grpc.Ranges."""

    def __init__(self, member: FakeMember) -> None:
        self.confirm = member.read

    def range_response(self, body: bytes) -> None:
        return None


@contextlib.asynccontextmanager
async def server_of(node: ServerReplica) -> AsyncIterator[GrpcServer]:
    """The same services on a member with a log."""
    member = MemberHost(node, 1 << 20, 1 << 30, MemoryBudget())
    lessor = Lessor(node, None)
    peers = PeerClient(node, ssl.create_default_context)
    relay = LeaseForwarder(node, lessor, peers.send_queries)
    server = GrpcServer(methods_of(member, lessor, relay), GrpcLimits(), member.usual)
    server.quick = member.usual.methods()
    yield server
    server.close()
    member.close()
    lessor.close()
    relay.close()
    await peers.close()


class FakeTransport(asyncio.Transport):
    """The client's end: what was written, and whether the server reads."""

    def __init__(self) -> None:
        super().__init__()
        self.written = b""
        self.reads = True
        self.closed = False

    def write(self, data: bytes | bytearray | memoryview) -> None:
        self.written += data

    def get_write_buffer_size(self) -> int:
        return len(self.written)

    def pause_reading(self) -> None:
        self.reads = False

    def resume_reading(self) -> None:
        self.reads = True

    def is_closing(self) -> bool:
        return self.closed

    def close(self) -> None:
        self.closed = True

    abort = close


class Client:
    """A connection to a member of its own; `held` is the limit of what waits for clients."""

    def __init__(
        self,
        member: FakeMember | None = None,
        held: int = 1 << 30,
        server: GrpcServer | None = None,
    ) -> None:
        self.member = member or FakeMember()
        self.server = server or GrpcServer(
            methods_of(self.member), GrpcLimits(), NoFastPath(self.member)
        )
        self.crowd = ConnectionLimiter(memory=MemoryBudget(held))
        self.wire = FakeTransport()
        self.grpc = GrpcConnection(self.server, self.crowd)
        self.grpc.connection_made(self.wire)
        self.grpc.data_received(PREFACE)

    def send(self, *frames: bytes) -> None:
        self.grpc.data_received(b"".join(frames))

    def close(self) -> None:
        self.server.close()
        self.grpc.connection_lost(None)


def headers(method: str) -> tuple[Field, ...]:
    """Those of a call, such as of "KV/Put"."""
    return (
        (b":method", b"POST"),
        (b":scheme", b"http"),
        (b":path", f"/etcdserverpb.{method}".encode()),
        (b"content-type", b"application/grpc"),
    )


def head(stream: int, method: str) -> bytes:
    """The beginning of a call."""
    return frame(HEADERS, END_HEADERS, stream, Encoder(()).encode(headers(method)))


def message(request: Message) -> bytes:
    """A message as it travels in gRPC."""
    data = encode(request)
    return b"\0" + len(data).to_bytes(4, "big") + data


def call(stream: int, method: str, request: Message) -> bytes:
    """A whole call with one request."""
    return head(stream, method) + frame(DATA, END_STREAM, stream, message(request))
