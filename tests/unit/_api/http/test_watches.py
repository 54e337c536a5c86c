"""Tests how v2 watches are written to a connection, and how they end (v2 contract 10)."""

import asyncio

import orjson
import pytest
from structlog.testing import capture_logs

from tests.harness.clients.wire import request_bytes
from tests.harness.in_process.http_api import Client
from tests.harness.in_process.replicas import propose, put
from tests.harness.in_process.v2_snapshots import dump
from vard_http._api.http.handler import ClientHandler
from vard_http._api.http.service import Service
from vard_http._api.v2.watches import MAX_BACKLOG_EVENTS
from vard_http._listener import ConnectionLimiter, MemoryBudget
from vard_http._listener.http1 import MAX_DISCARDED_BYTES
from vard_http._statemachine.v2 import Event, Store
from vard_http._statemachine.v2.event_history import MAX_HISTORY_EVENTS

KEY = "/v2/keys/k"
LAST_CHUNK = b"0\r\n\r\n"


def watch(
    query: str = "", version: bytes = b"HTTP/1.1", fields: dict[str, str] | None = None
) -> bytes:
    return request_bytes("GET", f"{KEY}?wait=true{query}", fields).replace(b"HTTP/1.1", version, 1)


async def write(service: Service, value: bytes = b"v") -> None:
    await propose(service.replica, put(value))


def watchers(service: Service) -> int:
    return orjson.loads(service.v2_api.store.stats_json())["watchers"]


def values(data: bytes) -> list[bytes]:
    """Returns the values of the events in a chunked stream, which has one event per chunk."""
    event_values = []
    while data and data != LAST_CHUNK:
        size, _, rest = data.partition(b"\r\n")
        event = orjson.loads(rest[: int(size, 16)])
        event_values.append(event["node"]["value"].encode())
        data = rest[int(size, 16) + 2 :]
    return event_values


async def test_the_headers_are_sent_before_any_event(client: Client, service: Service) -> None:
    client.send(watch())
    head = client.transport.take()
    assert head.startswith(b"HTTP/1.1 200 OK\r\n")
    assert head.endswith(b"Transfer-Encoding: chunked\r\n\r\n")
    assert b"X-Etcd-Index: 3\r\n" in head
    assert watchers(service) == 1


@pytest.mark.parametrize("stream", ["", "&stream=true"])
async def test_a_watch_ends_without_an_event_if_a_snapshot_skips_its_events(
    client: Client, service: Service, stream: str
) -> None:
    client.send(watch(stream))
    client.transport.take()
    ahead = Store()
    for _ in range(MAX_HISTORY_EVENTS + 10):
        ahead.set(b"/1/k", b"v", now=1)
    service.v2_api.store.restore(dump(ahead))
    assert client.transport.take() == LAST_CHUNK
    assert watchers(service) == 0
    client.send(request_bytes("GET", KEY))
    assert client.transport.take().startswith(b"HTTP/1.1 200 OK\r\n")


async def test_a_one_shot_watch_ends_with_its_event_and_keeps_the_connection(
    client: Client, service: Service
) -> None:
    client.send(watch() + request_bytes("GET", KEY))
    await write(service, b"1")
    await write(service, b"2")
    event, get = await client.responses("GET", "GET")
    assert b'"value":"1"' in event.body
    assert get.status == 200
    assert watchers(service) == 0


@pytest.mark.parametrize(
    ("fields", "body"),
    [
        ({"Content-Length": str(2 * MAX_DISCARDED_BYTES)}, b"x" * MAX_DISCARDED_BYTES),
        ({"Content-Length": "9", "Expect": "100-continue"}, b""),
        ({"Transfer-Encoding": "chunked"}, b"zz\r\n"),
    ],
    ids=["too long", "no 100 Continue", "broken"],
)
async def test_bytes_after_an_unread_body_are_not_parsed_as_a_request(
    client: Client, service: Service, fields: dict[str, str], body: bytes
) -> None:
    client.send(request_bytes("GET", f"{KEY}?wait=true", fields) + body + request_bytes("GET", KEY))
    await write(service, b"1")
    (event,) = await client.responses("GET")
    assert event.head.get("Connection") == "close"
    assert client.transport.ended


async def test_a_stream_has_one_chunk_for_each_event(client: Client, service: Service) -> None:
    client.send(watch("&stream=true"))
    client.transport.take()
    for value in (b"1", b"2", b"3"):
        await write(service, value)
    assert values(client.transport.take()) == [b"1", b"2", b"3"]
    assert watchers(service) == 1


@pytest.mark.parametrize("query", ["", "&stream=true"])
async def test_a_past_event_is_sent_immediately_and_ends_the_response(
    client: Client, service: Service, query: str
) -> None:
    await write(service, b"1")
    client.send(watch(f"&waitIndex=4{query}"))
    _, _, body = client.transport.take().partition(b"\r\n\r\n")
    assert values(body) == [b"1"]
    assert body.endswith(LAST_CHUNK)


async def test_a_one_shot_watch_of_http_1_0_is_ended_by_closing(
    client: Client, service: Service
) -> None:
    client.send(watch(version=b"HTTP/1.0"))
    assert b"Transfer-Encoding" not in client.transport.take()
    await write(service, b"1")
    assert orjson.loads(client.transport.take())["node"]["value"] == "1"
    assert client.transport.closed


async def test_connection_close_takes_effect_after_the_event(
    client: Client, service: Service
) -> None:
    client.send(watch(fields={"Connection": "close"}))
    assert b"Connection: close\r\n" in client.transport.take()
    await write(service, b"1")
    assert client.transport.take().endswith(LAST_CHUNK)
    assert client.transport.closed


@pytest.mark.parametrize("query", ["", "&stream=true"])
async def test_a_half_close_ends_the_watch(client: Client, service: Service, query: str) -> None:
    client.send(watch(query))
    client.transport.take()
    assert client.connection.eof_received() is False
    assert client.transport.take() == LAST_CHUNK
    assert watchers(service) == 0


@pytest.mark.parametrize("query", ["", "&stream=true"])
async def test_a_lost_connection_ends_its_watch(
    client: Client, service: Service, query: str
) -> None:
    client.send(watch(query))
    client.transport.take()
    client.connection.connection_lost(None)
    assert watchers(service) == 0
    await write(service)
    assert client.transport.take() == b""


async def test_a_watch_of_a_cleared_index_is_rejected_and_not_counted(
    client: Client, service: Service
) -> None:
    store = service.v2_api.store
    for _ in range(1000):
        store.set(b"/1/other", b"", now=0)
    client.send(watch("&waitIndex=3") + request_bytes("GET", KEY))
    rejection, get = await client.responses("GET", "GET")
    assert (rejection.status, get.status) == (400, 404)
    assert b'"errorCode":401' in rejection.body
    assert b"[4/3]" in rejection.body
    assert watchers(service) == 0


async def test_the_stream_of_a_client_that_does_not_read_ends_without_a_gap(
    client: Client, service: Service
) -> None:
    client.send(watch("&stream=true"))
    client.transport.take()
    client.connection.pause_writing()
    store = service.v2_api.store
    for number in range(3 * MAX_BACKLOG_EVENTS):
        store.set(b"/1/k", b"%d" % number, now=0)
        await asyncio.sleep(0)
    client.connection.resume_writing()
    store.set(b"/1/k", b"late", now=0)
    await asyncio.sleep(0)
    sent = client.transport.take()
    assert values(sent) == [b"%d" % number for number in range(MAX_BACKLOG_EVENTS)]
    assert sent.endswith(b"\r\n0\r\n\r\n"), "the last chunk"
    assert watchers(service) == 0


async def test_a_slow_watcher_is_aborted_when_the_memory_budget_is_exceeded(
    service: Service, handler: ClientHandler
) -> None:
    limiter = ConnectionLimiter(memory=MemoryBudget(limit=5000))
    slow = [Client(handler, limiter) for _ in range(3)]
    fast = Client(handler, limiter)
    for watcher in (*slow, fast):
        watcher.send(watch("&stream=true"))
        watcher.transport.take()
    for watcher in slow:
        watcher.transport.unsent = 2000
        watcher.connection.pause_writing()
    await write(service, b"1")
    assert [watcher.transport.aborted for watcher in slow] == [True, False, False]
    assert values(fast.transport.take()) == [b"1"]


async def test_a_client_that_catches_up_in_time_misses_nothing(
    client: Client, service: Service
) -> None:
    client.send(watch("&stream=true"))
    client.transport.take()
    store = service.v2_api.store
    for number in range(3 * MAX_BACKLOG_EVENTS):
        if number % MAX_BACKLOG_EVENTS == 0:
            client.connection.resume_writing()
        elif number % MAX_BACKLOG_EVENTS == 1:
            client.connection.pause_writing()
        store.set(b"/1/k", b"%d" % number, now=0)
        await asyncio.sleep(0)
    assert values(client.transport.take()) == [
        b"%d" % number for number in range(3 * MAX_BACKLOG_EVENTS)
    ]


async def test_requests_pipelined_behind_a_stream_get_backpressure(
    client: Client, service: Service
) -> None:
    client.send(watch("&stream=true"))
    client.transport.take()
    for _ in range(40):
        client.send(request_bytes("GET", KEY, {"X": "y" * 10_000}))
    assert not client.transport.reading
    assert client.transport.take() == b""


async def test_a_failing_watcher_is_logged_and_does_not_fail_the_write(service: Service) -> None:
    def fail(_: Event) -> bool:
        raise OSError("gone")

    service.v2_api.store.watch(b"/1/k", deliver=fail)
    with capture_logs() as lines:
        await write(service)
    assert [(line["log_level"], line["event"]) for line in lines] == [("error", "a watcher failed")]
