"""Tests an HTTP/1 connection: pipelining, backpressure, timeouts and closing."""

import asyncio
import gc
from itertools import pairwise

import pytest

from tests.harness.clients.wire import FORM, request_bytes
from tests.harness.in_process.http_api import Client
from tests.harness.waiting import until
from vard_http._api.http.handler import ClientHandler
from vard_http._api.http.service import Service
from vard_http._listener import ConnectionLimiter, MemoryBudget
from vard_http._listener.connection import MAX_READ_AHEAD_BYTES, MAX_REQUESTS_PER_ITERATION
from vard_http._listener.handler import WRITE_SLICE_BYTES
from vard_http._listener.http1 import MAX_DISCARDED_BYTES, find_head_end
from vard_http._listener.memory import Reservation

KEY = "/v2/keys/k"
GET = request_bytes("GET", KEY)
LARGE = request_bytes("GET", KEY, {"X": "y" * 10_000})
VERSION = request_bytes("GET", "/version")


def put(value: bytes = b"1", key: str = KEY) -> bytes:
    return request_bytes("PUT", key, {"Content-Type": FORM}, b"value=" + value)


async def test_pipelined_requests_get_responses_in_order(client: Client) -> None:
    client.send(GET + put() + GET + request_bytes("HEAD", KEY) + put(b"2") + GET)
    responses = await client.responses("GET", "PUT", "GET", "HEAD", "PUT", "GET")
    assert [response.status for response in responses] == [404, 201, 200, 200, 200, 200]
    assert b'"value":"1"' in responses[2].body
    assert b'"value":"2"' in responses[5].body


@pytest.mark.parametrize("quorum", ["", "&quorum=true"])
async def test_a_large_listing_yields_to_other_clients_and_is_consistent(
    service: Service, handler: ClientHandler, monkeypatch: pytest.MonkeyPatch, quorum: str
) -> None:
    store = service.v2_api.store
    for number in range(5000):
        store.set(b"/1/d/%d" % number, b"v", now=1)
    expected = store.get(b"/1/d", recursive=True, now=1).to_json()
    monkeypatch.setattr(service.v2_api._listings._queue, "_slice_seconds", 0.0)
    reader = Client(handler)
    writer = Client(handler)
    reader.send(request_bytes("GET", f"/v2/keys/d?recursive=true{quorum}"))
    while not quorum and not reader.transport.written:
        if store.peek(b"/1/d/4999"):
            store.delete(b"/1/d/4999", now=1)
        writer.send(GET)
        (response,) = await writer.responses("GET")
        assert response.status == 404
        await asyncio.sleep(0)
    (listing,) = await reader.responses("GET")
    assert listing.body == expected


async def test_a_listing_is_freed_without_the_garbage_collector(
    service: Service, client: Client
) -> None:
    """Large listings would pile up, because the collector counts objects, not bytes."""
    service.v2_api.store.set(b"/1/d/k", b"v", now=1)
    gc.collect()
    gc.disable()
    try:
        for _ in range(20):
            client.send(request_bytes("GET", "/v2/keys/d?recursive=true"))
            await client.responses("GET")
        assert gc.collect() < 20
    finally:
        gc.enable()


async def test_a_long_response_is_written_in_slices(service: Service, client: Client) -> None:
    value = b"v" * (5 * WRITE_SLICE_BYTES)
    service.v2_api.store.set(b"/1/k", value, now=1)
    client.send(GET)
    sizes = [0, len(client.transport.written)]
    while sizes[-1] < len(value):
        await asyncio.sleep(0)
        sizes.append(len(client.transport.written))
    assert max(after - before for before, after in pairwise(sizes)) <= WRITE_SLICE_BYTES + 1000
    (response,) = await client.responses("GET")
    assert value in response.body


async def test_a_long_response_is_counted_before_it_is_written(
    service: Service, client: Client
) -> None:
    """Otherwise the next long response would be built before this one has delayed it."""
    value = b"v" * (5 * WRITE_SLICE_BYTES)
    service.v2_api.store.set(b"/1/k", value, now=1)
    memory = client.connection.limiter.memory
    client.send(GET)
    while len(client.transport.written) < len(value):
        assert len(client.transport.written) + memory.used_bytes > len(value)
        await asyncio.sleep(0)
    await client.responses("GET")
    await until(lambda: not memory.used_bytes)


@pytest.mark.parametrize("size", [WRITE_SLICE_BYTES // 2, 4 * WRITE_SLICE_BYTES])
async def test_a_response_that_does_not_fit_is_refused_only_to_a_read(
    service: Service, handler: ClientHandler, size: int
) -> None:
    memory = MemoryBudget(4 * WRITE_SLICE_BYTES)
    memory.reserve(Reservation(), memory.limit - 1000, None)
    client = Client(handler, ConnectionLimiter(memory=memory))
    service.v2_api.store.set(b"/1/k", b"v" * size, now=1)
    client.send(GET)
    assert not client.transport.aborted
    (refusal,) = await client.responses("GET")
    assert refusal.status == 429
    assert memory.used_bytes == memory.limit - 1000
    client.send(put())
    (response,) = await client.responses("PUT")
    assert response.status == 200
    assert b"v" * size in response.body
    assert not client.transport.aborted


async def test_a_long_response_is_written_as_fast_as_it_is_read(
    service: Service, handler: ClientHandler
) -> None:
    """Otherwise one that exceeds the budget would reach only a client that outruns the server."""
    memory = MemoryBudget(4 * WRITE_SLICE_BYTES)
    client = Client(handler, ConnectionLimiter(memory=memory))
    transport = client.transport
    value = b"v" * (3 * memory.limit)
    service.v2_api.store.set(b"/1/k", value, now=1)
    client.send(GET)
    while len(transport.written) < len(value):
        size = len(transport.written)
        client.connection.pause_writing()
        for _ in range(5):
            await asyncio.sleep(0)
        assert len(transport.written) == size
        client.connection.resume_writing()
        await until(lambda size=size: len(transport.written) > size)
    (response,) = await client.responses("GET")
    assert value in response.body
    await until(lambda: not memory.used_bytes)


async def test_a_long_response_that_has_just_fit_is_not_cut_off(
    service: Service, handler: ClientHandler
) -> None:
    memory = MemoryBudget(40 * WRITE_SLICE_BYTES)
    client = Client(handler, ConnectionLimiter(memory=memory))
    value = b"v" * (2 * WRITE_SLICE_BYTES)
    memory.reserve(Reservation(), memory.limit - len(value) - 1000, None)
    service.v2_api.store.set(b"/1/k", value, now=1)
    client.send(GET)
    await until(lambda: client.transport.aborted or len(client.transport.written) > len(value))
    assert not client.transport.aborted


@pytest.mark.parametrize("query", ["", "?quorum=true"])
async def test_a_read_of_a_large_value_waits_for_memory(
    service: Service, client: Client, query: str
) -> None:
    value = b"v" * (WRITE_SLICE_BYTES // 2)
    service.v2_api.store.set(b"/1/k", value, now=1)
    unread = Reservation()
    service.memory.reserve(unread, service.memory.limit // 3, None)
    client.send(request_bytes("GET", KEY + query))
    await service.replica.requests.read_barrier()
    assert not client.transport.written
    service.memory.release(unread)
    (response,) = await client.responses("GET")
    assert value in response.body


async def test_a_read_that_has_waited_is_freed_without_the_garbage_collector(
    service: Service, client: Client
) -> None:
    """In the aiohttp application, a request keeps its response."""
    service.v2_api.store.set(b"/1/k", b"v" * (WRITE_SLICE_BYTES // 2), now=1)
    gc.collect()
    gc.disable()
    try:
        for _ in range(20):
            client.send(request_bytes("GET", f"{KEY}?quorum=true"))
            await client.responses("GET")
        assert gc.collect() < 20
    finally:
        gc.enable()


async def test_a_waiting_read_is_dropped_when_its_client_leaves(
    service: Service, client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("vard_http._api.v2.waiting_reads.CHECK_INTERVAL_SECONDS", 0)
    service.v2_api.store.set(b"/1/k", b"v" * WRITE_SLICE_BYTES, now=1)
    service.memory.reserve(Reservation(), service.memory.limit // 3, None)
    client.send(request_bytes("GET", f"{KEY}?quorum=true"))
    await until(lambda: service.memory._waiting)
    client.connection.connection_lost(None)
    await until(lambda: not service.memory._waiting)


async def test_a_read_does_not_wait_for_the_requests_that_are_pipelined_behind_it(
    service: Service, handler: ClientHandler
) -> None:
    memory = service.memory
    memory.limit = 3 * MAX_READ_AHEAD_BYTES
    client = Client(handler, ConnectionLimiter(memory=memory))
    service.v2_api.store.set(b"/1/k", b"v" * (WRITE_SLICE_BYTES // 2), now=1)
    behind = put(b"w" * MAX_READ_AHEAD_BYTES, "/v2/keys/other?noValueOnSuccess=true")
    client.send(request_bytes("GET", f"{KEY}?quorum=true") + behind)
    assert not memory.congested
    responses = await client.responses("GET", "PUT")
    assert [response.status for response in responses] == [200, 201]


async def test_the_large_response_to_a_write_waits_only_while_memory_is_short(
    service: Service, handler: ClientHandler
) -> None:
    memory = service.memory
    store = service.v2_api.store
    value = b"v" * (WRITE_SLICE_BYTES // 2)
    for key in (b"/1/k", b"/1/a", b"/1/b"):
        store.set(key, value, now=1)
    reader, writer = Client(handler), Client(handler)
    unread = Reservation()
    memory.reserve(unread, memory.limit // 3, None)
    reader.send(request_bytes("GET", f"{KEY}?quorum=true"))
    writer.send(request_bytes("DELETE", "/v2/keys/a"))
    assert value in (await writer.responses("DELETE"))[0].body
    memory.reserve(unread, memory.limit - 1, None)
    writer.send(request_bytes("DELETE", "/v2/keys/b"))
    await until(lambda: not store.peek(b"/1/b"))
    await service.replica.requests.read_barrier()
    assert not writer.transport.written
    memory.reserve(unread, memory.limit // 3, None)
    assert value in (await writer.responses("DELETE"))[0].body
    assert not reader.transport.written


@pytest.mark.parametrize("is_spared", [True, False])
async def test_the_response_to_a_write_does_not_wait_for_the_backlog_of_another_address(
    service: Service, handler: ClientHandler, is_spared: bool
) -> None:
    """A spared client may go on writing large values, so its responses must not pile up."""
    memory = service.memory
    memory.shares.is_enabled = is_spared
    store = service.v2_api.store
    value = b"v" * (WRITE_SLICE_BYTES // 2)
    unread = Reservation()
    memory.reserve(unread, memory.limit * 3 // 4, None, address="192.0.2.1")
    clients = []
    for number, address in enumerate(["192.0.2.1"] * 3 + ["192.0.2.2"]):
        key = b"/1/%d" % number
        store.set(key, value, now=1)
        clients.append(client := Client(handler))
        client.connection.address = address
        client.send(request_bytes("DELETE", f"/v2/keys/{number}"))
        await until(lambda key=key: not store.peek(key))
        await service.replica.requests.read_barrier()
    if not is_spared:
        memory.release(unread)
    for _ in range(20):
        if clients[-1].transport.written:
            break
        await asyncio.sleep(0)
    assert value in clients[-1].transport.written
    assert not clients[-2].transport.written
    memory.release(unread)
    for client in clients:
        assert value in (await client.responses("DELETE"))[0].body


async def test_an_applied_write_cannot_time_out_while_its_response_waits(
    service: Service, client: Client
) -> None:
    store = service.v2_api.store
    store.set(b"/1/k", b"v" * WRITE_SLICE_BYTES, now=1)
    service.memory.reserve(Reservation(), service.memory.limit - 1, None)
    client.send(request_bytes("DELETE", KEY))
    ticket = client.connection.ticket
    assert ticket is not None
    ticket.time_out = client.connection._time_out  # As if it had long waited for its turn.
    await until(lambda: not store.peek(b"/1/k"))
    await service.replica.requests.read_barrier()
    assert not client.transport.written
    assert ticket.time_out is None


async def test_responses_do_not_depend_on_where_the_requests_are_split(
    handler: ClientHandler,
) -> None:
    chunked = {"Content-Type": FORM, "Transfer-Encoding": "chunked"}
    requests = (
        request_bytes("GET", "/v2/keys/none")
        + request_bytes("PUT", KEY + "?ttl=x", {"Content-Type": FORM}, b"value=1")
        + request_bytes("POST", "/v2/keys?dir=x", chunked, b"3\r\nval\r\n4\r\nue=1\r\n0\r\n\r\n")
        + b"\r\n"
        + request_bytes("GET", "/v2//keys", {}, b"unwanted")
        + request_bytes("HEAD", "/v2/keys")
    )
    whole = Client(handler)
    whole.send(requests)
    expected = whole.transport.take()
    assert expected.count(b"HTTP/1.1 ") == 5
    for split in range(1, len(requests)):
        client = Client(handler)
        client.send(requests[:split])
        client.send(requests[split:])
        assert client.transport.take() == expected


async def test_requests_may_arrive_byte_by_byte(client: Client) -> None:
    for byte in put() + GET:
        client.send(bytes([byte]))
    assert [response.status for response in await client.responses("PUT", "GET")] == [201, 200]


async def test_a_head_in_many_pieces_is_scanned_only_once(
    client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    scanned = 0

    def counting(buffer: bytearray, start: int, *, first: bool) -> int:
        nonlocal scanned
        scanned += len(buffer) - start
        return find_head_end(buffer, start, first=first)

    monkeypatch.setattr("vard_http._listener.connection.find_head_end", counting)
    head = request_bytes("GET", KEY, {"X": "y" * 1_000_000})
    for start in range(0, len(head), 1000):
        client.send(head[start : start + 1000])
    assert (await client.responses("GET"))[0].status == 404
    assert scanned == len(head)


async def test_reading_pauses_while_too_many_requests_are_pipelined(client: Client) -> None:
    count = MAX_READ_AHEAD_BYTES // len(LARGE) + 1
    client.send(put() + LARGE * count)
    assert not client.transport.reading
    responses = await client.responses("PUT", *["GET"] * count)
    assert {response.status for response in responses} == {200, 201}
    assert client.transport.reading


async def test_a_client_that_does_not_read_gets_backpressure(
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


async def test_a_partial_head_does_not_keep_reading_paused(client: Client) -> None:
    client.connection.pause_writing()
    head = request_bytes("GET", KEY, {"X": "y" * (MAX_READ_AHEAD_BYTES + 1)})
    client.send(head[:-1])
    client.connection.resume_writing()
    assert client.transport.reading
    client.send(head[-1:])
    await client.responses("GET")


async def test_a_long_pipeline_yields_to_other_connections(handler: ClientHandler) -> None:
    busy = Client(handler)
    other = Client(handler)
    busy.send(GET * (3 * MAX_REQUESTS_PER_ITERATION))
    assert busy.transport.written.count(b"HTTP/1.1 404") == MAX_REQUESTS_PER_ITERATION
    other.send(GET)
    await other.responses("GET")
    await busy.responses(*["GET"] * (3 * MAX_REQUESTS_PER_ITERATION))


async def test_pipelined_requests_to_other_endpoints_keep_their_order(client: Client) -> None:
    client.send(put() + VERSION + GET + request_bytes("GET", "/v2/members/ü") + GET)
    responses = await client.responses("PUT", "GET", "GET", "GET", "GET")
    assert [response.status for response in responses] == [201, 200, 200, 404, 200]
    assert responses[1].body.startswith(b'{"etcdserver"')


async def test_an_exception_closes_the_connection_without_a_response(
    client: Client, service: Service, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(*_: object) -> None:
        raise RuntimeError

    monkeypatch.setattr(service.v2_api, "handle_keys", fail)
    client.send(GET)
    assert client.transport.aborted
    assert client.transport.written == b""


# Half-close: the client has stopped sending.


async def test_a_half_closed_idle_connection_is_closed(client: Client) -> None:
    client.send(GET)
    assert client.connection.eof_received() is False


async def test_a_half_closed_connection_gets_its_pending_responses(client: Client) -> None:
    client.send(put() + GET)
    assert client.connection.eof_received() is True
    assert [response.status for response in await client.responses("PUT", "GET")] == [201, 200]
    assert client.transport.closed


async def test_a_truncated_body_gives_a_400(client: Client) -> None:
    client.send(put()[:-1])
    client.connection.eof_received()
    response = (await client.responses("PUT"))[0]
    assert response.status == 400
    assert b'"cause":"unexpected EOF"' in response.body


async def test_a_truncated_request_line_after_the_first_request_gives_a_400(client: Client) -> None:
    client.send(GET + b"GET")
    await client.responses("GET")
    client.connection.eof_received()
    assert client.transport.take().startswith(b"HTTP/1.1 400 Bad Request\r\n")


async def test_a_truncated_head_gives_a_400(client: Client) -> None:
    client.send(b"GET /v2/keys HTTP/1.1\r\nHo")
    client.connection.eof_received()
    assert client.transport.take().startswith(b"HTTP/1.1 400 Bad Request\r\n")
    assert client.transport.closed


# Parse errors, and bodies that the handler does not need.


@pytest.mark.parametrize(
    ("data", "expected"),
    [
        (b"garbage\r\n\r\n", b""),
        (GET.replace(b"Host", b"H st"), b"HTTP/1.1 400 Bad Request: invalid header name\r\n"),
        (request_bytes("GET", "/%zz"), b"HTTP/1.1 400 Bad Request\r\n"),
    ],
)
async def test_a_parse_error_closes_the_connection(
    client: Client, data: bytes, expected: bytes
) -> None:
    client.send(data + GET)
    written = client.transport.take()
    assert written.startswith(expected)
    assert b"404" not in written
    assert client.transport.ended
    client.send(GET)
    assert client.transport.take() == b""


async def test_the_connection_lingers_after_a_parse_error(
    client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("vard_http._listener.connection.LINGER_SECONDS", 0)
    client.send(request_bytes("GET", "/%zz"))
    assert not client.transport.closed
    await until(lambda: client.transport.closed)
    assert not client.transport.aborted


async def test_a_needed_body_gets_100_continue(client: Client) -> None:
    head = put()[:-7]
    body = put()[-7:]
    client.send(head.replace(b"\r\n\r\n", b"\r\nExpect: 100-continue\r\n\r\n"))
    assert client.transport.take() == b"HTTP/1.1 100 Continue\r\n\r\n"
    client.send(body + GET)
    assert [response.status for response in await client.responses("PUT", "GET")] == [201, 200]


async def test_an_unneeded_body_gets_no_100_continue(client: Client) -> None:
    client.send(request_bytes("GET", KEY, {"Expect": "100-continue", "Content-Length": "7"}))
    response = (await client.responses("GET"))[0]
    assert response.status == 404
    assert response.head.get("Connection") == "close"
    assert client.transport.ended


@pytest.mark.parametrize(
    ("size", "stays_open"), [(MAX_DISCARDED_BYTES - 1, True), (MAX_DISCARDED_BYTES, False)]
)
async def test_an_unneeded_body_is_discarded_only_up_to_a_limit(
    client: Client, size: int, stays_open: bool
) -> None:
    request = request_bytes("GET", KEY, {}, b"x" * size)
    client.send(request[: len(request) - size])
    client.send(request[len(request) - size :] if stays_open else b"")
    response = (await client.responses("GET"))[0]
    assert (response.head.get("Connection") is None) is stays_open
    assert client.transport.ended is not stays_open


async def test_a_lost_connection_is_unregistered_and_gets_no_response(
    client: Client, service: Service
) -> None:
    client.send(put())
    client.connection.connection_lost(None)
    await until(lambda: not list(client.limiter))
    assert not len(service.replica.proposals.pending)
    assert client.transport.written == b""


async def test_a_connection_beyond_the_limit_is_aborted(handler: ClientHandler) -> None:
    limiter = ConnectionLimiter(1)
    transports = [Client(handler, limiter).transport for _ in range(2)]
    assert [transport.aborted for transport in transports] == [False, True]


# Limits on the memory that clients hold, and for how long.

HALF_HEAD = GET[:-2] + b"X: " + b"y" * 1000
HALF_BODY = request_bytes("PUT", KEY, {"Content-Type": FORM, "Content-Length": "2000"}) + HALF_HEAD


@pytest.mark.parametrize("partial", [HALF_HEAD, HALF_BODY], ids=["head", "body"])
async def test_a_client_that_stops_in_the_middle_of_a_request_times_out(
    handler: ClientHandler, partial: bytes, monkeypatch: pytest.MonkeyPatch
) -> None:
    for seconds in (
        "connection.HEAD_TIMEOUT_SECONDS",
        "connection.BODY_TIMEOUT_SECONDS",
        "memory.CHECK_INTERVAL_SECONDS",
    ):
        monkeypatch.setattr(f"vard_http._listener.{seconds}", 0)
    idle, stuck = (Client(handler) for _ in range(2))
    idle.send(GET)
    stuck.send(partial)
    await until(lambda: stuck.transport.aborted)
    assert not idle.transport.aborted


async def test_each_request_gets_a_new_deadline(client: Client) -> None:
    usage = client.connection._limiter.memory._usage
    client.send(GET[:-1])
    first = usage[client.connection].deadline
    client.send(GET[-1:] + GET[:-1])
    second = usage[client.connection].deadline
    assert first is not None
    assert second is not None
    assert second > first


@pytest.mark.parametrize("partial", [HALF_HEAD, HALF_BODY], ids=["head", "body"])
async def test_partial_requests_of_all_clients_share_one_memory_budget(
    handler: ClientHandler, partial: bytes
) -> None:
    limiter = ConnectionLimiter(memory=MemoryBudget(limit=4500))
    clients = [Client(handler, limiter) for _ in range(10)]
    for client in clients:
        client.send(partial)
    kept = 4 if partial is HALF_HEAD else 2  # A parsed head takes more than its text.
    assert [client.transport.aborted for client in clients] == [True] * (10 - kept) + [False] * kept
    for client in clients:
        client.connection.connection_lost(None)
    assert limiter.memory.used_bytes == 0


async def test_a_complete_request_holds_no_memory(client: Client) -> None:
    for size in (1, 1000, 200_000):
        client.send(put(b"x" * size)[:-1])
        client.send(b"x")
        await client.responses("PUT")
    assert client.limiter.memory.used_bytes == 0
