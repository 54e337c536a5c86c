"""One connection: requests in a row, pressure, and ends."""

from __future__ import annotations

import asyncio
import gc
from itertools import pairwise

import pytest

from tests.harness.wire import FORM, request_bytes
from tests.unit.httpapi.support import Client
from tests.unit.replica.support import until
from vard_http.httpapi.handler import ClientHandler
from vard_http.net import ConnectionLimiter, MemoryBudget
from vard_http.net.connection import MAX_READ_AHEAD_BYTES, MAX_REQUESTS_PER_ITERATION
from vard_http.net.handler import WRITE_SLICE_BYTES
from vard_http.net.http1 import MAX_DISCARDED_BYTES, find_head_end
from vard_http.v2.api import execution
from vard_http.v2.api.service import Service

KEY = "/v2/keys/k"
GET = request_bytes("GET", KEY)
LARGE = request_bytes("GET", KEY, {"X": "y" * 10_000})
VERSION = request_bytes("GET", "/version")


def put(value: bytes = b"1", key: str = KEY) -> bytes:
    return request_bytes("PUT", key, {"Content-Type": FORM}, b"value=" + value)


async def test_requests_in_a_row_are_answered_in_their_order(client: Client) -> None:
    client.send(GET + put() + GET + request_bytes("HEAD", KEY) + put(b"2") + GET)
    answers = await client.responses("GET", "PUT", "GET", "HEAD", "PUT", "GET")
    assert [answer.status for answer in answers] == [404, 201, 200, 200, 200, 200]
    assert b'"value":"1"' in answers[2].body
    assert b'"value":"2"' in answers[5].body


@pytest.mark.parametrize("quorum", ["", "&quorum=true"])
async def test_a_long_listing_leaves_room_for_others_and_shows_one_moment(
    service: Service, site: ClientHandler, monkeypatch: pytest.MonkeyPatch, quorum: str
) -> None:
    store = service.store
    for number in range(5000):
        store.set(b"/1/d/%d" % number, b"v", now=1)
    expected = store.get(b"/1/d", recursive=True, now=1).to_json()
    monkeypatch.setattr(execution, "RENDER_SLICE_SECONDS", 0.0)
    reader, writer = Client(site), Client(site)
    reader.send(request_bytes("GET", f"/v2/keys/d?recursive=true{quorum}"))
    while not quorum and not reader.transport.written:
        store.delete(b"/1/d/4999", now=1) if store.peek(b"/1/d/4999") else None
        writer.send(GET)
        (answer,) = await writer.responses("GET")
        assert answer.status == 404
        await asyncio.sleep(0)
    (listing,) = await reader.responses("GET")
    assert listing.body == expected


async def test_a_listing_is_freed_without_the_collector(service: Service, client: Client) -> None:
    """It may be large, and many would wait for the collector, which counts objects, not bytes."""
    service.store.set(b"/1/d/k", b"v", now=1)
    gc.collect()
    gc.disable()
    try:
        for _ in range(20):
            client.send(request_bytes("GET", "/v2/keys/d?recursive=true"))
            await client.responses("GET")
        assert gc.collect() < 20
    finally:
        gc.enable()


async def test_others_have_their_turn_while_a_long_answer_is_written(
    service: Service, client: Client
) -> None:
    value = b"v" * (5 * WRITE_SLICE_BYTES)
    service.store.set(b"/1/k", value, now=1)
    client.send(GET)
    sizes = [0, len(client.transport.written)]
    while sizes[-1] < len(value):
        await asyncio.sleep(0)
        sizes.append(len(client.transport.written))
    assert max(after - before for before, after in pairwise(sizes)) <= WRITE_SLICE_BYTES + 1000
    (answer,) = await client.responses("GET")
    assert value in answer.body


async def test_where_requests_are_split_makes_no_difference(site: ClientHandler) -> None:
    chunked = {"Content-Type": FORM, "Transfer-Encoding": "chunked"}
    requests = (
        request_bytes("GET", "/v2/keys/none")
        + request_bytes("PUT", KEY + "?ttl=x", {"Content-Type": FORM}, b"value=1")
        + request_bytes("POST", "/v2/keys?dir=x", chunked, b"3\r\nval\r\n4\r\nue=1\r\n0\r\n\r\n")
        + b"\r\n"
        + request_bytes("GET", "/v2//keys", {}, b"unwanted")
        + request_bytes("HEAD", "/v2/keys")
    )
    whole = Client(site)
    whole.send(requests)
    expected = whole.transport.take()
    assert expected.count(b"HTTP/1.1 ") == 5
    for split in range(1, len(requests)):
        client = Client(site)
        client.send(requests[:split])
        client.send(requests[split:])
        assert client.transport.take() == expected


async def test_requests_may_arrive_byte_by_byte(client: Client) -> None:
    for byte in put() + GET:
        client.send(bytes([byte]))
    assert [answer.status for answer in await client.responses("PUT", "GET")] == [201, 200]


async def test_a_slow_head_is_looked_at_once(
    client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    looked_at = 0

    def counting(buffer: bytearray, start: int, *, first: bool) -> int:
        nonlocal looked_at
        looked_at += len(buffer) - start
        return find_head_end(buffer, start, first=first)

    monkeypatch.setattr("vard_http.net.connection.find_head_end", counting)
    head = request_bytes("GET", KEY, {"X": "y" * 1_000_000})
    for start in range(0, len(head), 1000):
        client.send(head[start : start + 1000])
    assert (await client.responses("GET"))[0].status == 404
    assert looked_at == len(head)


async def test_a_client_that_sends_ahead_is_held_up_until_it_is_its_turn(client: Client) -> None:
    count = MAX_READ_AHEAD_BYTES // len(LARGE) + 1
    client.send(put() + LARGE * count)
    assert not client.transport.reading
    answers = await client.responses("PUT", *["GET"] * count)
    assert {answer.status for answer in answers} == {200, 201}
    assert client.transport.reading


async def test_a_client_that_does_not_read_gets_no_answers_and_is_not_read(
    client: Client,
) -> None:
    client.connection.pause_writing()
    count = MAX_READ_AHEAD_BYTES // len(LARGE) + 1
    for _ in range(count):
        client.send(LARGE)
    assert client.transport.written == b""
    assert not client.transport.reading
    client.connection.resume_writing()
    assert client.transport.reading
    await client.responses(*["GET"] * count)


async def test_a_part_of_a_head_does_not_keep_reading_paused(client: Client) -> None:
    client.connection.pause_writing()
    head = request_bytes("GET", KEY, {"X": "y" * (MAX_READ_AHEAD_BYTES + 1)})
    client.send(head[:-1])
    client.connection.resume_writing()
    assert client.transport.reading
    client.send(head[-1:])
    await client.responses("GET")


async def test_a_long_row_of_requests_gives_others_their_turn(site: ClientHandler) -> None:
    busy, other = Client(site), Client(site)
    busy.send(GET * (3 * MAX_REQUESTS_PER_ITERATION))
    assert busy.transport.written.count(b"HTTP/1.1 404") == MAX_REQUESTS_PER_ITERATION
    other.send(GET)
    await other.responses("GET")
    await busy.responses(*["GET"] * (3 * MAX_REQUESTS_PER_ITERATION))


async def test_other_endpoints_are_answered_in_their_turn(client: Client) -> None:
    client.send(put() + VERSION + GET + request_bytes("GET", "/v2/members/ü") + GET)
    answers = await client.responses("PUT", "GET", "GET", "GET", "GET")
    assert [answer.status for answer in answers] == [201, 200, 200, 404, 200]
    assert answers[1].body.startswith(b'{"etcdserver"')


async def test_an_exception_closes_the_connection_without_an_answer(
    client: Client, service: Service, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(*_: object) -> None:
        raise RuntimeError

    monkeypatch.setattr(service, "handle_keys", fail)
    client.send(GET)
    assert client.transport.aborted
    assert client.transport.written == b""


# Half-close: the client has said all it will.


async def test_a_half_closed_idle_connection_is_closed(client: Client) -> None:
    client.send(GET)
    assert client.connection.eof_received() is False


async def test_a_half_closed_connection_gets_the_answers_it_waits_for(client: Client) -> None:
    client.send(put() + GET)
    assert client.connection.eof_received() is True
    assert [answer.status for answer in await client.responses("PUT", "GET")] == [201, 200]
    assert client.transport.closed


async def test_a_body_cut_short_is_told(client: Client) -> None:
    client.send(put()[:-1])
    client.connection.eof_received()
    answer = (await client.responses("PUT"))[0]
    assert answer.status == 400
    assert b'"cause":"unexpected EOF"' in answer.body


async def test_a_line_cut_short_is_a_bad_request_unless_it_is_the_first(client: Client) -> None:
    client.send(GET + b"GET")
    await client.responses("GET")
    client.connection.eof_received()
    assert client.transport.take().startswith(b"HTTP/1.1 400 Bad Request\r\n")


async def test_a_head_cut_short_is_a_bad_request(client: Client) -> None:
    client.send(b"GET /v2/keys HTTP/1.1\r\nHo")
    client.connection.eof_received()
    assert client.transport.take().startswith(b"HTTP/1.1 400 Bad Request\r\n")
    assert client.transport.closed


# Refusals and bodies that nobody wants.


@pytest.mark.parametrize(
    ("data", "expected"),
    [
        (b"garbage\r\n\r\n", b""),
        (GET.replace(b"Host", b"H st"), b"HTTP/1.1 400 Bad Request: invalid header name\r\n"),
        (request_bytes("GET", "/%zz"), b"HTTP/1.1 400 Bad Request\r\n"),
    ],
)
async def test_what_the_parser_refuses_ends_the_connection(
    client: Client, data: bytes, expected: bytes
) -> None:
    client.send(data + GET)
    written = client.transport.take()
    assert written.startswith(expected)
    assert b"404" not in written
    assert client.transport.ended
    client.send(GET)
    assert client.transport.take() == b""


async def test_a_client_may_read_before_a_refused_connection_is_closed(
    client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("vard_http.net.connection.LINGER_SECONDS", 0)
    client.send(request_bytes("GET", "/%zz"))
    assert not client.transport.closed
    await until(lambda: client.transport.closed)
    assert not client.transport.aborted


async def test_leave_to_send_a_wanted_body_is_given(client: Client) -> None:
    head, body = put()[:-7], put()[-7:]
    client.send(head.replace(b"\r\n\r\n", b"\r\nExpect: 100-continue\r\n\r\n"))
    assert client.transport.take() == b"HTTP/1.1 100 Continue\r\n\r\n"
    client.send(body + GET)
    assert [answer.status for answer in await client.responses("PUT", "GET")] == [201, 200]


async def test_leave_to_send_an_unwanted_body_is_not_given(client: Client) -> None:
    client.send(request_bytes("DELETE", KEY, {"Expect": "100-continue", "Content-Length": "7"}))
    answer = (await client.responses("DELETE"))[0]
    assert answer.status == 404
    assert answer.head.get("Connection") == "close"
    assert client.transport.ended


@pytest.mark.parametrize(
    ("size", "stays"), [(MAX_DISCARDED_BYTES - 1, True), (MAX_DISCARDED_BYTES, False)]
)
async def test_of_an_unwanted_body_only_so_much_is_read(
    client: Client, size: int, stays: bool
) -> None:
    request = request_bytes("GET", KEY, {}, b"x" * size)
    client.send(request[: len(request) - size])
    client.send(request[len(request) - size :] if stays else b"")
    answer = (await client.responses("GET"))[0]
    assert (answer.head.get("Connection") is None) is stays
    assert client.transport.ended is not stays


async def test_a_lost_connection_leaves_the_crowd_and_gets_no_answer(
    client: Client, service: Service
) -> None:
    client.send(put())
    client.connection.connection_lost(None)
    assert list(client.limiter) == []
    await until(lambda: not len(service.replica.proposals.pending))
    assert client.transport.written == b""


async def test_a_connection_beyond_the_limit_is_closed_at_once(site: ClientHandler) -> None:
    crowd = ConnectionLimiter(1)
    lines = [Client(site, crowd).transport for _ in range(2)]
    assert [line.aborted for line in lines] == [False, True]


# What clients may make us keep, and how long.

HALF_HEAD = GET[:-2] + b"X: " + b"y" * 1000
HALF_BODY = request_bytes("PUT", KEY, {"Content-Type": FORM, "Content-Length": "2000"}) + HALF_HEAD


@pytest.mark.parametrize("half", [HALF_HEAD, HALF_BODY], ids=["head", "body"])
async def test_who_stops_in_the_middle_of_a_request_is_left(
    site: ClientHandler, half: bytes, monkeypatch: pytest.MonkeyPatch
) -> None:
    for seconds in (
        "connection.HEAD_TIMEOUT_SECONDS",
        "connection.BODY_TIMEOUT_SECONDS",
        "memory.CHECK_INTERVAL_SECONDS",
    ):
        monkeypatch.setattr(f"vard_http.net.{seconds}", 0)
    idle, stuck = (Client(site) for _ in range(2))
    idle.send(GET)
    stuck.send(half)
    await until(lambda: stuck.transport.aborted)
    assert not idle.transport.aborted


async def test_who_goes_on_to_the_next_request_has_new_time_for_it(client: Client) -> None:
    held = client.connection._limiter.memory._usage
    client.send(GET[:-1])
    first = held[client.connection].deadline
    client.send(GET[-1:] + GET[:-1])
    second = held[client.connection].deadline
    assert first is not None
    assert second is not None
    assert second > first


@pytest.mark.parametrize("half", [HALF_HEAD, HALF_BODY], ids=["head", "body"])
async def test_unfinished_requests_of_all_clients_have_one_limit(
    site: ClientHandler, half: bytes
) -> None:
    crowd = ConnectionLimiter(memory=MemoryBudget(limit=4500))
    clients = [Client(site, crowd) for _ in range(10)]
    for client in clients:
        client.send(half)
    assert [client.transport.aborted for client in clients] == [True] * 6 + [False] * 4
    for client in clients:
        client.connection.connection_lost(None)
    assert crowd.memory.used_bytes == 0


async def test_a_whole_request_keeps_nothing(client: Client) -> None:
    for size in (1, 1000, 200_000):
        client.send(put(b"x" * size)[:-1])
        client.send(b"x")
        await client.responses("PUT")
    assert client.limiter.memory.used_bytes == 0
