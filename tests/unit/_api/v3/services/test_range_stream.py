"""Checks that RangeStream shows one revision and sends no faster than its client
reads."""

import pytest

from tests.harness.in_process.v3_api import FakeMember, methods_of, run_loop
from tests.harness.in_process.v3_outcomes import finished
from tests.unit._api.v3.h2_client import H2Client, read_until
from vard_http._api.v3.rpc.grpc import GrpcLimits, GrpcServer
from vard_http._listener.limits import ConnectionLimiter
from vard_http._protobuf import messages as pb
from vard_http._statemachine.mvcc.keys.keyvalue import fields_of, key_of

KEYS = [b"%03d" % number for number in range(200)]
VALUE = bytes(20_000)
ALL = pb.RangeRequest(key=b"\0", range_end=b"\0")


@pytest.fixture
async def member():
    member = FakeMember()
    for key in KEYS:
        member.store.put(pb.PutRequest(key=key, value=VALUE))
    member.store.changes = ()
    return member


@pytest.fixture
async def limiter():
    return ConnectionLimiter()


@pytest.fixture
async def client(member, limiter):
    server = GrpcServer(methods_of(member), GrpcLimits())
    yield H2Client(server, limiter)
    server.close()


async def pieces_of(client, stream):
    await read_until([client], lambda: client.statuses.get(stream))
    assert client.statuses[stream] == b"0"
    return [each.range_response for each in client.messages(stream, pb.RangeStreamResponse)]


async def test_a_slow_client_gets_one_revision_despite_writes_and_a_compaction(member, client):
    revision = member.store.revisions.revision
    stream = client.open("KV/RangeStream", ALL)
    await run_loop()
    for request in (
        pb.PutRequest(key=KEYS[-1], value=b"new"),
        pb.DeleteRangeRequest(key=KEYS[-2]),
        pb.PutRequest(key=b"added"),
        pb.CompactionRequest(revision=revision + 3),
    ):
        member.propose(request, "", lambda _: None)
    await run_loop()
    *first, last = await pieces_of(client, stream)
    kvs = [kv for piece in (*first, last) for kv in piece.kvs]
    assert [fields_of(kv).value for kv in kvs] == [VALUE] * len(KEYS)
    assert (last.header.revision, last.count, last.more) == (revision, len(KEYS), False)
    assert {(piece.header, piece.count) for piece in first} == {(None, 0)}
    assert max(sum(map(len, piece.kvs)) for piece in first) < 1 << 20


async def test_values_are_not_read_until_the_client_reads(client, limiter):
    client.open("KV/RangeStream", ALL)
    await run_loop(200)
    assert 0 < limiter.memory.used_bytes < len(KEYS) * len(VALUE) / 4


async def test_a_cancelled_stream_does_not_hold_back_compaction(member, client):
    stream = client.open("KV/RangeStream", ALL)
    await run_loop()
    readers = member.store.revisions.readers
    later = member.store.revisions.revision + 1
    assert readers.oldest(later) < later
    client.h2.reset_stream(stream)
    client.grpc.data_received(client.h2.data_to_send())
    assert readers.oldest(later) == later


@pytest.mark.parametrize("limit", [0, 30])
@pytest.mark.parametrize("target", [pb.SortTarget.VERSION, pb.SortTarget.MOD, pb.SortTarget.VALUE])
async def test_a_sort_target_without_an_order_sorts_as_in_a_range(member, client, target, limit):
    member.store.put(pb.PutRequest(key=KEYS[0], value=b"sorts last"))
    request = pb.RangeRequest(ALL.key, ALL.range_end, limit, sort_target=target, keys_only=True)
    pieces = await pieces_of(client, client.open("KV/RangeStream", request))
    kvs = [kv for piece in pieces for kv in piece.kvs]
    assert key_of(kvs[0]) == KEYS[1]
    assert kvs == finished(member.store.range(request)).kvs
