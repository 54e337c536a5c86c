"""A fake member and an in-memory gRPC client for tests of the v3 API."""

import asyncio
import contextlib
import time

from tests.harness.in_process.v3_rows import MemoryRows
from vard_http._api.v3.backend.authorizer import Authorizer
from vard_http._api.v3.backend.backend import V3Backend
from vard_http._api.v3.backend.executor import RequestExecutor
from vard_http._api.v3.leases.lease_forwarding import LeaseForwarder, PeerClient
from vard_http._api.v3.leases.lessor import TTL_NOT_FOUND, Lessor
from vard_http._api.v3.rpc.grpc import GrpcLimits, GrpcServer
from vard_http._api.v3.rpc.grpc_connection import GrpcConnection
from vard_http._api.v3.rpc.grpc_wire import MESSAGE_PREFIX_BYTES
from vard_http._api.v3.services.kv import KvService
from vard_http._api.v3.services.lease import LeaseService
from vard_http._api.v3.services.limits import ServiceLimits
from vard_http._api.v3.services.watch import WatchService
from vard_http._config.claim import DEFAULT_CLAIM
from vard_http._listener.fairness.shares import SharePolicy
from vard_http._listener.hpack import Encoder
from vard_http._listener.http2 import PREFACE
from vard_http._listener.http2_frames import DATA, END_HEADERS, END_STREAM, HEADERS, frame
from vard_http._listener.limits import ConnectionLimiter
from vard_http._listener.memory import MemoryBudget
from vard_http._protobuf.protobuf import encode
from vard_http._replica.slices import SliceScheduler
from vard_http._statemachine.mvcc.keys.revisions import WriteInProgress
from vard_http._statemachine.mvcc.log.apply import V3Applier
from vard_http._statemachine.mvcc.log.commands import KIND_V3, encode_command
from vard_http._statemachine.protection import Protection
from vard_http._statemachine.v2 import Store


class FakeMember(V3Backend):
    """Has a store but no replica. It applies each proposal in the next event loop iteration."""

    has_leader = True
    claim = DEFAULT_CLAIM

    def __init__(self):
        self.applier = V3Applier(MemoryRows())
        self.applier.set_work_listener(self.catch_up)
        self.protection = Protection(Store(), self.applier)
        self._loop = asyncio.get_running_loop()
        self.shares = SharePolicy()
        self.memory = MemoryBudget(shares=self.shares)
        self.slices = SliceScheduler(self.read_rows, time.monotonic, self.offload)
        self._index = 0

    def identify(self, header):
        header.raft_term = 2

    def is_learner(self):
        return False

    def is_withdrawn(self, call):
        return False

    def has_space(self, request):
        """Accepts every request, because there is no quota."""
        return True

    def propose(self, request, peer, done, user="", call=None):
        self._loop.call_soon(self._apply, encode_command(request, 1, peer), done)

    def _apply(self, body, done):
        self._index += 1
        done(self.applier.apply(self._index, KIND_V3, body))

    def read(self, done):
        self._loop.call_soon(done, None)

    def read_rows(self, numbers, done):
        self._loop.call_soon(done, self.store.revisions.rows.kvs(numbers))

    def offload(self, read, then):
        read()
        self._loop.call_soon(then)

    def when_free(self, callback):
        self._loop.call_soon(callback, None)

    def catch_up(self):
        self._loop.call_soon(self._run_background_work)

    def _run_background_work(self):
        try:
            has_more = self.applier.catch_up() or self.applier.sweep()
        except WriteInProgress:
            has_more = True
        if has_more:
            self.catch_up()


class FakeLessor:
    """Replaces both the lessor and the forwarder. It reports every queried lease as missing."""

    def __init__(self, member):
        self._member = member

    def prepare_grant(self):
        """Does nothing, because leases never expire here."""

    def submit(self, query, done, _address, _is_withdrawn=None):
        done(0 if query.renew else TTL_NOT_FOUND)

    def leases(self):
        return self._member.store.leases


class Services:
    """Holds the KV, Watch and Lease services of one member."""

    def __init__(self, member, lessor=None, forwarder=None):
        authorizer = Authorizer(member)
        self.executor = RequestExecutor(member, authorizer)
        self.kv = KvService(member, authorizer, self.executor, ServiceLimits())
        self.watch = WatchService(member, authorizer, ServiceLimits())
        self.lease = LeaseService(
            member,
            authorizer,
            self.executor,
            lessor or FakeLessor(member),
            forwarder or FakeLessor(member),
            min_ttl_seconds=2,
        )


def methods_of(member, lessor=None, forwarder=None):
    """Returns the methods of the KV, Watch and Lease services."""
    services = Services(member, lessor, forwarder)
    return {
        **services.kv.methods(),
        **services.watch.methods(),
        **services.lease.methods(),
    }


@contextlib.asynccontextmanager
async def server_of(replica):
    """Yields a gRPC server for a real replica."""
    member = V3Backend(replica, 1 << 20, 1 << 30, MemoryBudget())
    lessor = Lessor(replica, None)
    peers = PeerClient(replica)
    forwarder = LeaseForwarder(replica, lessor, peers.send_queries)
    methods = methods_of(member, lessor, forwarder)
    server = GrpcServer(methods, GrpcLimits())
    yield server
    server.close()
    member.close()
    lessor.close()
    forwarder.close()


class FakeTransport(asyncio.Transport):
    """Records what the server writes, and whether the server is reading."""

    def __init__(self):
        super().__init__()
        self.written = bytearray()
        self.reading = True
        self.closed = False

    def take(self):
        """Returns and forgets what has been written."""
        data = bytes(self.written)
        self.written.clear()
        return data

    def write(self, data):
        self.written += data

    def get_write_buffer_size(self):
        return len(self.written)

    def pause_reading(self):
        self.reading = False

    def resume_reading(self):
        self.reading = True

    def is_closing(self):
        return self.closed

    def close(self):
        self.closed = True

    abort = close


class Client:
    """Feeds raw HTTP/2 frames into a GrpcConnection. By default it has its own fake member."""

    def __init__(self, member=None, memory_limit=1 << 30, server=None, handler=None):
        self.member = member or FakeMember()
        self.server = server or GrpcServer(methods_of(self.member), GrpcLimits())
        self.memory = MemoryBudget(memory_limit)
        self.transport = FakeTransport()
        self.grpc = GrpcConnection(self.server, ConnectionLimiter(memory=self.memory), handler)
        self.grpc.connection_made(self.transport)
        self.grpc.data_received(PREFACE)

    def send(self, *frames):
        """Delivers `frames` to the server in a single read."""
        self.grpc.data_received(b"".join(frames))

    def close(self):
        self.server.close()
        self.grpc.connection_lost(None)


async def run_loop(iterations=50):
    """Lets the event loop run for a number of iterations."""
    for _ in range(iterations):
        await asyncio.sleep(0)


def headers(method):
    """Returns the request headers for a method such as "KV/Put"."""
    return (
        (b":method", b"POST"),
        (b":scheme", b"http"),
        (b":path", f"/etcdserverpb.{method}".encode()),
        (b"content-type", b"application/grpc"),
    )


def head(stream, method):
    """Returns the HEADERS frame that starts a call."""
    return frame(HEADERS, END_HEADERS, stream, Encoder(()).encode(headers(method)))


def message(request):
    """Returns an encoded message with its gRPC length prefix."""
    data = encode(request)
    return len(data).to_bytes(MESSAGE_PREFIX_BYTES) + data


def split_messages(body):
    """Returns the complete messages in a gRPC response body, without their prefixes."""
    messages = []
    position = 0
    while position + MESSAGE_PREFIX_BYTES <= len(body):
        start = position + MESSAGE_PREFIX_BYTES
        end = start + int.from_bytes(body[position + 1 : start])
        if end > len(body):
            break
        messages.append(bytes(body[start:end]))
        position = end
    return messages


def call(stream, method, request):
    """Returns the frames of a complete unary call."""
    return head(stream, method) + frame(DATA, END_STREAM, stream, message(request))
