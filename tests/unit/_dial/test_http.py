"""The HTTP client against scripted servers. _peer/test_http_client.py has invalid ones."""

import asyncio
import ssl
from contextlib import aclosing, asynccontextmanager, closing

import pytest
import trustme

from vard_http._dial.http import HttpClient, Request, RequestFailed, Timeouts

HEAD_END = b"\r\n\r\n"
OK = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"
LARGER_THAN_BUFFERS = bytes(32 << 20)


@asynccontextmanager
async def serving(script):
    """Yields the address of a server whose connections stay open after `script`."""
    done = asyncio.Event()

    async def serve(reader, writer):
        with closing(writer):
            await script(reader, writer)
            await done.wait()

    async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
        try:
            yield f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
        finally:
            done.set()


def responding(response):
    async def script(reader, writer):
        await reader.readuntil(HEAD_END)
        writer.write(response)

    return serving(script)


@pytest.mark.parametrize(
    ("response", "body"),
    [(OK, LARGER_THAN_BUFFERS), (OK + OK.replace(b"ok", b"no"), b"")],
    ids=["an early response", "a second response"],
)
async def test_a_connection_that_is_out_of_step_is_not_reused(response, body):
    async with responding(response) as address, aclosing(HttpClient(None)) as client:
        for _ in range(2):
            received = await client.send(Request("PUT", f"http://{address}", "/", body=body))
            assert await received.read(2) == b"ok"


@pytest.mark.parametrize("sent", [False, True])
async def test_a_timeout_says_whether_the_request_was_sent(sent):
    client = HttpClient(None, Timeouts(write=0.05, read=0.05))
    body = b"" if sent else LARGER_THAN_BUFFERS
    async with responding(b"") as address:
        with pytest.raises(RequestFailed, match="timed out") as failure:
            await client.send(Request("PUT", f"http://{address}", "/", body=body))
    assert failure.value.sent == sent


@pytest.mark.parametrize("value", ["secret\r\nX: y", "secret\0"])
async def test_an_invalid_header_is_refused_without_being_quoted(value):
    async with responding(OK) as address:
        with pytest.raises(ValueError, match="invalid method, path or header") as failure:
            await HttpClient(None).send(Request("GET", f"http://{address}", "/", [("A", value)]))
    assert "secret" not in str(failure.value)


async def test_https_is_tunnelled_and_the_proxy_sees_only_its_own_credentials():
    authority = trustme.CA()
    server_context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    authority.issue_cert("service.test").configure_cert(server_context)
    client_context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    authority.configure_trust(client_context)
    body = bytes(1 << 20)
    heads = []

    async def proxy_and_server(reader, writer):
        heads.append(await reader.readuntil(HEAD_END))
        writer.write(b"HTTP/1.1 200 Connected" + HEAD_END)
        await writer.start_tls(server_context)
        heads.append(await reader.readuntil(HEAD_END))
        await reader.readexactly(len(body))
        writer.write(OK)

    async with (
        serving(proxy_and_server) as address,
        aclosing(HttpClient(lambda: client_context, proxy=f"http://a:b@{address}")) as client,
    ):
        response = await client.send(Request("PUT", "https://u:p@service.test", "/k", body=body))
        assert await response.read(2) == b"ok"
    outer, inner = (head.decode().strip().splitlines() for head in heads)
    assert outer == [
        "CONNECT service.test:443 HTTP/1.1",
        "Host: service.test:443",
        "Proxy-Authorization: Basic YTpi",
    ]
    assert inner == [
        "PUT /k HTTP/1.1",
        "Host: service.test",
        "Authorization: Basic dTpw",
        f"Content-Length: {len(body)}",
    ]
