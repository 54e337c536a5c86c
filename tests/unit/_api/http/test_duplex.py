"""The streams of the JSON gateway respond to each request while the body is still open."""

import asyncio
import contextlib
import itertools
import json
import socket
import struct

import h2.connection
import h2.events
import pytest

from tests.harness.clients.http1 import ResponseParser
from tests.harness.clients.wire import request_bytes
from tests.harness.waiting import until
from tests.unit._api.http.serving import AIOHTTP, EXTENDED, MOUNTED, serving
from vard_http._api.v3.rpc import json_requests
from vard_http._api.v3.rpc.json_requests import ValueScanner
from vard_http._listener import memory
from vard_http._listener.http1 import MAX_DISCARDED_BYTES
from vard_http._listener.render import LAST_CHUNK, chunk

RENEWAL = b'{"ID":7}'

CURL_HTTP2 = {
    "Connection": "Upgrade, HTTP2-Settings",
    "Upgrade": "h2c",
    "HTTP2-Settings": "AAMAAABkAAQCAAAAAAIAAAAA",
    "Expect": "100-continue",
}
"""`curl --http2 -T .` sends these without TLS. As in etcd, the request stays HTTP/1.1."""


class Stream:
    """A POST whose body the test sends part by part."""

    def __init__(self, reader, writer):
        self.reader = reader
        self.writer = writer
        self.status = None
        self.body = b""
        self.has_ended = False
        self._taken = 0

    async def line(self):
        """Returns the next line of the response as JSON, or None at the end."""
        while not (self.has_ended or b"\n" in self.body[self._taken :]):
            data = await self.reader.read(1 << 16)
            assert data, self.body
            self.receive(data)
        line, separator, _ = self.body[self._taken :].partition(b"\n")
        self._taken += len(line + separator)
        return json.loads(line) if line else None


class Chunked(Stream):
    headers = {}  # noqa: RUF012

    async def start(self, path):
        self._parser = ResponseParser("POST")
        headers = {**self.headers, "Transfer-Encoding": "chunked"}
        self.writer.write(request_bytes("POST", path, headers))
        if "Expect" in headers:
            assert b" 100 " in await self.reader.readuntil(b"\r\n\r\n")

    async def send(self, data):
        self.writer.write(chunk(data))

    def end(self):
        self.writer.write(LAST_CHUNK)

    def receive(self, data):
        self._parser.feed(data)
        self.status = self._parser.head and self._parser.head.status
        self.body = bytes(self._parser.body)
        self.has_ended = self._parser.finished


class OfferingH2c(Chunked):
    headers = CURL_HTTP2


class Http2(Stream):
    async def start(self, path):
        self._h2 = h2.connection.H2Connection()
        self._h2.initiate_connection()
        pseudo = {":method": "POST", ":scheme": "http", ":path": path, ":authority": "localhost"}
        self._h2.send_headers(1, list(pseudo.items()))

    async def send(self, data):
        while data and not self.has_ended:
            if size := min(self._h2.local_flow_control_window(1), self._h2.max_outbound_frame_size):
                self._h2.send_data(1, data[:size])
                self.writer.write(self._h2.data_to_send())
                data = data[size:]
            else:
                self.receive(await self.reader.read(1 << 16))

    def end(self):
        self._h2.end_stream(1)
        self.writer.write(self._h2.data_to_send())

    def receive(self, data):
        for event in self._h2.receive_data(data):
            match event:
                case h2.events.ResponseReceived():
                    self.status = int(dict(event.headers)[b":status"])
                case h2.events.DataReceived():
                    self.body += event.data
                case h2.events.StreamEnded():
                    self.has_ended = True


@pytest.fixture(
    params=[
        (AIOHTTP, Chunked),
        (AIOHTTP, OfferingH2c),
        (AIOHTTP, Http2),
        (EXTENDED, Chunked),
        (EXTENDED, Http2),
        (MOUNTED, Chunked),
    ],
    ids=lambda each: f"{each[0]}-{each[1].__name__}",
)
async def served(request, aiohttp_client):
    """Yields the API of a member with the lease 7, and a function that opens a stream."""
    kind, stream_type = request.param
    async with serving(kind, aiohttp_client, max_request_bytes=100_000) as api:
        await api.post_v3("lease/grant", {"ID": 7, "TTL": 1000})

        @contextlib.asynccontextmanager
        async def open_stream(path):
            stream = stream_type(*await asyncio.open_connection(api.origin.host, api.origin.port))
            try:
                await stream.start(f"{api.prefix}/v3/{path}")
                yield stream
            finally:
                stream.writer.transport.abort()

        yield api, open_stream


async def test_each_request_gets_its_response_before_the_body_ends(served):
    api, open_stream = served
    async with open_stream("lease/keepalive") as stream:
        # The last makes the body longer than any request, and than the window of HTTP/2.
        for parts in (
            [RENEWAL],
            [b'\n{"I', b'D":7}'],
            [b"{%b" % (b" " * 90_000) + RENEWAL[1:]] * 15,
        ):
            for part in parts:
                await stream.send(part)
                if part.endswith(b"}"):
                    assert (await stream.line())["result"]["TTL"] == "1000"
        stream.end()
        assert await stream.line() is None
    async with open_stream("watch") as stream:
        await stream.send(b'{"create_request":{"key":"YQ=="}}')
        assert (await stream.line())["result"]["created"]
        await api.post_v3("kv/put", {"key": "YQ=="})
        assert (await stream.line())["result"]["events"]
        await stream.send(b'{"cancel_request":{}}')
        assert (await stream.line())["result"]["canceled"]
    await until(lambda: api.member.memory._reserved_bytes == 0)


async def test_a_keepalive_stream_ends_when_its_client_leaves(served):
    api, open_stream = served
    before = asyncio.all_tasks()
    async with open_stream("lease/keepalive") as stream:
        await stream.send(RENEWAL)
        assert "result" in await stream.line()
        no_linger = struct.pack("ii", 1, 0)  # Closing then sends a reset.
        client = stream.writer.get_extra_info("socket")
        client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, no_linger)
    await until(lambda: not any("JsonStream" in repr(t) for t in asyncio.all_tasks() - before))
    await until(lambda: api.member.memory._reserved_bytes == 0)


@pytest.mark.parametrize("is_chunked", [False, True])
async def test_a_half_close_cuts_no_stream_that_ends_by_itself(is_chunked, aiohttp_client):
    async def lines_of(path, body):
        stream = Chunked(*await asyncio.open_connection(api.origin.host, api.origin.port))
        stream._parser = ResponseParser("POST")
        headers = {"Transfer-Encoding": "chunked"} if is_chunked else {}
        body = chunk(body) + LAST_CHUNK if is_chunked else body
        stream.writer.write(request_bytes("POST", path, headers, body))
        stream.writer.write_eof()
        lines = []
        while line := await stream.line():
            lines.append(line["result"])
        stream.writer.close()
        return lines

    async with serving(AIOHTTP, aiohttp_client) as api:
        await api.post_v3("lease/grant", {"ID": 7, "TTL": 1000})
        await api.post_v3("kv/put", {"key": "YQ==", "value": "AAAA" * 300_000})
        assert len(await lines_of("/v3/lease/keepalive", RENEWAL * 300)) == 300
        *_, last = await lines_of("/v3/maintenance/snapshot", b"{}")
        assert "remaining_bytes" not in last


async def test_invalid_requests_end_the_stream_as_in_a_whole_body(served):
    api, open_stream = served
    async with open_stream("lease/keepalive") as stream:
        await stream.send(b"nonsense\n")
        assert "invalid character" in (await stream.line())["message"]
        assert stream.status == 500  # As in etcd 3.5.
    async with open_stream("lease/keepalive") as stream:
        await stream.send(RENEWAL)
        assert "result" in await stream.line()
        await stream.send(b"nonsense\n" + RENEWAL)
        assert await stream.line() is None
    async with open_stream("lease/keepalive") as stream:
        await stream.send(b'{"ID":"'.ljust(api.member.v3.max_body + 1, b"7"))
        assert "too large" in str(await stream.line())


async def test_the_connection_outlasts_a_stream(aiohttp_client):
    """An invalid request ends the response before the body, whose rest is then discarded."""
    bodies = [RENEWAL, RENEWAL + b"nonsense\n", b"nonsense\n", RENEWAL]
    async with serving(AIOHTTP, aiohttp_client) as api:
        reader, writer = await asyncio.open_connection(api.origin.host, api.origin.port)
        with contextlib.closing(writer):
            for body, ends_at_once in itertools.product(bodies, (True, False)):
                stream = Chunked(reader, writer)
                await stream.start("/v3/lease/keepalive")
                await stream.send(body)
                if ends_at_once:
                    stream.end()
                head = await reader.readuntil(b"\r\n\r\n")
                assert b"connection: close" not in head.lower()
                stream.receive(head)
                assert ("result" in await stream.line()) == body.startswith(RENEWAL)
                if not ends_at_once:
                    await stream.send(b" ")
                    stream.end()
                assert await stream.line() is None
            await until(lambda: api.member.memory._reserved_bytes == 0)


@pytest.mark.parametrize(
    "rest", [b"no chunk size\r\n", chunk(b" " * 2 * MAX_DISCARDED_BYTES)], ids=["broken", "long"]
)
@pytest.mark.parametrize("first", [b"nonsense\n", RENEWAL + b"nonsense\n"])
async def test_the_connection_closes_if_the_rest_cannot_be_discarded(first, rest, aiohttp_client):
    async with serving(AIOHTTP, aiohttp_client) as api:
        stream = Chunked(*await asyncio.open_connection(api.origin.host, api.origin.port))
        with contextlib.closing(stream.writer):
            await stream.start("/v3/lease/keepalive")
            await stream.send(first)
            while await stream.line():
                pass
            stream.writer.write(rest + request_bytes("GET", "/version"))
            assert await stream.reader.read() == b""


async def test_a_client_may_be_silent_between_requests_but_not_within_one(
    aiohttp_client, monkeypatch
):
    monkeypatch.setattr(json_requests, "BODY_TIMEOUT_SECONDS", 0)
    monkeypatch.setattr(memory, "CHECK_INTERVAL_SECONDS", 0.01)
    async with serving(AIOHTTP, aiohttp_client) as api:
        address = (api.origin.host, api.origin.port)
        idle, stalled = [Chunked(*await asyncio.open_connection(*address)) for _ in range(2)]
        for stream, data in ((idle, RENEWAL + b"\n"), (stalled, RENEWAL + RENEWAL[:-1])):
            await stream.start("/v3/lease/keepalive")
            await stream.send(data)
        while "error" not in await stalled.line():
            pass
        await idle.send(RENEWAL)
        assert "result" in await idle.line()
        assert "result" in await idle.line()
        idle.writer.write(b"no chunk size\r\n")
        assert "invalid byte in chunk length" in str(await idle.line())
        assert await idle.reader.read() == b""
        for stream in (idle, stalled):
            stream.writer.transport.abort()


@pytest.mark.parametrize("value", [{}, {"a": '}"\\'}, {"a": [{"b": "\\"}, "]{"]}])
def test_a_value_ends_at_the_same_byte_wherever_it_is_split(value):
    text = json.dumps(value).encode()
    for split in range(len(text)):
        scanner = ValueScanner()
        assert scanner.scan(text[:split]) == 0
        assert scanner.scan(text[split:] + b'{"next":') == len(text) - split
