"""Tests that post to a scripted peer, which sends the given bytes as its responses."""

import asyncio
import contextlib

import pytest

from vard_http._peer.http_client import PeerHttpClient

WITH_LENGTH = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"
CHUNKED_HEAD = b"HTTP/1.1 409 Conflict\r\nTransfer-Encoding: chunked\r\n\r\n"
MAX_BYTES = 20


@contextlib.asynccontextmanager
async def peer(*connections):
    """Yields a function that posts to a peer. Each connection closes after its responses."""
    scripts = list(connections)

    async def serve(reader, writer):
        with contextlib.closing(writer):
            for response in scripts.pop(0):
                await reader.readuntil(b"Content-Length: 5\r\n\r\nquery")
                writer.write(response)

    async with (
        await asyncio.start_server(serve, "127.0.0.1", 0) as server,
        contextlib.aclosing(PeerHttpClient(None)) as client,
    ):
        _, port = server.sockets[0].getsockname()
        yield lambda: client.post(f"http://127.0.0.1:{port}/path", b"query", MAX_BYTES)
    assert not scripts


async def test_one_connection_carries_responses_with_a_length_and_in_chunks():
    chunked = CHUNKED_HEAD + b"a\r\n0123456789\r\n1\r\n!\r\n0\r\n\r\n"
    async with peer([WITH_LENGTH, chunked, WITH_LENGTH]) as post:
        responses = [await post() for _ in range(3)]
    assert responses == [(200, b"ok"), (409, b"0123456789!"), (200, b"ok")]


async def test_a_connection_that_the_peer_has_closed_is_replaced():
    async with peer([WITH_LENGTH], [WITH_LENGTH]) as post:
        assert await post() == await post() == (200, b"ok")


INVALID = {
    "nothing": b"",
    "not HTTP": b"SSH-2.0\r\n\r\n",
    "a negative length": b"HTTP/1.1 200 OK\r\nContent-Length: -1\r\n\r\nok",
    "a truncated body": WITH_LENGTH[:-1],
    "a large body": b"HTTP/1.1 200 OK\r\nContent-Length: 21\r\n\r\n" + bytes(21),
    "many chunks": CHUNKED_HEAD + b"1\r\nx\r\n" * 21 + b"0\r\n\r\n",
    "a negative chunk": CHUNKED_HEAD + b"-1\r\n\r\n",
    "a long chunk": CHUNKED_HEAD + b"1\r\nxyz\r\n0\r\n\r\n",
    "an endless head": b"HTTP/1.1 200 OK\r\n" + bytes(2_000_000),
}


@pytest.mark.parametrize("response", INVALID.values(), ids=list(INVALID))
async def test_an_invalid_response_is_a_connection_error(response):
    async with peer([response]) as post:
        with pytest.raises(ConnectionError):
            await post()
