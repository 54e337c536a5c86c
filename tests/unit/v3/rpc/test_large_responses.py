"""Large responses are read as the client takes them, and are the same as small ones."""

import asyncio
from functools import partial

import h2.connection
import h2.events
import orjson
import pytest

from tests.unit.replica.support import until
from tests.unit.v3.mvcc.outcomes import finished
from tests.unit.v3.support import (
    FakeMember,
    FakeTransport,
    NoFastPath,
    headers,
    message,
    methods_of,
)
from vard_http.net.limits import ConnectionLimiter
from vard_http.net.memory import DEFAULT_BUDGET_BYTES, MemoryBudget, Reservation
from vard_http.v3.mvcc import deferred, errors
from vard_http.v3.pb import messages as pb
from vard_http.v3.pb.jsonpb import to_json
from vard_http.v3.pb.protobuf import decode, encode
from vard_http.v3.rpc import streaming
from vard_http.v3.rpc.grpc import GrpcLimits, GrpcServer
from vard_http.v3.rpc.grpc_connection import MAX_UNSENT_BYTES, GrpcConnection
from vard_http.v3.rpc.json_gateway import handle_request
from vard_http.v3.rpc.streaming import LargeResponse

ALL = pb.RangeRequest(key=b"\0", range_end=b"\0")
VALUE = bytes(100_000)
KEYS = 50


class Peer:
    """A client on the h2 library; it reads only when `read` is called."""

    def __init__(self, server, crowd):
        self.wire = FakeTransport()
        self.grpc = GrpcConnection(server, crowd)
        self.grpc.connection_made(self.wire)
        self.h2 = h2.connection.H2Connection()
        self.h2.initiate_connection()
        self.bodies, self.statuses = {}, {}

    def open(self, method, request, *, end=True):
        stream = self.h2.get_next_available_stream_id()
        self.bodies[stream] = bytearray()
        self.h2.send_headers(stream, [(b":authority", b"test"), *headers(method)])
        self.send(stream, request, end=end)
        return stream

    def send(self, stream, request, *, end=False):
        self.h2.send_data(stream, message(request), end_stream=end)
        self.grpc.data_received(self.h2.data_to_send())

    def read(self):
        written, self.wire.written = self.wire.written, b""
        for event in self.h2.receive_data(written):
            if isinstance(event, h2.events.DataReceived):
                self.bodies[event.stream_id] += event.data
                self.h2.acknowledge_received_data(len(event.data), event.stream_id)
            elif isinstance(event, h2.events.TrailersReceived | h2.events.ResponseReceived):
                self.statuses[event.stream_id] = dict(event.headers).get(b"grpc-status")
        self.grpc.data_received(self.h2.data_to_send())

    def messages(self, stream, kind):
        body, found = bytes(self.bodies[stream]), []
        while body and len(body) >= (end := 5 + int.from_bytes(body[1:5])):
            found.append(decode(kind, body[5:end]))
            body = body[end:]
        return found


async def read_until(peers, done):
    async with asyncio.timeout(300):
        while not done():
            for peer in peers:
                peer.read()
            await asyncio.sleep(0)


async def turns(count=50):
    for _ in range(count):
        await asyncio.sleep(0)


@pytest.fixture
async def member():
    member = FakeMember()
    for number in range(KEYS):
        member.store.put(pb.PutRequest(key=b"%02d" % number, value=VALUE))
    member.store.changes = ()
    return member


@pytest.fixture
async def server(member):
    server = GrpcServer(methods_of(member), GrpcLimits(), NoFastPath(member))
    yield server
    server.close()


async def test_responses_larger_than_all_memory_reach_all_clients(server):
    crowd = ConnectionLimiter(memory=MemoryBudget(2 << 20))
    peers = [Peer(server, crowd) for _ in range(8)]
    for peer in peers:
        peer.open("KV/Range", ALL)
    await turns()
    assert crowd.memory.used_bytes < 1 << 20
    await read_until(peers, lambda: all(peer.statuses.get(1) for peer in peers))
    for peer in peers:
        (response,) = peer.messages(1, pb.RangeResponse)
        assert (peer.statuses[1], response.count, len(response.kvs)) == (b"0", KEYS, KEYS)
        assert not peer.wire.closed


async def test_many_small_responses_wait_for_their_client(member, server):
    member.store.put(pb.PutRequest(key=b"small", value=bytes(60_000)))
    peer = Peer(server, crowd := ConnectionLimiter())
    streams = [peer.open("KV/Range", pb.RangeRequest(key=b"small")) for _ in range(300)]
    await turns()
    assert crowd.memory.used_bytes < MAX_UNSENT_BYTES + (1 << 20)
    await read_until([peer], lambda: all(map(peer.statuses.get, streams)))
    assert set(peer.statuses.values()) == {b"0"}


@pytest.mark.parametrize("waiting", ["request", "watch"])
async def test_a_connection_goes_on_when_others_end_the_congestion(member, server, waiting):
    """The client sends nothing more: it does not read one stream, and the other one is idle."""
    memory, other = MemoryBudget(), Reservation()
    peer = Peer(server, ConnectionLimiter(memory=memory))
    peer.h2.increment_flow_control_window(1 << 30)
    create = pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"small"))
    watch = peer.open("Watch/Watch", create, end=False)
    peer.open("KV/Range", ALL)
    await until(lambda: peer.grpc.http2.output.unsent_bytes)
    memory.reserve(other, DEFAULT_BUDGET_BYTES // 3, None)
    put = pb.PutRequest(key=b"small", value=b"written meanwhile")
    if waiting == "request":
        peer.open("KV/Put", put)
    else:
        member.propose(put, "", lambda _: None)
    await turns()
    assert put.value not in peer.wire.written
    memory.release(other)
    await turns()
    assert put.value in peer.wire.written
    assert watch in peer.grpc.calls


async def test_a_response_beyond_the_limit_of_grpc_fails_that_call_only(server, monkeypatch):
    monkeypatch.setattr(streaming, "MAX_MESSAGE_BYTES", 1 << 20)
    peer = Peer(server, ConnectionLimiter())
    large, small = peer.open("KV/Range", ALL), peer.open("KV/Range", pb.RangeRequest(key=b"00"))
    await read_until([peer], lambda: peer.statuses.get(large) and peer.statuses.get(small))
    assert peer.statuses == {large: b"%d" % errors.RESOURCE_EXHAUSTED, small: b"0"}


async def test_a_cancelled_response_lets_compaction_go_on(member, server):
    peer, readers = Peer(server, ConnectionLimiter()), member.store.revisions.readers
    stream = peer.open("KV/Range", ALL)
    await until(lambda: readers.oldest(1000) < 1000)
    peer.h2.reset_stream(stream)
    peer.read()
    assert readers.oldest(1000) == 1000


async def test_later_messages_of_a_watch_stay_behind_a_large_one(member, server):
    peer = Peer(server, ConnectionLimiter())
    create = pb.WatchCreateRequest(key=b"0", range_end=b"9", prev_kv=True)
    stream = peer.open("Watch/Watch", pb.WatchRequest(create_request=create), end=False)
    member.propose(pb.DeleteRangeRequest(key=b"0", range_end=b"9"), "", lambda _: None)
    await until(lambda: peer.grpc.http2.output.unsent_bytes)
    peer.send(stream, pb.WatchRequest(progress_request=pb.WatchProgressRequest()))
    member.propose(pb.PutRequest(key=b"1"), "", lambda _: None)
    await read_until([peer], lambda: len(peer.messages(stream, pb.WatchResponse)) == 4)
    responses = peer.messages(stream, pb.WatchResponse)
    assert [len(one.events) for one in responses] == [0, KEYS, 0, 1]
    assert all(VALUE in decode(pb.Event, event).prev_kv for event in responses[1].events)


@pytest.mark.parametrize("way", ["grpc", "json"])
async def test_a_watch_that_is_allowed_after_its_stream_has_ended_is_not_created(
    member, server, way
):
    """A member that would refuse a watch catches up first, and the client can leave meanwhile."""
    catching_up = []
    member.read, member.store.auth.enabled = catching_up.append, True
    create = pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"0"))
    if way == "grpc":
        peer = Peer(server, ConnectionLimiter())
        peer.open("Watch/Watch", create, end=False)
        leave = partial(peer.grpc.connection_lost, None)
    else:
        method = methods_of(member)[b"/etcdserverpb.Watch/Watch"]
        leave = asyncio.create_task(handle_request(method, {}, to_json(create), "")).cancel
    await until(lambda: catching_up)
    leave()
    await turns()
    member.store.auth.enabled = False
    catching_up.pop()(None)
    assert (len(member.hub), member.hub.held) == (0, 0)


def nested_transaction():
    read = pb.RequestOp(request_range=pb.RangeRequest(key=b"0", range_end=b"1", limit=7))
    keys = pb.RequestOp(request_range=pb.RangeRequest(key=b"0", range_end=b"1", keys_only=True))
    none = pb.RequestOp(request_range=pb.RangeRequest(key=b"missing"))
    put = pb.RequestOp(request_put=pb.PutRequest(key=b"20", prev_kv=True))
    delete = pb.DeleteRangeRequest(key=b"3", range_end=b"4", prev_kv=True)
    inner = pb.TxnRequest(success=[read, pb.RequestOp(request_delete_range=delete), none])
    return pb.TxnRequest(success=[put, pb.RequestOp(request_txn=inner), keys])


@pytest.mark.parametrize("form", ["protobuf", "json"])
async def test_a_streamed_response_has_the_bytes_of_a_whole_one(member, form, monkeypatch):
    monkeypatch.setattr(deferred, "BATCH_ROWS", 3)
    pending = member.store.txn(nested_transaction())
    pending.open()
    list(pending.select())
    large = LargeResponse(pending, member.slices)
    parts = [part for part in getattr(large, form)(b"") if isinstance(part, bytes)]
    whole = await large.read_all()
    assert b"".join(parts) == (encode(whole) if form == "protobuf" else to_json(whole))
    assert large.size == len(encode(whole))
    assert max(map(len, parts)) < 2 * deferred.BATCH_BYTES


@pytest.mark.parametrize("for_a_client", [True, False])
async def test_the_json_gateway_streams_a_large_response_to_clients(member, for_a_client):
    method = methods_of(member)[b"/etcdserverpb.KV/Range"]
    memory = MemoryBudget() if for_a_client else None
    answer = await handle_request(method, {}, to_json(ALL), "", memory=memory)
    body = b"".join([part async for part in answer.lines]) if for_a_client else answer.body
    expected = orjson.loads(to_json(finished(member.store.range(ALL))))
    assert orjson.loads(body)["kvs"] == expected["kvs"]


async def test_the_json_gateway_takes_requests_only_as_responses_are_read(member):
    method = methods_of(member)[b"/etcdserverpb.Watch/Watch"]
    answer = await handle_request(method, {}, b'{"create_request":{"key":"YQ=="}}' * 5000, "")
    await anext(answer.lines)
    await turns()
    assert len(member.hub) < 200
    for _ in range(4999):
        await anext(answer.lines)
    assert len(member.hub) == 5000
    await answer.lines.aclose()


async def test_the_json_gateway_reads_nothing_while_memory_is_congested(member):
    method, memory, other = (
        methods_of(member)[b"/etcdserverpb.KV/Range"],
        MemoryBudget(1000),
        Reservation(),
    )
    answer = await handle_request(method, {}, to_json(ALL), "", memory=memory)
    first = asyncio.ensure_future(anext(answer.lines))
    await asyncio.sleep(0)
    memory.reserve(other, 500, None)
    await turns()
    assert not first.done()
    memory.release(other)
    assert (await first).startswith(b'{"header"')
    await answer.lines.aclose()
