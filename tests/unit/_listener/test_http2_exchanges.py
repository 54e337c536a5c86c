"""Tests HTTP requests over HTTP/2, with the h2 package as the client."""

import asyncio
from collections import defaultdict

import h2.config
import h2.connection
import h2.events
import pytest
from h2.settings import SettingCodes

from tests.harness.in_process.http_api import FakeTransport
from tests.harness.waiting import until
from vard_http._listener import (
    ConnectionLimiter,
    Cors,
    Http1Connection,
    MemoryBudget,
    RequestHandler,
)
from vard_http._listener.http2_connection import MAX_UNSENT_BYTES
from vard_http._listener.http2_frames import CANCEL, INTERNAL_ERROR, PROTOCOL_ERROR
from vard_http._listener.memory import Reservation
from vard_http._listener.responses import Response

BODY_LIMIT = 100_000


@pytest.fixture(autouse=True)
def without_bursts(monkeypatch):
    """The tests expect input to be processed at once, even if the process is paused meanwhile."""
    monkeypatch.setattr("vard_http._listener.http2_connection.BURST_SECONDS", float("inf"))


class Handler(RequestHandler):
    """Echoes the body of /echo, and leaves the response to other requests to the test."""

    def __init__(self):
        super().__init__(Cors(["*"]))
        self.requests = []

    def find_route(self, head, *, secure):
        return Response(404, (), close=True) if head.target == b"/missing" else head.target

    def body_limit(self, head, route):
        return BODY_LIMIT

    def is_write(self, head, route):
        return route == b"/write"

    def serve(self, head, route, body, writer):
        self.requests.append((head, body, writer))
        if route == b"/echo":
            writer.respond(Response(200, ((b"X-Echo", b"1"), (b"Connection", b"close")), body))


class Client:
    """Speaks HTTP/2 to a connection that starts as every other does, and records the responses."""

    def __init__(self, limiter=None):
        self.handler = Handler()
        self.limiter = limiter or ConnectionLimiter()
        self.transport = FakeTransport()
        self.transport.set_protocol = lambda protocol: setattr(self, "server", protocol)
        self.server = Http1Connection(self.handler, self.limiter)
        self.server.connection_made(self.transport)
        config = h2.config.H2Configuration(
            validate_outbound_headers=False, normalize_outbound_headers=False
        )
        self.h2 = h2.connection.H2Connection(config)
        self.h2.initiate_connection()
        self.h2.increment_flow_control_window(1 << 30)
        self.headers = defaultdict(dict)
        self.bodies = defaultdict(bytes)
        self.ended = {}
        """Maps finished streams to None, or to the error code of their reset."""
        self.unread = set()
        self.exchange()

    def exchange(self):
        """Passes the pending bytes in both directions."""
        self.server.data_received(self.h2.data_to_send())
        for event in self.h2.receive_data(self.transport.take()):
            match event:
                case h2.events.ResponseReceived() | h2.events.InformationalResponseReceived():
                    self.headers[event.stream_id] = dict(event.headers)
                case h2.events.DataReceived(stream_id=stream):
                    self.bodies[stream] += event.data
                    if stream not in self.unread:
                        self.h2.acknowledge_received_data(len(event.data), stream)
                case h2.events.StreamEnded():
                    self.ended[event.stream_id] = None
                case h2.events.StreamReset():
                    self.ended.setdefault(event.stream_id, event.error_code)

    def request(self, method, path, body=b"", headers=(), *, end=True):
        """Sends a request and returns its stream id."""
        stream = self.h2.get_next_available_stream_id()
        pseudo = {":method": method, ":scheme": "http", ":path": path, ":authority": "h:1"}
        self.h2.send_headers(stream, [*pseudo.items(), *headers], end_stream=end and not body)
        for start in range(0, len(body), 16_000):
            is_last = start + 16_000 >= len(body)
            self.h2.send_data(stream, body[start : start + 16_000], end_stream=end and is_last)
        self.exchange()
        return stream

    async def finished(self, stream):
        """Waits for the end of a response, and returns the error code if it was reset."""
        while stream not in self.ended:
            await asyncio.sleep(0)
            self.exchange()
        return self.ended[stream]

    @property
    def writer(self):
        """Returns the writer of the last request that reached the handler."""
        return self.handler.requests[-1][2]


@pytest.fixture
async def client():
    return Client()


@pytest.mark.parametrize("size", [0, 10, 70_000])
async def test_a_request_reaches_the_handler_as_it_would_over_http_1(client, size):
    stream = client.request("PUT", "/echo", b"x" * size, [("authorization", "Basic e30=")])
    assert await client.finished(stream) is None
    ((head, _, _),) = client.handler.requests
    assert (head.method, head.fields.get(b"host")) == (b"PUT", b"h:1")
    assert head.fields.authorization == b"Basic e30="
    assert client.bodies[stream] == b"x" * size
    headers = client.headers[stream]
    assert headers[b":status"] == b"200"
    assert headers[b"content-length"] == b"%d" % size
    assert headers.keys() >= {b"x-echo", b"date", b"access-control-allow-origin"}
    assert not client.server.calls
    assert client.server.held_bytes == client.server.incomplete_bytes == 0


async def test_a_response_that_would_close_an_http_1_connection_ends_only_its_stream(client):
    missing = client.request("GET", "/missing")
    invalid = client.request("GET", "/a b")
    valid = client.request("GET", "/echo")
    statuses = [client.headers[stream][b":status"] for stream in (missing, invalid, valid)]
    assert statuses == [b"404", b"400", b"200"]


@pytest.mark.parametrize(
    ("path", "headers"),
    [
        ("/echo", [("a", "b\r\nauthorization: forged")]),
        ("/echo", [("authorization: forged", "")]),
        ("/echo", [("a", "b"), (" folded", "c")]),
        ("/echo HTTP/1.1\nauthorization: forged\nx: ", []),
        ("/echo", [("content-length", "5")]),
    ],
)
async def test_a_malformed_request_never_reaches_the_handler(client, path, headers):
    assert await client.finished(client.request("PUT", path, b"x", headers)) == PROTOCOL_ERROR
    assert not client.handler.requests


async def test_a_body_far_beyond_the_limit_is_cut_and_not_waited_for(client):
    client.request("PUT", "/slow", bytes(500_000), end=False)
    await until(lambda: client.handler.requests)
    assert len(client.handler.requests[0][1]) == BODY_LIMIT + 1


async def test_the_response_waits_for_the_announced_end_of_a_long_body(client):
    stream = client.request(
        "PUT", "/echo", bytes(500_000), [("content-length", "500001")], end=False
    )
    await until(lambda: client.transport.reading)
    assert not client.handler.requests
    client.h2.send_data(stream, b"x", end_stream=True)
    assert await client.finished(stream) is None
    assert len(client.bodies[stream]) == BODY_LIMIT + 1


async def test_an_endless_body_that_is_not_needed_is_not_waited_for(client):
    assert client.headers[client.request("POST", "/missing", b"x", end=False)][b":status"] == b"404"


async def test_a_client_that_expects_it_gets_100_continue(client):
    stream = client.request("PUT", "/echo", headers=[("expect", "100-continue")], end=False)
    assert client.headers[stream] == {b":status": b"100"}
    client.h2.send_data(stream, b"late", end_stream=True)
    await client.finished(stream)
    assert client.bodies[stream] == b"late"


async def test_a_stalled_body_times_out(client, monkeypatch):
    monkeypatch.setattr("vard_http._listener.http2_stalls.BODY_TIMEOUT_SECONDS", 0)
    assert await client.finished(client.request("PUT", "/echo", b"x", end=False)) == CANCEL
    assert not client.handler.requests


async def test_incomplete_bodies_stay_within_the_memory_budget():
    memory = MemoryBudget(1 << 20)
    client = Client(ConnectionLimiter(memory=memory))
    streams = [client.request("PUT", "/echo", bytes(30_000), end=False) for _ in range(60)]
    await client.finished(streams[-1])
    assert client.headers[streams[-1]][b":status"] == b"429"
    assert not client.transport.closed
    client.server.connection_lost(None)
    assert memory.used_bytes == 0


async def test_a_head_request_gets_no_body(client):
    complete = client.request("HEAD", "/slow")
    client.writer.respond(Response(200, (), b"abc"))
    streamed = client.request("HEAD", "/slow")
    cancelled = asyncio.Event()
    client.writer.on_disconnect = cancelled.set
    client.writer.begin(Response(200, ()))
    client.writer.send(b"abc")
    await cancelled.wait()
    assert await client.finished(streamed) is None
    assert client.headers[complete][b"content-length"] == b"3"
    assert client.bodies[complete] == client.bodies[streamed] == b""


@pytest.mark.parametrize("how", ["reset", "disconnect"])
async def test_the_handler_is_notified_when_the_client_leaves(client, how):
    stream = client.request("GET", "/slow")
    cancelled = asyncio.Event()
    client.writer.on_disconnect = cancelled.set
    if how == "reset":
        client.h2.reset_stream(stream)
        client.exchange()
    else:
        client.server.connection_lost(None)
    await cancelled.wait()
    assert client.writer.disconnected


async def test_an_aborted_stream_is_reset_and_the_connection_stays(client):
    stream = client.request("GET", "/slow")
    client.writer.begin(Response(200, ()))
    client.writer.abort()
    assert await client.finished(stream) == INTERNAL_ERROR
    assert await client.finished(client.request("GET", "/echo")) is None


async def test_a_streamed_response_waits_for_the_client(client):
    stream = client.request("GET", "/slow")
    writer = client.writer
    writer.begin(Response(200, ()))
    writer.send(bytes(1 << 20))
    assert writer.write_paused
    drained = asyncio.ensure_future(writer.drained())
    await asyncio.sleep(0)
    assert not drained.done()
    drained.add_done_callback(lambda _: writer.end(b"!"))
    await client.finished(stream)
    assert client.bodies[stream] == bytes(1 << 20) + b"!"


async def test_a_long_response_that_is_not_read_does_not_block_other_streams(client):
    stalled = client.request("GET", "/slow")
    client.unread.add(stalled)
    client.writer.respond(Response(200, (), bytes(2 * MAX_UNSENT_BYTES)))
    for _ in range(100):
        assert await client.finished(client.request("GET", "/echo")) is None
        await asyncio.sleep(0)
    assert client.limiter.memory.used_bytes > 2 * MAX_UNSENT_BYTES
    client.h2.reset_stream(stalled)
    client.exchange()
    assert client.limiter.memory.used_bytes == 0


@pytest.mark.parametrize(
    ("method", "path", "status"),
    [("GET", "/slow", b"429"), ("HEAD", "/slow", b"200"), ("PUT", "/write", b"200")],
)
async def test_a_response_that_does_not_fit_is_refused_only_to_a_read(method, path, status):
    memory = MemoryBudget(8 << 20)
    client = Client(ConnectionLimiter(memory=memory))
    stream = client.request(method, path)
    memory.reserve(Reservation(), memory.limit - 1000, None)
    client.writer.respond(Response(200, (), bytes(1 << 20)))
    assert await client.finished(stream) is None
    assert client.headers[stream][b":status"] == status
    assert (client.bodies[stream] == bytes(1 << 20)) == (method == "PUT")


async def test_a_response_that_exceeds_the_budget_reaches_a_client_that_reads():
    client = Client(ConnectionLimiter(memory=MemoryBudget(1 << 20)))
    stream = client.request("GET", "/slow")
    client.writer.respond(Response(200, (), bytes(2 << 20)))
    assert await client.finished(stream) is None
    assert client.bodies[stream] == bytes(2 << 20)
    assert not client.transport.closed


async def test_a_client_may_disable_header_compression(client):
    client.h2.update_settings({SettingCodes.HEADER_TABLE_SIZE: 0})
    client.exchange()
    assert await client.finished(client.request("GET", "/echo")) is None


async def test_the_stream_limit_is_advertised():
    client = Client(ConnectionLimiter(max_streams=3))
    assert client.h2.remote_settings.max_concurrent_streams == 3
