"""Tests the mounted application behind middlewares that consume bodies or replace responses."""

import asyncio
import contextlib
import gzip
import zlib
from base64 import b64encode

import aiohttp
import orjson
import pytest
from aiohttp import web

from tests.unit._api.http.serving import PREFIX, Api, mounted
from vard_http.embed import Server

KEY = "/v2/keys/k"
FORM = {"Content-Type": "application/x-www-form-urlencoded"}
CREATE_WATCH = b'{"create_request":{"key":"aw=="}}'


@contextlib.asynccontextmanager
async def behind(*middlewares):
    async with (
        Server(shared_loop=True, enable_v2=True) as server,
        mounted(server.member, *middlewares) as origin,
        aiohttp.ClientSession() as session,
    ):
        yield Api(server.member, session, origin, PREFIX)


def reading(read):
    @web.middleware
    async def middleware(request, handler):
        await read(request)
        return await handler(request)

    return middleware


async def in_chunks(*parts):
    for part in parts:
        yield part


async def read_a_byte_and_then_the_rest(request):
    await request.content.read(1)
    await request.read()


async def read_until_too_large(request):
    with contextlib.suppress(web.HTTPRequestEntityTooLarge):
        await request.clone(client_max_size=1).read()


KEEPING = {
    "read": web.Request.read,
    "text": web.Request.text,
    "post": web.Request.post,
    "nothing": lambda request: asyncio.sleep(0),
}
CONSUMING = {
    "a byte": lambda request: request.content.read(1),
    "all": lambda request: request.content.read(),
    "release": web.Request.release,
    "a clone": lambda request: request.clone().read(),
    "a byte, then the rest": read_a_byte_and_then_the_rest,
    "until too large": read_until_too_large,
}


@pytest.mark.parametrize("how", KEEPING)
async def test_a_body_that_aiohttp_has_kept_is_used(how):
    async with behind(reading(KEEPING[how])) as api:
        value = "v" * 500_000
        created = await api.request("PUT", KEY, data={"value": value})
        assert (await created.json())["node"]["value"] == value
        chunks = in_chunks(b"value=blue", b"&prevExist=false")
        assert (await api.request("PUT", KEY, data=chunks, headers=FORM)).status == 412
        assert (await api.post_v3("lease/grant", {"TTL": 600}))["TTL"] == "600"
        async with await api.request("POST", "/v3/watch", data=in_chunks(CREATE_WATCH)) as watch:
            assert orjson.loads(await watch.content.readline())["result"]["created"]


@pytest.mark.parametrize("how", CONSUMING)
async def test_a_body_of_which_a_part_is_gone_is_rejected(how):
    async with behind(reading(CONSUMING[how])) as api:
        for method, target, body in (
            ("PUT", KEY, b"&value=blue"),
            ("POST", "/v3/lease/grant", b' {"TTL":600}'),
            ("POST", "/v3/watch", b" " + CREATE_WATCH),
        ):
            for data in (body, in_chunks(body)):
                response = await api.request(method, target, data=data, headers=FORM)
                assert response.status == 500
                assert "middleware" in (await response.json())["message"]
        assert (await api.request("GET", KEY)).status == 404


@pytest.mark.parametrize(("encoding", "compress"), [("gzip", gzip), ("deflate", zlib)])
async def test_a_body_that_the_server_has_decompressed_is_rejected(encoding, compress):
    whole = compress.compress(b"value=" + b"".join(b"%d" % number for number in range(2000)))
    # aiohttp itself rejects half of a deflate body.
    bodies = [whole, whole[: len(whole) // 2]] if encoding == "gzip" else [whole]
    headers = FORM | {"Content-Encoding": encoding}
    async with behind() as api:
        for body in bodies:
            for method, target in (("PUT", KEY), ("POST", "/v3/watch")):
                response = await api.request(method, target, data=in_chunks(body), headers=headers)
                assert response.status == 415
                assert "Content-Encoding" in (await response.json())["message"]
        assert (await api.request("GET", KEY, headers=headers)).status == 404


@contextlib.asynccontextmanager
async def sent(api, method, target, headers="", body=b""):
    """Sends a request on a connection of its own, and yields the reader of the raw response."""
    reader, writer = await asyncio.open_connection(api.origin.host, api.origin.port)
    head = f"{method} {PREFIX}{target} HTTP/1.1\r\nHost: localhost\r\n{headers}"
    length = f"Content-Length: {len(body)}\r\n" if body else ""
    writer.write(f"{head}{length}\r\n".encode() + body)
    with contextlib.closing(writer):
        yield reader


WEBSOCKET = (
    "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n"
    f"Sec-WebSocket-Key: {b64encode(bytes(16)).decode()}\r\n"
)
CLOSE = "Connection: close\r\n"


@pytest.mark.parametrize(
    "stream",
    [
        ("GET", f"{KEY}?wait=true", CLOSE),
        ("GET", f"{KEY}?wait=true&stream=true", CLOSE),
        ("POST", "/v3/watch", CLOSE, CREATE_WATCH),
        ("GET", "/v3/watch", WEBSOCKET),
    ],
    ids=["long poll", "v2 stream", "v3 watch", "websocket"],
)
async def test_the_504_of_a_timeout_does_not_land_in_a_stream(stream):
    timeouts = []

    @web.middleware
    async def time_out(request, handler):
        try:
            async with asyncio.timeout(None) as timeout:
                timeouts.append(timeout)
                return await handler(request)
        except TimeoutError:
            response = web.Response(status=504)
            response.force_close()
            return response

    async with behind(time_out) as api, sent(api, *stream) as reader:
        await reader.readuntil(b"\r\n\r\n")
        timeouts[0].reschedule(0)
        rest = await reader.read()
    assert b"HTTP/1.1" not in rest
    assert not rest.endswith(b"0\r\n\r\n")  # This last chunk would say that the stream is complete.


async def test_a_response_that_has_been_sent_is_not_followed_by_its_replacement():
    @web.middleware
    async def replace(request, handler):
        response = await handler(request)
        return web.Response(status=502) if request.method == "GET" else response

    async with behind(replace) as api:
        await api.request("PUT", KEY, data={"value": "blue"})
        async with sent(api, "GET", f"{KEY}?wait=true&waitIndex=1", CLOSE) as reader:
            received = await reader.read()
    assert received.count(b"HTTP/1.1") == 1
    assert received.endswith(b"}\n\r\n0\r\n\r\n")  # The event is followed by the last chunk.
