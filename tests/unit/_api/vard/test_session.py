"""Tests of one vard connection: ordering, timeouts, backpressure and limits."""

import asyncio
from collections.abc import AsyncIterator

import pytest
import pytest_asyncio
from structlog.testing import capture_logs

from tests.harness.in_process.http_api import running_replica
from tests.harness.in_process.vard_api import ALICE, BOB, FakeVardClient, framed
from tests.harness.waiting import until
from vard_http._api.vard import VardServer
from vard_http._api.vard.codec import MAX_FRAME_BYTES
from vard_http._api.vard.session import MAX_FRAMES_PER_BATCH, MAX_PENDING_REQUESTS
from vard_http._listener import ConnectionLimiter
from vard_http._replica import ServerReplica


@pytest_asyncio.fixture
async def node() -> AsyncIterator[ServerReplica]:
    async with running_replica() as node:
        yield node


@pytest_asyncio.fixture
async def vard(node: ServerReplica, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[VardServer]:
    monkeypatch.setattr("vard_http._listener.memory.CHECK_INTERVAL_SECONDS", 0.02)
    vard = VardServer(node, ConnectionLimiter(10), timeout=0.2)
    yield vard
    vard.limiter.close()


async def receive(client: FakeVardClient, count: int = 1) -> list[bytes]:
    """Waits for `count` responses, or until the connection is closed."""
    received: list[bytes] = []

    def enough() -> bool:
        received.extend(client.responses())
        return len(received) >= count or client.transport.closed

    await until(enough)
    return received


async def test_responses_are_sent_in_request_order(vard: VardServer) -> None:
    client = FakeVardClient(vard)
    client.send(
        b"0 GET a - -",
        b"1 PUT a x -",
        b"2 CAS a x y",
        b"3 CAD a x -",
        b"4 DEL a - -",
        b"9 GET a - -",
    )
    assert await receive(client, 6) == [
        b"Response 0 a - -",
        b"Response 1 a x -",
        b"Response 2 a y x",
        b"Response 3 a y y",
        b"Response 4 a - y",
        b"Response 9 a - -",
    ]


async def test_a_request_may_arrive_byte_by_byte(vard: VardServer) -> None:
    client = FakeVardClient(vard, None)
    for byte in framed(ALICE, b"5 PUT a x -"):
        client.session.data_received(bytes([byte]))
    assert await receive(client) == [b"Response 5 a x -"]


async def test_a_retry_gets_the_cached_response_and_an_older_request_gets_none(
    node: ServerReplica, vard: VardServer
) -> None:
    first = FakeVardClient(vard)
    first.send(b"1 PUT a x -", b"2 CAS a x y")
    assert (await receive(first, 2))[1] == b"Response 2 a y x"
    reconnected = FakeVardClient(vard)
    index = node.store.index
    reconnected.send(b"2 CAS a x y", b"1 PUT a x -", b"3 GET a - -")
    assert await receive(reconnected, 2) == [b"Response 2 a y x", b"Response 3 a y y"]
    assert node.store.index == index


async def test_a_new_connection_of_a_client_closes_its_old_one(vard: VardServer) -> None:
    old = FakeVardClient(vard)
    other = FakeVardClient(vard, BOB)
    new = FakeVardClient(vard)
    assert (old.transport.aborted, other.transport.aborted, new.transport.aborted) == (
        True,
        False,
        False,
    )
    old.disconnect()
    newest = FakeVardClient(vard)
    assert new.transport.aborted
    assert not newest.transport.aborted


@pytest.mark.parametrize(
    "data",
    [
        b"GET / HTTP/1.1\r\nHost: h\r\n\r\n",
        framed(b"not an id"),
        framed(ALICE, b"1 PUT a"),
        framed(ALICE, b""),
        framed(ALICE, b"\x00" * 100),
        framed(ALICE) + b"\xff\xff\xff\xff",
        framed(ALICE) + (MAX_FRAME_BYTES + 1).to_bytes(4, "little"),
    ],
)
async def test_invalid_input_closes_the_connection_with_only_a_debug_log(
    vard: VardServer, data: bytes
) -> None:
    client = FakeVardClient(vard, None)
    with capture_logs() as logs:
        client.session.data_received(data)
    assert client.transport.aborted
    assert [entry["log_level"] for entry in logs] == ["debug"]
    client.disconnect()
    other = FakeVardClient(vard)
    other.send(b"1 GET a - -")
    assert await receive(other) == [b"Response 1 a - -"]


async def test_no_response_is_written_to_a_closed_connection(vard: VardServer) -> None:
    client = FakeVardClient(vard)
    client.send(b"1 PUT a x -")
    client.disconnect()
    reconnected = FakeVardClient(vard)
    reconnected.send(b"1 PUT a x -")
    assert await receive(reconnected) == [b"Response 1 a x -"]
    assert not client.transport.written


@pytest.mark.parametrize(
    "data", [b"", framed(ALICE)[:-1], framed(ALICE, b"1 GET a - -")[:-1], framed(ALICE) + b"\x05"]
)
async def test_a_client_that_stalls_within_a_frame_times_out(vard: VardServer, data: bytes) -> None:
    client = FakeVardClient(vard, None)
    client.session.data_received(data)
    assert not client.transport.aborted
    await until(lambda: client.transport.aborted)


async def test_a_client_that_is_idle_between_requests_stays_connected(vard: VardServer) -> None:
    client = FakeVardClient(vard)
    silent = FakeVardClient(vard, None)
    client.send(b"1 GET a - -")
    await receive(client)
    await until(lambda: silent.transport.aborted)
    assert not client.transport.aborted


async def test_a_client_that_keeps_completing_frames_stays_connected(
    vard: VardServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Runs in virtual time, so that a pause of the test process cannot time the client out."""
    loop = asyncio.get_running_loop()
    now = loop.time()
    with monkeypatch.context() as patch:
        patch.setattr(loop, "time", lambda: now)
        client = FakeVardClient(vard)
        silent = FakeVardClient(vard, None)
        request = framed(b"1 GET a - -")
        client.session.data_received(request[:3])
        while not silent.transport.aborted:
            client.session.data_received(request[3:] + request[:3])
            now += 0.005
            await asyncio.sleep(0)
    assert not client.transport.aborted


async def test_a_client_that_does_not_read_times_out(vard: VardServer) -> None:
    client = FakeVardClient(vard)
    client.send(b"1 GET a - -")
    await receive(client)
    client.session.pause_writing()
    client.send(b"2 GET a - -")
    await until(lambda: client.transport.aborted)
    assert client.responses() == []


async def test_backpressure_pauses_reading_from_a_client_that_does_not_read(
    vard: VardServer,
) -> None:
    client = FakeVardClient(vard)
    client.session.pause_writing()
    requests = [b"%d PUT k %b -" % (number, b"x" * 1000) for number in range(100)]
    client.send(*requests)
    assert not client.transport.reading
    assert client.responses() == []
    client.session.resume_writing()
    assert len(await receive(client, 100)) == 100
    assert client.transport.reading


async def test_pending_requests_per_connection_are_limited(
    node: ServerReplica, vard: VardServer
) -> None:
    client = FakeVardClient(vard)
    client.send(*(b"%d GET a - -" % number for number in range(3 * MAX_PENDING_REQUESTS)))
    assert len(node.proposals.pending) == MAX_PENDING_REQUESTS
    assert len(await receive(client, 3 * MAX_PENDING_REQUESTS)) == 3 * MAX_PENDING_REQUESTS


async def test_a_flood_of_requests_yields_to_the_event_loop(
    node: ServerReplica, vard: VardServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(type(node), "is_leader", False)
    client = FakeVardClient(vard)
    client.send(*(b"%d GET a - -" % number for number in range(100 * MAX_FRAMES_PER_BATCH)))
    assert len(client.responses()) == MAX_FRAMES_PER_BATCH
    assert not client.transport.reading, "without backpressure the buffer would grow without bound"
    await receive(client, 99 * MAX_FRAMES_PER_BATCH)
    assert client.transport.reading


async def test_connections_above_the_limit_are_rejected(vard: VardServer) -> None:
    clients = [FakeVardClient(vard, None) for _ in range(11)]
    assert [client.transport.aborted for client in clients] == [False] * 10 + [True]
    clients[0].disconnect()
    clients[10].disconnect()
    assert not FakeVardClient(vard, None).transport.aborted


async def test_a_tcp_connection_is_closed_after_the_clients_eof(
    vard: VardServer,
) -> None:
    loop = asyncio.get_running_loop()
    server = await loop.create_server(vard.make_session, "127.0.0.1", 0)
    reader, writer = await asyncio.open_connection(*server.sockets[0].getsockname())
    writer.write(framed(ALICE))
    writer.write(framed(b"1 PUT a x -"))
    assert await reader.readexactly(20) == framed(b"Response 1 a x -")
    writer.write_eof()
    assert await reader.read() == b""
    writer.close()
    server.close()
