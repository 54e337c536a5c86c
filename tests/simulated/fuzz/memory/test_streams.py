"""A stream that is unread, stalled or given up affects no other call on its connection."""

import pytest

from tests.harness.in_process.v3_api import run_loop
from tests.harness.waiting import until
from tests.simulated.fuzz.memory.calls import LARGE_RESPONSES, LEASE, get, lock, put, rpc, watch
from tests.simulated.fuzz.memory.clients import Grpc, Http1, Http2, WebSocket
from tests.simulated.fuzz.memory.testbed import VALUE_BYTES, running
from vard_http._listener.http2_frames import DATA, END_HEADERS, HEADERS, frame
from vard_http._listener.memory import Reservation
from vard_http._protobuf import messages as pb
from vard_http._protobuf.protobuf import encode

KEEPALIVE = rpc(
    "etcdserverpb.Lease/LeaseKeepAlive", pb.LeaseKeepAliveRequest(ID=LEASE), streams=True
)
OTHER_CALLS = (KEEPALIVE, put(b"k"), *LARGE_RESPONSES[:3])
SMALL_BUDGET = f"--max-client-buffer-bytes={16 << 20}"


@pytest.fixture
async def bed(tmp_path):
    async with running(tmp_path, "--watch-progress-notify-interval=1s") as bed:
        yield bed


async def assert_serves(client, calls=OTHER_CALLS):
    client.reads_streams = True
    for call in calls:
        await client.start(call)
        size = VALUE_BYTES if call in LARGE_RESPONSES else 1
        await until(lambda size=size: client.closed or client.received >= size)
        assert not client.closed


@pytest.mark.parametrize("call", LARGE_RESPONSES, ids=repr)
async def test_unread_responses_delay_no_other_call(bed, call):
    client = bed.connect()
    client.stop_reading()
    for protocol in filter(call.suits, (Grpc, Http2)):
        for _ in range(17):
            await protocol.start(client, call)
    await bed.settle()
    unread = list(range(1, client.stream + 1, 2))
    await assert_serves(client)
    for stream in unread:
        client.read(stream)
    await until(lambda: all(client.received_by_stream[each] > VALUE_BYTES for each in unread))


async def test_progress_notifications_do_not_pile_up_on_an_unread_stream(bed):
    client = bed.connect()
    client.stop_reading()
    call = watch(b"idle", progress_notify=True)
    await client.start(call)
    client.send_body(client.framed(call.message) * 1999, end=False)
    await until(lambda: len(bed.member.replica.v3.hub) == 2000)
    await bed.advance(50)
    assert bed.member.memory.used_bytes < 1 << 20
    await assert_serves(client)
    client.read(1)
    received = client.received_by_stream[1]
    await bed.advance(3)
    assert client.received_by_stream[1] > received


async def test_responses_to_requests_do_not_pile_up_on_an_unread_stream(bed):
    client = bed.connect()
    client.stop_reading()
    await client.start(watch(b"idle"))
    progress = encode(pb.WatchRequest(progress_request=pb.WatchProgressRequest()))
    client.send_body(client.framed(progress) * 20_000, end=False)
    client.send_body(client.framed(watch(b"last").message), end=False)
    await assert_serves(client, [KEEPALIVE])
    assert bed.member.memory.used_bytes < 2 << 20
    client.read(1)
    await until(lambda: len(bed.member.replica.v3.hub) == 2)


@pytest.mark.parametrize("protocol", [Grpc, Http2])
async def test_unread_streams_that_fill_the_budget_end_without_their_connection(tmp_path, protocol):
    async with running(tmp_path, SMALL_BUDGET) as bed:
        client = bed.connect()
        client.stop_reading()
        for _ in range(12):
            await protocol.start(client, watch(b"large", start_revision=1))
            await bed.settle()
        await assert_serves(client, [KEEPALIVE, put(b"k")])
        await bed.advance(20)
        await assert_serves(client)
        assert "reset" in client.statuses.values()


@pytest.mark.parametrize("together", [False, True])
async def test_calls_that_are_given_up_do_not_close_the_connection(bed, together):
    client = bed.connect()
    for _ in range(1100):
        await client.start(lock(LEASE))
        if not together:
            client.cancel()
    for stream in range(1, client.stream + 1, 2):
        client.stream = stream
        client.cancel()
    await assert_serves(client)


async def test_a_json_lock_is_given_up_when_its_client_closes(bed):
    client = bed.connect(Http1)
    await client.start(lock(LEASE))
    hub = bed.member.replica.v3.hub
    await until(lambda: len(hub))
    client.protocol.eof_received()
    await until(lambda: not len(hub))


async def test_a_burst_of_keepalives_is_not_rejected_as_a_large_request(bed):
    memory = bed.member.memory
    size = memory.limit * 3 // 4
    memory.reserve(Reservation(), size, None, server_bytes=size)
    client = bed.connect()
    await client.start(KEEPALIVE)
    client.send_body(client.framed(KEEPALIVE.message) * 2000, end=True)
    await until(lambda: client.statuses)
    assert client.statuses == {1: 0}


STALLS = {
    "frame header": lambda client: client.feed(bytes(4)),
    "header frame": lambda client: client.feed(frame(HEADERS, END_HEADERS, 1, bytes(9))[:-1]),
    "header block": lambda client: client.feed(frame(HEADERS, 0, 1, b"")),
    "data frame": lambda client: client.feed(frame(DATA, 0, 1, bytes(9))[:-1]),
    "no body": lambda client: client.send_head(
        b"POST", put(b"k").grpc_path, [(b"content-type", b"application/grpc")]
    ),
}
PARTIAL_REQUESTS = [(Grpc, put(b"k")), (Grpc, watch(b"k")), (Http2, put(b"k"))]


@pytest.mark.parametrize("stall", STALLS)
async def test_a_client_that_stops_within_its_frames_is_disconnected(bed, stall):
    client = bed.connect()
    STALLS[stall](client)
    await bed.advance(62)
    assert client.closed


@pytest.mark.parametrize(("protocol", "call"), PARTIAL_REQUESTS)
async def test_a_stalled_body_ends_its_connection_unless_that_has_other_calls(bed, protocol, call):
    alone, shared = bed.connect(), bed.connect()
    for client in (alone, shared):
        await protocol.start(client, call, whole=False)
    await shared.start(watch(b"idle"))
    await bed.advance(130)
    assert alone.closed
    assert shared.statuses == {1: "reset"}
    await assert_serves(shared)


async def test_a_slow_body_is_not_a_stalled_one(bed):
    client = bed.connect()
    STALLS["no body"](client)
    for byte in client.framed(put(b"k").message):
        await bed.advance(20)
        client.send_body(bytes([byte]), end=False)
    client.send_body(b"", end=True)
    await until(lambda: client.statuses)
    assert client.statuses == {1: 0}


@pytest.mark.parametrize("protocol", [Grpc, Http1, Http2, WebSocket])
@pytest.mark.parametrize("abandons", [False, True])
async def test_large_heads_are_rejected_before_others_notice(tmp_path, protocol, abandons):
    async with running(tmp_path, SMALL_BUDGET) as bed:
        bystander = bed.connect()
        call = watch(b"idle") if protocol is WebSocket else get(b"k")
        with bed.without_consensus():
            for _ in range(300):
                client = bed.connect(protocol)
                await client.start(call, [(b"grpc-metadata-large", b"m" * 60_000)])
                await run_loop(5)
                if abandons:
                    client.cancel()
                assert bed.member.memory.used_bytes < 9 << 20
        await assert_serves(bystander, [KEEPALIVE, put(b"k")])


@pytest.mark.parametrize("protocol", [Grpc, Http1, Http2])
async def test_the_budget_has_room_for_the_largest_request(tmp_path, protocol):
    size = 10 << 20
    async with running(tmp_path, SMALL_BUDGET, f"--max-request-bytes={size + 100}") as bed:
        watcher, writer, reader = (bed.connect(protocol) for _ in range(3))
        await watcher.start(watch(b"k", start_revision=1))
        await writer.start(put(b"k", bytes(size)))
        await until(lambda: watcher.received > size)
        await reader.start(get(b"k"))
        await until(lambda: reader.received > size)


@pytest.mark.parametrize("offer", [b"bearer, SECRET", b"SECRET", b"x, Bearer, SECRET"])
async def test_the_offered_subprotocols_are_not_logged(tmp_path, caplog, offer):
    async with running(tmp_path) as bed:
        client = bed.connect(WebSocket)
        await client.start(watch(b"k"), [(b"sec-websocket-protocol", offer)])
        await until(lambda: len(bed.member.replica.v3.hub))
    assert "SECRET" not in caplog.text


async def test_a_flag_sets_the_limit_on_watches(tmp_path):
    async with running(tmp_path, "--max-watch-bytes=2500") as bed:
        await assert_serves(bed.connect(), [watch(b"k")] * 3)
        assert len(bed.member.replica.v3.hub) == 2
