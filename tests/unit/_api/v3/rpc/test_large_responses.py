"""Checks that large responses are streamed with backpressure and arrive unchanged."""

import asyncio
from functools import partial

import orjson
import pytest

from tests.harness.in_process.v3_api import (
    FakeMember,
    methods_of,
    run_loop,
)
from tests.harness.in_process.v3_outcomes import finished
from tests.harness.waiting import until
from tests.unit._api.v3.h2_client import H2Client, read_until
from vard_http._api.v3.rpc import large_response as streaming
from vard_http._api.v3.rpc.grpc import GrpcLimits, GrpcServer
from vard_http._api.v3.rpc.json_gateway import handle_request
from vard_http._api.v3.rpc.large_response import LargeResponse
from vard_http._api.v3.rpc.long_reads import SMALL_RESPONSE_BYTES
from vard_http._listener.http2_connection import MAX_UNSENT_BYTES
from vard_http._listener.limits import ConnectionLimiter
from vard_http._listener.memory import DEFAULT_BUDGET_BYTES, MemoryBudget, Reservation
from vard_http._protobuf import messages as pb
from vard_http._protobuf.jsonpb import to_json
from vard_http._protobuf.protobuf import decode, encode
from vard_http._statemachine.mvcc import errors
from vard_http._statemachine.mvcc.reads import deferred

ALL = pb.RangeRequest(key=b"\0", range_end=b"\0")
VALUE = bytes(100_000)
KEYS = 50


@pytest.fixture
async def member():
    """Returns a fake member with KEYS large values."""
    member = FakeMember()
    for number in range(KEYS):
        member.store.put(pb.PutRequest(key=b"%02d" % number, value=VALUE))
    member.store.changes = ()
    return member


@pytest.fixture
async def server(member):
    server = GrpcServer(methods_of(member), GrpcLimits())
    yield server
    server.close()


async def test_responses_larger_than_the_memory_budget_reach_all_clients(server):
    limiter = ConnectionLimiter(memory=MemoryBudget(2 << 20))
    clients = [H2Client(server, limiter) for _ in range(8)]
    for client in clients:
        client.open("KV/Range", ALL)
    await run_loop()
    assert limiter.memory.used_bytes < 1 << 20
    await read_until(clients, lambda: all(client.statuses.get(1) for client in clients))
    for client in clients:
        (response,) = client.messages(1, pb.RangeResponse)
        assert (client.statuses[1], response.count, len(response.kvs)) == (b"0", KEYS, KEYS)
        assert not client.transport.closed


async def test_many_small_responses_wait_for_their_client(member, server):
    member.store.put(pb.PutRequest(key=b"small", value=bytes(60_000)))
    limiter = ConnectionLimiter()
    client = H2Client(server, limiter)
    streams = [client.open("KV/Range", pb.RangeRequest(key=b"small")) for _ in range(300)]
    await run_loop()
    assert limiter.memory.used_bytes < MAX_UNSENT_BYTES + (1 << 20)
    await read_until([client], lambda: all(map(client.statuses.get, streams)))
    assert set(client.statuses.values()) == {b"0"}


@pytest.mark.parametrize("waiting", ["request", "watch"])
async def test_an_unread_stream_delays_no_small_call_during_congestion(member, server, waiting):
    """The client sends nothing more: it does not read one stream, and the other one is idle."""
    memory = MemoryBudget()
    other = Reservation()
    client = H2Client(server, ConnectionLimiter(memory=memory))
    client.h2.increment_flow_control_window(1 << 30)
    create = pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"small"))
    watch = client.open("Watch/Watch", create, end=False)
    client.open("KV/Range", ALL)
    await until(lambda: client.grpc.http2.output.unsent_bytes)
    memory.reserve(other, DEFAULT_BUDGET_BYTES // 3, None)
    put = pb.PutRequest(key=b"small", value=b"written meanwhile")
    if waiting == "request":
        client.open("KV/Put", put)
    else:
        member.propose(put, "", lambda _: None)
    await until(lambda: put.value in client.transport.written)
    assert watch in client.grpc.calls


async def test_a_response_beyond_the_limit_of_grpc_fails_that_call_only(server, monkeypatch):
    monkeypatch.setattr(streaming, "MAX_MESSAGE_BYTES", 1 << 20)
    client = H2Client(server, ConnectionLimiter())
    large = client.open("KV/Range", ALL)
    small = client.open("KV/Range", pb.RangeRequest(key=b"00"))
    await read_until([client], lambda: client.statuses.get(large) and client.statuses.get(small))
    assert client.statuses == {large: b"%d" % errors.RESOURCE_EXHAUSTED, small: b"0"}


async def test_an_executed_write_is_not_refused_for_its_response(member, server):
    """The previous values are around the size from which on a response is streamed."""
    memory = MemoryBudget()
    client = H2Client(server, ConnectionLimiter(memory=memory))
    client.h2.increment_flow_control_window(1 << 30)
    for size in range(SMALL_RESPONSE_BYTES - 64, SMALL_RESPONSE_BYTES + 1, 4):
        member.store.put(pb.PutRequest(key=b"k", value=bytes(size)))
        member.store.changes = ()
        full = Reservation()
        memory.reserve(full, memory.limit - 10_000, None, server_bytes=memory.limit - 10_000)
        stream = client.open("KV/Put", pb.PutRequest(key=b"k", prev_kv=True))
        await read_until([client], partial(client.statuses.get, stream))
        assert client.statuses[stream] == b"0"
        memory.release(full)


async def test_a_cancelled_response_no_longer_blocks_compaction(member, server):
    client = H2Client(server, ConnectionLimiter())
    readers = member.store.revisions.readers
    stream = client.open("KV/Range", ALL)
    await until(lambda: readers.oldest(1000) < 1000)
    client.h2.reset_stream(stream)
    client.read()
    assert readers.oldest(1000) == 1000


async def test_later_watch_responses_do_not_overtake_a_large_one(member, server):
    client = H2Client(server, ConnectionLimiter())
    create = pb.WatchCreateRequest(key=b"0", range_end=b"9", prev_kv=True)
    stream = client.open("Watch/Watch", pb.WatchRequest(create_request=create), end=False)
    member.propose(pb.DeleteRangeRequest(key=b"0", range_end=b"9"), "", lambda _: None)
    await until(lambda: client.grpc.http2.output.unsent_bytes)
    client.send(stream, pb.WatchRequest(progress_request=pb.WatchProgressRequest()))
    member.propose(pb.PutRequest(key=b"1"), "", lambda _: None)
    await read_until([client], lambda: len(client.messages(stream, pb.WatchResponse)) == 4)
    responses = client.messages(stream, pb.WatchResponse)
    assert [len(response.events) for response in responses] == [0, KEYS, 0, 1]
    assert all(VALUE in decode(pb.Event, event).prev_kv for event in responses[1].events)


@pytest.mark.parametrize("protocol", ["grpc", "json"])
async def test_a_watch_that_is_allowed_after_its_stream_has_ended_is_not_created(
    member, server, protocol
):
    """A member catches up before it rejects a watch, and the client can disconnect meanwhile."""
    catching_up = []
    member.read = catching_up.append
    member.store.auth.enabled = True
    create = pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"0"))
    if protocol == "grpc":
        client = H2Client(server, ConnectionLimiter())
        client.open("Watch/Watch", create, end=False)
        disconnect = partial(client.grpc.connection_lost, None)
    else:
        method = methods_of(member)[b"/etcdserverpb.Watch/Watch"]
        disconnect = asyncio.create_task(handle_request(method, {}, to_json(create), "")).cancel
    await until(lambda: catching_up)
    disconnect()
    await run_loop()
    member.store.auth.enabled = False
    catching_up.pop()(None)
    assert (len(member.hub), member.hub.memory_bytes) == (0, 0)


def nested_transaction():
    read = pb.RequestOp(request_range=pb.RangeRequest(key=b"0", range_end=b"1", limit=7))
    keys = pb.RequestOp(request_range=pb.RangeRequest(key=b"0", range_end=b"1", keys_only=True))
    none = pb.RequestOp(request_range=pb.RangeRequest(key=b"missing"))
    put = pb.RequestOp(request_put=pb.PutRequest(key=b"20", prev_kv=True))
    delete = pb.DeleteRangeRequest(key=b"3", range_end=b"4", prev_kv=True)
    inner = pb.TxnRequest(success=[read, pb.RequestOp(request_delete_range=delete), none])
    return pb.TxnRequest(success=[put, pb.RequestOp(request_txn=inner), keys])


@pytest.mark.parametrize("form", ["protobuf", "json"])
async def test_a_streamed_response_has_the_same_bytes_as_a_buffered_one(member, form, monkeypatch):
    monkeypatch.setattr(deferred, "BATCH_ROWS", 3)
    pending = member.store.txn(nested_transaction())
    pending.open()
    list(pending.select())
    large = LargeResponse(pending, member.slices)
    parts = [part for part in getattr(large, form)(b"") if isinstance(part, bytes)]
    complete = await large.read_all()
    assert b"".join(parts) == (encode(complete) if form == "protobuf" else to_json(complete))
    assert large.size == len(encode(complete))
    assert max(map(len, parts)) < 2 * deferred.BATCH_BYTES


@pytest.mark.parametrize("for_a_client", [True, False])
async def test_the_json_gateway_streams_a_large_response_to_clients(member, for_a_client):
    method = methods_of(member)[b"/etcdserverpb.KV/Range"]
    memory = MemoryBudget() if for_a_client else None
    response = await handle_request(method, {}, to_json(ALL), "", memory=memory)
    body = b"".join([part async for part in response.lines]) if for_a_client else response.body
    expected = orjson.loads(to_json(finished(member.store.range(ALL))))
    assert orjson.loads(body)["kvs"] == expected["kvs"]


async def test_the_json_gateway_takes_requests_only_as_responses_are_read(member):
    method = methods_of(member)[b"/etcdserverpb.Watch/Watch"]
    response = await handle_request(method, {}, b'{"create_request":{"key":"YQ=="}}' * 5000, "")
    await anext(response.lines)
    await run_loop()
    assert len(member.hub) < 200
    for _ in range(4999):
        await anext(response.lines)
    assert len(member.hub) == 5000
    await response.lines.aclose()


async def test_the_json_gateway_reads_nothing_while_memory_is_congested(member):
    method = methods_of(member)[b"/etcdserverpb.KV/Range"]
    memory = MemoryBudget(1000)
    other = Reservation()
    response = await handle_request(method, {}, to_json(ALL), "", memory=memory)
    first = asyncio.ensure_future(anext(response.lines))
    await asyncio.sleep(0)
    memory.reserve(other, 500, None)
    await run_loop()
    assert not first.done()
    memory.release(other)
    assert (await first).startswith(b'{"header"')
    await response.lines.aclose()
