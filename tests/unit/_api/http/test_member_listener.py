"""Tests the limits and the listeners of a member that runs in this process."""

import asyncio
import base64
import contextlib

import pytest
from yarl import URL

from tests.harness.clients.http1 import ResponseParser
from tests.harness.clients.wire import FORM, request_bytes
from tests.harness.waiting import until
from tests.unit._api.http.serving import AIOHTTP, serving
from vard_http._listener import connection as net_connection
from vard_http._listener import memory
from vard_http._listener.http2 import PREFACE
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
    """Returns the protocol of the first bytes of a response, or None without any."""
    with contextlib.suppress(ConnectionError, asyncio.IncompleteReadError):
        start = await reader.readexactly(4)
        if start[3] == 4:  # The fourth byte of a frame is its type, and 4 is SETTINGS.
            return "http2"
        return "http1"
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
        (request_bytes("PUT", "/v2/keys/k", {}, b""), 1, "http1"),
        (request_bytes("PROPFIND", "/version"), 2, "http1"),
    ],
    ids=["preface", "broken preface", "PUT", "PROPFIND"],
)
async def test_the_choice_of_protocol_does_not_depend_on_packets(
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


async def test_ports_for_http_alone_take_it_from_the_client_ports(aiohttp_client):
    async with serving(
        AIOHTTP, aiohttp_client, listen_client_http_urls="http://127.0.0.1:0"
    ) as api:
        assert await protocol_for(api, VERSION) is None
        assert await protocol_for(api, PREFACE) == "http2"
        api.origin = URL(api.member.config.listen_client_http_urls[0])
        assert await protocol_for(api, VERSION) == "http1"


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


async def test_megabytes_of_chunk_extensions_are_rejected_but_tiny_chunks_are_not(aiohttp_client):
    def put(size, extension):
        body = b"".join(
            b"1%b\r\n%c\r\n" % (extension, byte) for byte in b"value=".ljust(size, b"v")
        )
        headers = {"Content-Type": FORM, "Transfer-Encoding": "chunked"}
        return request_bytes("PUT", "/v2/keys/k", headers, body + b"0\r\n\r\n")

    async with serving(AIOHTTP, aiohttp_client) as api:
        # The server may close the connection before the client has read its 400.
        assert await status_of(api, put(1000, b";" + b"e" * 4000)) in (400, None)
        assert await status_of(api, put(100_000, b"")) == 201


CHUNKED = {"Content-Type": FORM, "Transfer-Encoding": "chunked"}
EXPECTING = {"Content-Type": FORM, "Expect": "100-continue"}

REQUESTS = [
    (request_bytes("PUT", "/v2/keys/a?value=caf%C3%A9"), 201),
    (request_bytes("PUT", "/v2/keys/b?value=café".encode()), 201),
    (request_bytes("PUT", "/v2/keys/c", CHUNKED, b"7\r\nvalue=1\r\n0\r\n\r\n"), 201),
    (request_bytes("PUT", "/v2/keys/d", EXPECTING, b"value=1"), 201),
    (request_bytes("FOO", "/v2/keys/k"), 405),
    (request_bytes("PATCH", "/v2/keys/k"), 405),
    (request_bytes("GET", "/none"), 404),
    (request_bytes("GET", "/v2/keys//a"), 301),
    (request_bytes("GET", "/v2%2Fkeys/"), 200),
    (request_bytes("GET", "/v2/keys/a?wait=true&waitIndex=1"), 200),
    (b"GET /version HTTP/1.1\nHost: localhost\n\n", 200),
    (b"GET /version HTTP/1.1\r\nHost: localhost\r\nX: a\r\n b\r\n\r\n", 200),
    (request_bytes("GET", "/version", {f"X-{n}": "" for n in range(200)}), 200),
    (request_bytes("GET", "/version", {"X": "x" * 70_000}), 200),
    (request_bytes("POST", "/v3/kv/put", {}, b'{"key":"YQ=="}'), 200),
]
"""Lists requests with their statuses."""


async def read_response(reader, unread=b""):
    """Returns the next response, and the bytes behind it."""
    parser = ResponseParser("GET")
    parser.feed(unread)
    while not parser.finished:
        data = await reader.read(1 << 16)
        assert data, parser.describe()
        parser.feed(data)
    return parser.response(), parser.leftover


async def test_pipelined_requests_that_aiohttps_parser_would_reject_are_served(aiohttp_client):
    pipelined = b"".join(data for data, _ in REQUESTS)
    async with serving(AIOHTTP, aiohttp_client) as api, connection(api, pipelined) as reader:
        unread = b""
        for data, status in REQUESTS:
            response, unread = await read_response(reader, unread)
            assert response.status == status, data[:80]
        stored = await api.request("GET", "/v2/keys/b")
        assert (await stored.json())["node"]["value"] == "café"


async def test_a_client_that_half_closes_gets_the_whole_response(aiohttp_client):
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
    async with serving(AIOHTTP, aiohttp_client) as api:
        for data, status in [*REQUESTS, *((each, None) for each in large)]:
            reader, writer = await asyncio.open_connection(api.origin.host, api.origin.port)
            writer.write(data)
            writer.write_eof()
            response, _ = await read_response(reader)
            assert response.status in ([status] if status else [200, 201]), data[:80]
            assert b"waitIndex" not in data or b'"action":"set"' in response.body
            assert await reader.read() == b""
            writer.close()
        assert api.member.replica.store.watchers == 0


@pytest.mark.parametrize("key", ["k", "é"])
async def test_a_half_close_ends_each_pipelined_watch(key, aiohttp_client):
    async with serving(AIOHTTP, aiohttp_client) as api:
        reader, writer = await asyncio.open_connection(api.origin.host, api.origin.port)
        writer.write(3 * request_bytes("GET", f"/v2/keys/{key}?wait=true".encode()))
        writer.write_eof()
        assert (await reader.read()).count(b"200 OK") == 3
        assert api.member.replica.store.watchers == 0
        writer.close()


async def test_only_the_unsent_part_of_a_long_response_is_counted(aiohttp_client):
    """Clients that read at once would otherwise be disconnected for lack of memory."""
    value = "v" * 1_000_000
    async with serving(AIOHTTP, aiohttp_client) as api:
        await api.request("PUT", "/v2/keys/k?noValueOnSuccess=true", data={"value": value})
        api.member.memory.limit = len(value) * 9 // 10
        response = await api.request("GET", "/v2/keys/k")
        assert (await response.json())["node"]["value"] == value


async def test_grpc_can_have_a_listener_of_its_own():
    async with Server(shared_loop=True, listen_grpc_urls="http://127.0.0.1:0") as server:
        assert [f"http://{server.address}"] != server.endpoints
        reader, writer = await asyncio.open_connection(*server.address.split(":"))
        writer.write(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
        assert (await reader.readexactly(4))[3] == 4  # The fourth byte is the type SETTINGS.
        writer.transport.abort()


UPLOAD = request_bytes("PUT", "/v2/keys/k", {"Content-Type": FORM}, b"value=".ljust(10**6, b"v"))


async def test_a_body_that_is_rejected_is_not_kept(aiohttp_client):
    async with serving(AIOHTTP, aiohttp_client) as api:
        budget = api.member.memory
        budget.limit = len(UPLOAD) * 3 // 2
        budget.reserve(memory.Reservation(), len(UPLOAD), None, server_bytes=len(UPLOAD))
        # The budget would close the connection if it held the body.
        async with connection(api, UPLOAD + VERSION) as rejected:
            response, unread = await read_response(rejected)
            assert response.status == 429
            assert (await read_response(rejected, unread))[0].status == 200


async def test_bytes_that_were_only_announced_get_no_other_write_rejected(aiohttp_client):
    async with serving(AIOHTTP, aiohttp_client) as api:
        budget = api.member.memory
        budget.limit = len(UPLOAD) * 3 // 2
        async with connection(api, UPLOAD[:1000]):
            await until(lambda: budget.used_bytes)
            response = await api.request("PUT", "/v2/keys/other", data={"value": "v" * 10_000})
            assert response.status == 201
