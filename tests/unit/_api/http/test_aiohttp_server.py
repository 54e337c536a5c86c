"""Tests the limits and the listeners of --http-server=aiohttp, and which requests it gets."""

from __future__ import annotations

import ast
import asyncio
import base64
import contextlib
from pathlib import Path

import pytest
from aiohttp import web
from aiohttp.http import StreamWriter
from yarl import URL

from tests.harness.clients.http1 import ResponseParser
from tests.harness.clients.wire import FORM, request_bytes
from tests.harness.waiting import until
from tests.unit._api.http.serving import AIOHTTP, BUILTIN, serving
from vard_http._api.aiohttp_app import server as aiohttp_server
from vard_http._listener import connection as net_connection
from vard_http._listener import memory
from vard_http._listener.http2 import PREFACE
from vard_http._replica import StartError
from vard_http.embed import Server

VERSION = request_bytes("GET", "/version")


@contextlib.asynccontextmanager
async def connection(api, data):
    """Sends `data` on a new connection, and yields its reader."""
    reader, writer = await asyncio.open_connection(api.origin.host, api.origin.port)
    writer.write(data)
    try:
        yield reader
    finally:
        writer.transport.abort()


async def status_of(api, data):
    """Returns the status of the first response to `data`, or None if there is none."""
    async with connection(api, data) as reader:
        with contextlib.suppress(ConnectionError):
            if line := await reader.readline():
                return int(line.split()[1])
    return None


async def protocol_of(reader):
    """Returns the server that the first bytes of a response are from, or None without any."""
    with contextlib.suppress(ConnectionError, asyncio.IncompleteReadError):
        start = await reader.readexactly(4)
        if start[3] == 4:  # The fourth byte of a frame is its type, and 4 is SETTINGS.
            return "http2"
        return AIOHTTP if b"aiohttp" in await reader.readuntil(b"\r\n\r\n") else BUILTIN
    return None


async def protocol_for(api, data):
    async with connection(api, data) as reader:
        return await protocol_of(reader)


@pytest.mark.parametrize("first", [VERSION, PREFACE], ids=["http1", "http2"])
async def test_both_protocols_share_the_limit_on_connections(first, aiohttp_client):
    async with serving(AIOHTTP, aiohttp_client, max_connections=1) as api:
        async with connection(api, first) as reader:
            assert await protocol_of(reader) is not None
            assert await protocol_for(api, VERSION) is None
            assert await protocol_for(api, PREFACE) is None
        while await status_of(api, VERSION) != 200:  # noqa: ASYNC110
            await asyncio.sleep(0)


async def test_a_partial_preface_times_out(aiohttp_client, monkeypatch):
    monkeypatch.setattr(net_connection, "HEAD_TIMEOUT_SECONDS", 0.2)
    monkeypatch.setattr(memory, "CHECK_INTERVAL_SECONDS", 0.05)
    async with serving(AIOHTTP, aiohttp_client) as api:
        assert await protocol_for(api, PREFACE[:-1]) is None


@pytest.mark.parametrize(
    ("data", "common_bytes", "expected"),
    [
        (PREFACE, len(PREFACE) - 1, "http2"),
        (PREFACE[:-1] + b"x", len(PREFACE) - 1, None),
        (request_bytes("PUT", "/v2/keys/k", {}, b""), 1, AIOHTTP),
        (request_bytes("PROPFIND", "/version"), 2, BUILTIN),
    ],
    ids=["preface", "broken preface", "PUT", "PROPFIND"],
)
async def test_the_choice_of_server_does_not_depend_on_packets(
    data, common_bytes, expected, aiohttp_client
):
    """`data` begins with `common_bytes` of the preface, and is cut after each of them."""
    async with serving(AIOHTTP, aiohttp_client) as api:
        for cut in range(1, common_bytes + 1):
            await until(lambda: api.member.memory.used_bytes == 0)
            reader, writer = await asyncio.open_connection(api.origin.host, api.origin.port)
            writer.write(data[:cut])
            await until(lambda: api.member.memory.used_bytes > 0)
            writer.write(data[cut:])
            assert await protocol_of(reader) == expected
            writer.transport.abort()


async def test_ports_for_http_alone_are_served_by_aiohttp(aiohttp_client):
    async with serving(
        AIOHTTP, aiohttp_client, listen_client_http_urls="http://127.0.0.1:0"
    ) as api:
        assert await protocol_for(api, VERSION) is None
        assert await protocol_for(api, PREFACE) == "http2"
        api.origin = URL(api.member.config.listen_client_http_urls[0])
        assert await protocol_for(api, VERSION) == AIOHTTP


@pytest.mark.parametrize(
    "data",
    [
        b"GET /version HTTP/1.1\r\nX: " + b"x" * 5000,
        request_bytes("PUT", "/v2/keys/k", {"Content-Type": FORM}, b"x" * 9000)[:-1],
    ],
    ids=["head", "body"],
)
async def test_a_partial_request_is_counted_and_times_out(data, aiohttp_client, monkeypatch):
    monkeypatch.setattr(net_connection, "HEAD_TIMEOUT_SECONDS", 0.2)
    monkeypatch.setattr(net_connection, "BODY_TIMEOUT_SECONDS", 0.2)
    monkeypatch.setattr(memory, "CHECK_INTERVAL_SECONDS", 0.05)
    async with serving(AIOHTTP, aiohttp_client) as api:
        budget = api.member.memory
        sizes = []
        reserve = budget.reserve

        def record(owner, size, *arguments, **options):
            sizes.append(size)
            return reserve(owner, size, *arguments, **options)

        monkeypatch.setattr(budget, "reserve", record)
        assert await status_of(api, data) is None
        assert max(sizes) >= 5000
        await until(lambda: budget.used_bytes == 0)


async def test_a_response_that_is_not_read_is_counted(aiohttp_client):
    value = "x" * (8 << 20)
    async with serving(AIOHTTP, aiohttp_client) as api:
        await api.request("PUT", "/v2/keys/k?noValueOnSuccess=true", data={"value": value})
        async with connection(api, request_bytes("GET", "/v2/keys/k")):
            # The kernel buffers the rest.
            await until(lambda: api.member.memory.used_bytes > len(value) // 4)
        await until(lambda: api.member.memory.used_bytes == 0)


@pytest.mark.parametrize("kind", [BUILTIN, AIOHTTP])
async def test_megabytes_of_chunk_extensions_are_rejected_but_tiny_chunks_are_not(
    kind, aiohttp_client
):
    def put(size, extension):
        body = b"".join(
            b"1%b\r\n%c\r\n" % (extension, byte) for byte in b"value=".ljust(size, b"v")
        )
        headers = {"Content-Type": FORM, "Transfer-Encoding": "chunked"}
        return request_bytes("PUT", "/v2/keys/k", headers, body + b"0\r\n\r\n")

    async with serving(kind, aiohttp_client) as api:
        # The server may close the connection before the client has read its 400.
        assert await status_of(api, put(1000, b";" + b"e" * 4000)) in (400, None)
        assert await status_of(api, put(100_000, b"")) == 201


CHUNKED = {"Content-Type": FORM, "Transfer-Encoding": "chunked"}
EXPECTING = {"Content-Type": FORM, "Expect": "100-continue"}

REQUESTS = [
    (request_bytes("PUT", "/v2/keys/a?value=caf%C3%A9"), 201, AIOHTTP),
    (request_bytes("PUT", "/v2/keys/b?value=café".encode()), 201, BUILTIN),
    (request_bytes("PUT", "/v2/keys/c", CHUNKED, b"7\r\nvalue=1\r\n0\r\n\r\n"), 201, AIOHTTP),
    (request_bytes("PUT", "/v2/keys/d", EXPECTING, b"value=1"), 201, AIOHTTP),
    (request_bytes("FOO", "/v2/keys/k"), 405, BUILTIN),
    (request_bytes("PATCH", "/v2/keys/k"), 405, AIOHTTP),
    (request_bytes("GET", "/none"), 404, AIOHTTP),
    (request_bytes("GET", "/v2/keys//a"), 301, AIOHTTP),
    (request_bytes("GET", "/v2%2Fkeys/"), 200, BUILTIN),
    (request_bytes("GET", "/v2/keys/a?wait=true&waitIndex=1"), 200, AIOHTTP),
    (b"GET /version HTTP/1.1\nHost: localhost\n\n", 200, AIOHTTP),
    (b"GET /version HTTP/1.1\r\nHost: localhost\r\nX: a\r\n b\r\n\r\n", 200, AIOHTTP),
    (request_bytes("GET", "/version", {f"X-{n}": "" for n in range(200)}), 200, BUILTIN),
    (request_bytes("GET", "/version", {"X": "x" * 70_000}), 200, BUILTIN),
    (request_bytes("POST", "/v3/kv/put", {}, b'{"key":"YQ=="}'), 200, AIOHTTP),
]
"""Lists requests with their statuses, and the server that responds to them in aiohttp's mode."""


async def read_response(reader, unread=b""):
    """Returns the next response, and the bytes behind it."""
    parser = ResponseParser("GET")
    parser.feed(unread)
    while not parser.finished:
        data = await reader.read(1 << 16)
        assert data, parser.describe()
        parser.feed(data)
    return parser.response(), parser.leftover


def server_of(response):
    return AIOHTTP if "aiohttp" in (response.head.get("Server") or "") else BUILTIN


async def test_each_request_of_a_connection_goes_to_the_server_that_can_parse_it(aiohttp_client):
    pipelined = b"".join(data for data, _, _ in REQUESTS)
    async with serving(AIOHTTP, aiohttp_client) as api, connection(api, pipelined) as reader:
        unread = b""
        for data, status, server in REQUESTS:
            response, unread = await read_response(reader, unread)
            assert (response.status, server_of(response)) == (status, server), data[:80]
        stored = await api.request("GET", "/v2/keys/b")
        assert (await stored.json())["node"]["value"] == "café"


@pytest.mark.parametrize("kind", [BUILTIN, AIOHTTP])
async def test_a_client_that_half_closes_gets_the_whole_response(kind, aiohttp_client):
    value = b"v" * 1_000_000
    put = b'{"key":"Yg==","value":"%b"}' % base64.b64encode(value)
    large = [
        request_bytes("PUT", "/v2/keys/large", {"Content-Type": FORM}, b"value=" + value),
        request_bytes("GET", "/v2/keys/large?quorum=true"),
        request_bytes("POST", "/v3/kv/put", {}, put),
        request_bytes("POST", "/v3/kv/range", {}, b'{"key":"Yg=="}'),
        request_bytes("GET", "/vard/backup"),
        request_bytes("GET", "/v2/keys/never?wait=true"),
    ]
    async with serving(kind, aiohttp_client) as api:
        for data, status in [*(row[:2] for row in REQUESTS), *((each, None) for each in large)]:
            reader, writer = await asyncio.open_connection(api.origin.host, api.origin.port)
            writer.write(data)
            writer.write_eof()
            response, _ = await read_response(reader)
            assert response.status in ([status] if status else [200, 201]), data[:80]
            assert b"waitIndex" not in data or b'"action":"set"' in response.body
            assert await reader.read() == b""
            writer.close()
        assert api.member.replica.store.watchers == 0


@pytest.mark.parametrize("kind", [BUILTIN, AIOHTTP])
@pytest.mark.parametrize("key", ["k", "é"])
async def test_a_half_close_ends_each_pipelined_watch(kind, key, aiohttp_client):
    async with serving(kind, aiohttp_client) as api:
        reader, writer = await asyncio.open_connection(api.origin.host, api.origin.port)
        writer.write(3 * request_bytes("GET", f"/v2/keys/{key}?wait=true".encode()))
        writer.write_eof()
        assert (await reader.read()).count(b"200 OK") == 3
        assert api.member.replica.store.watchers == 0
        writer.close()


@pytest.mark.parametrize("kind", [BUILTIN, AIOHTTP])
async def test_only_the_unsent_part_of_a_long_response_is_counted(kind, aiohttp_client):
    """Clients that read at once would otherwise be disconnected for lack of memory."""
    value = "v" * 1_000_000
    async with serving(kind, aiohttp_client) as api:
        await api.request("PUT", "/v2/keys/k?noValueOnSuccess=true", data={"value": value})
        api.member.memory.limit = len(value) * 9 // 10
        response = await api.request("GET", "/v2/keys/k")
        assert (await response.json())["node"]["value"] == value


async def test_a_connection_outlasts_what_aiohttp_keeps_for_it(aiohttp_client, monkeypatch):
    async with serving(AIOHTTP, aiohttp_client) as api:
        # The start's own probe of aiohttp must not be cut short by this.
        monkeypatch.setattr(aiohttp_server, "IDLE_SECONDS", 0.01)
        reader, writer = await asyncio.open_connection(api.origin.host, api.origin.port)
        for _ in range(2):
            writer.write(VERSION)
            response, _ = await read_response(reader)
            assert server_of(response) == AIOHTTP
            await until(lambda: not aiohttp_tasks())
        writer.close()


def aiohttp_tasks():
    return [task for task in asyncio.all_tasks() if "RequestHandler" in repr(task.get_coro())]


@pytest.mark.parametrize(
    "data",
    [
        request_bytes("GET", "/v2/keys/k?wait=true"),
        request_bytes("POST", "/v3/watch", {}, b'{"create_request":{"key":"YQ=="}}'),
    ],
    ids=["v2", "v3"],
)
async def test_a_waiting_watch_holds_nothing_in_aiohttp(data, aiohttp_client):
    async with serving(AIOHTTP, aiohttp_client) as api, connection(api, data) as reader:
        assert await protocol_of(reader) == AIOHTTP
        await until(lambda: not aiohttp_tasks())
        await api.request("PUT", "/v2/keys/k?value=YQ==")
        await api.post_v3("kv/put", {"key": "YQ=="})
        await reader.readuntil(b'"YQ=="')


def test_no_private_attribute_of_aiohttp_is_used():
    """aiohttp may change those in any release. A subclass could use them without a warning."""
    theirs = {
        name
        for kind in (web.RequestHandler, web.Request, web.Response, web.Server, StreamWriter)
        for name in (*dir(kind), *getattr(kind, "ATTRS", ()))
        if name.startswith("_") and not name.startswith("__")
    }
    used = {
        name
        for path in Path(aiohttp_server.__file__).parent.glob("*.py")
        if "from aiohttp" in path.read_text()
        for definition in ast.parse(path.read_text()).body
        for name in foreign_attributes(definition)
    }
    assert "_messages" in theirs
    assert "raw_headers" in used
    assert used & theirs == set()


def foreign_attributes(definition):
    """Yields the attributes that a definition uses, except those of a class of our own."""
    is_ours = "web." not in "".join(map(ast.unparse, getattr(definition, "bases", ())))
    for node in ast.walk(definition):
        if isinstance(node, ast.Attribute) and not (is_ours and ast.unparse(node.value) == "self"):
            yield node.attr


@pytest.mark.parametrize("http_server", [BUILTIN, AIOHTTP])
async def test_grpc_can_have_a_listener_of_its_own(http_server):
    settings = {"http_server": http_server, "listen_grpc_urls": "http://127.0.0.1:0"}
    async with Server(shared_loop=True, **settings) as server:
        assert [f"http://{server.address}"] != server.endpoints
        reader, writer = await asyncio.open_connection(*server.address.split(":"))
        writer.write(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
        assert (await reader.readexactly(4))[3] == 4  # The fourth byte is the type SETTINGS.
        writer.transport.abort()


@pytest.mark.parametrize("change", ["never called", "other arguments"])
async def test_a_member_does_not_start_on_an_aiohttp_that_changes_log_access(change, monkeypatch):
    async def finish_response(self, request, response, start_time):
        await response.write_eof()
        if change == "other arguments":
            self.log_access(response)
        return response, False

    monkeypatch.setattr(web.RequestHandler, "finish_response", finish_response)
    with pytest.raises(StartError, match=r"aiohttp 3\..*--http-server=builtin"):
        await aiohttp_server.serve_with_aiohttp(None, [], None, None)
