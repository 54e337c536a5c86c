"""One connection: who it is, what it asks, and when it ends."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator

import pytest
import pytest_asyncio
from structlog.testing import capture_logs

from tests.unit.httpapi.support import running_replica
from tests.unit.replica.support import until
from tests.unit.vard.support import ALICE, BOB, FakeVardClient, framed
from vard_http.net import ConnectionLimiter
from vard_http.replica import ServerReplica
from vard_http.vard import VardServer
from vard_http.vard.codec import MAX_FRAME_BYTES
from vard_http.vard.session import MAX_FRAMES_PER_BATCH, MAX_PENDING_REQUESTS


@pytest_asyncio.fixture
async def node() -> AsyncIterator[ServerReplica]:
    async with running_replica() as node:
        yield node


@pytest_asyncio.fixture
async def clients(
    node: ServerReplica, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[VardServer]:
    monkeypatch.setattr("vard_http.net.memory.CHECK_INTERVAL_SECONDS", 0.02)
    clients = VardServer(node, ConnectionLimiter(10), timeout=0.2)
    yield clients
    clients.limiter.close()


async def answers(caller: FakeVardClient, count: int = 1) -> list[bytes]:
    heard: list[bytes] = []

    def enough() -> bool:
        heard.extend(caller.responses())
        return len(heard) >= count or caller.transport.closed

    await until(enough)
    return heard


async def test_requests_are_answered_in_order(clients: VardServer) -> None:
    caller = FakeVardClient(clients)
    caller.send(
        b"0 GET a - -",
        b"1 PUT a x -",
        b"2 CAS a x y",
        b"3 CAD a x -",
        b"4 DEL a - -",
        b"9 GET a - -",
    )
    assert await answers(caller, 6) == [
        b"Response 0 a - -",
        b"Response 1 a x -",
        b"Response 2 a y x",
        b"Response 3 a y y",
        b"Response 4 a - y",
        b"Response 9 a - -",
    ]


async def test_bytes_may_come_one_by_one(clients: VardServer) -> None:
    caller = FakeVardClient(clients, None)
    for byte in framed(ALICE, b"5 PUT a x -"):
        caller.session.data_received(bytes([byte]))
    assert await answers(caller) == [b"Response 5 a x -"]


async def test_a_retry_gets_the_same_answer_and_an_older_request_none(
    node: ServerReplica, clients: VardServer
) -> None:
    first = FakeVardClient(clients)
    first.send(b"1 PUT a x -", b"2 CAS a x y")
    assert (await answers(first, 2))[1] == b"Response 2 a y x"
    again = FakeVardClient(clients)
    index = node.store.index
    again.send(b"2 CAS a x y", b"1 PUT a x -", b"3 GET a - -")
    assert await answers(again, 2) == [b"Response 2 a y x", b"Response 3 a y y"]
    assert node.store.index == index


async def test_the_newer_connection_of_a_client_ends_the_older(clients: VardServer) -> None:
    old, other, new = FakeVardClient(clients), FakeVardClient(clients, BOB), FakeVardClient(clients)
    assert (old.transport.aborted, other.transport.aborted, new.transport.aborted) == (
        True,
        False,
        False,
    )
    old.disconnect()
    newest = FakeVardClient(clients)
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
async def test_what_is_not_understood_ends_the_connection_and_fills_no_log(
    clients: VardServer, data: bytes
) -> None:
    caller = FakeVardClient(clients, None)
    with capture_logs() as logs:
        caller.session.data_received(data)
    assert caller.transport.aborted
    assert [entry["log_level"] for entry in logs] == ["debug"]
    caller.disconnect()
    other = FakeVardClient(clients)
    other.send(b"1 GET a - -")
    assert await answers(other) == [b"Response 1 a - -"]


async def test_the_answers_of_a_broken_connection_go_nowhere(clients: VardServer) -> None:
    caller = FakeVardClient(clients)
    caller.send(b"1 PUT a x -")
    caller.disconnect()
    again = FakeVardClient(clients)
    again.send(b"1 PUT a x -")
    assert await answers(again) == [b"Response 1 a x -"]
    assert not caller.transport.written


@pytest.mark.parametrize(
    "data", [b"", framed(ALICE)[:-1], framed(ALICE, b"1 GET a - -")[:-1], framed(ALICE) + b"\x05"]
)
async def test_a_client_that_stops_in_the_middle_is_left_behind(
    clients: VardServer, data: bytes
) -> None:
    caller = FakeVardClient(clients, None)
    caller.session.data_received(data)
    assert not caller.transport.aborted
    await until(lambda: caller.transport.aborted)


async def test_a_client_that_waits_between_requests_is_left_alone(clients: VardServer) -> None:
    caller, silent = FakeVardClient(clients), FakeVardClient(clients, None)
    caller.send(b"1 GET a - -")
    await answers(caller)
    await until(lambda: silent.transport.aborted)
    assert not caller.transport.aborted


async def test_a_client_whose_requests_come_in_other_pieces_is_left_alone(
    clients: VardServer,
) -> None:
    caller = FakeVardClient(clients)
    silent = FakeVardClient(clients, None)
    request = framed(b"1 GET a - -")
    caller.session.data_received(request[:3])
    while not silent.transport.aborted:
        caller.session.data_received(request[3:] + request[:3])
        await asyncio.sleep(0.005)
    assert not caller.transport.aborted


async def test_a_client_that_does_not_read_is_left_behind(clients: VardServer) -> None:
    caller = FakeVardClient(clients)
    caller.send(b"1 GET a - -")
    await answers(caller)
    caller.session.pause_writing()
    caller.send(b"2 GET a - -")
    await until(lambda: caller.transport.aborted)
    assert caller.responses() == []


async def test_nothing_is_taken_in_from_a_client_that_does_not_read(clients: VardServer) -> None:
    caller = FakeVardClient(clients)
    caller.session.pause_writing()
    requests = [b"%d PUT k %b -" % (number, b"x" * 1000) for number in range(100)]
    caller.send(*requests)
    assert not caller.transport.reading
    assert caller.responses() == []
    caller.session.resume_writing()
    assert len(await answers(caller, 100)) == 100
    assert caller.transport.reading


async def test_so_many_requests_of_a_connection_are_on_their_way_and_no_more(
    node: ServerReplica, clients: VardServer
) -> None:
    caller = FakeVardClient(clients)
    caller.send(*(b"%d GET a - -" % number for number in range(3 * MAX_PENDING_REQUESTS)))
    assert len(node.proposals.pending) == MAX_PENDING_REQUESTS
    assert len(await answers(caller, 3 * MAX_PENDING_REQUESTS)) == 3 * MAX_PENDING_REQUESTS


async def test_a_flood_lets_others_have_their_turn(
    node: ServerReplica, clients: VardServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(type(node), "is_leader", False)
    caller = FakeVardClient(clients)
    caller.send(*(b"%d GET a - -" % number for number in range(100 * MAX_FRAMES_PER_BATCH)))
    assert len(caller.responses()) == MAX_FRAMES_PER_BATCH
    assert not caller.transport.reading, (
        "what comes faster than it is answered would fill the memory"
    )
    await answers(caller, 99 * MAX_FRAMES_PER_BATCH)
    assert caller.transport.reading


async def test_there_is_room_for_so_many_connections(clients: VardServer) -> None:
    callers = [FakeVardClient(clients, None) for _ in range(11)]
    assert [caller.transport.aborted for caller in callers] == [False] * 10 + [True]
    callers[0].disconnect()
    callers[10].disconnect()
    assert not FakeVardClient(clients, None).transport.aborted


async def test_a_real_connection_ends_when_the_client_has_no_more_to_say(
    clients: VardServer,
) -> None:
    loop = asyncio.get_running_loop()
    server = await loop.create_server(clients.make_session, "127.0.0.1", 0)
    reader, writer = await asyncio.open_connection(*server.sockets[0].getsockname())
    writer.write(framed(ALICE))
    writer.write(framed(b"1 PUT a x -"))
    assert await reader.readexactly(20) == framed(b"Response 1 a x -")
    writer.write_eof()
    assert await reader.read() == b""
    writer.close()
    server.close()
