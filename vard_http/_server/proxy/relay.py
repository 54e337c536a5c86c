"""Streams a member's response back to the proxy's client, framed as etcd frames it."""

from typing import Final

from vard_http._dial.http import Response
from vard_http._listener import (
    Cors,
    Head,
    ResponseWriter,
    responses,
)
from vard_http._listener.http1_writer import Http1Writer
from vard_http._listener.http2_exchange import Http2Exchange
from vard_http._listener.render import LAST_CHUNK, chunk
from vard_http._listener.responses import REASON_PHRASES, header_pairs
from vard_http._server.proxy.headers import response_block

MAX_BUFFERED_BODY_BYTES: Final = 512
"""A shorter body of unknown length is buffered and sent with a Content-Length.

As a result, a watch sends nothing before its event.
"""


async def relay(head: Head, response: Response, cors: Cors, writer: ResponseWriter) -> None:
    """Streams a member's response to the client.

    A long body that the member has cut short is cut short for the client too. As in etcd, a short
    one of unknown length just ends, because clients then repeat their watch.
    """
    lines = response_block(
        response.raw_headers, header_pairs(cors.header_lines(head.fields.origin))
    )
    if isinstance(writer, Http2Exchange):
        await _relay_http2(response, lines, writer)
    else:
        assert isinstance(writer, Http1Writer)
        await _relay_http1(head, response, lines, writer)


async def _relay_http2(response: Response, lines: bytes, writer: Http2Exchange) -> None:
    writer.begin(responses.Response(response.status, lines, cors=False))
    size = 0
    while data := await _read_some(response):
        size += len(data)
        writer.send(data)
        await writer.drained()
    must_be_whole = "content-length" in response.headers or size >= MAX_BUFFERED_BODY_BYTES
    if must_be_whole and not response.complete:
        writer.abort()
    else:
        writer.end()


async def _relay_http1(head: Head, response: Response, lines: bytes, writer: Http1Writer) -> None:
    status = response.status
    minor_version = min(head.minor, 1)
    bodiless = head.method == b"HEAD" or status in (204, 304)
    has_length = bodiless or "content-length" in response.headers
    buffered = b""
    while (
        not has_length
        and len(buffered) < MAX_BUFFERED_BODY_BYTES
        and (data := await _read_some(response))
    ):
        buffered += data
    is_long = len(buffered) >= MAX_BUFFERED_BODY_BYTES
    # HTTP/1.0 has no chunked encoding, so only closing the connection can end a long body.
    keeps_alive = head.fields.keep_alive and (minor_version > 0 or not (bodiless or is_long))
    if not (has_length or is_long):
        lines += b"Content-Length: %d\r\n" % len(buffered)
    if minor_version and not keeps_alive:
        lines += b"Connection: close\r\n"
    elif keeps_alive and not minor_version:
        lines += b"Connection: keep-alive\r\n"
    # `bytes` leaves the data unframed.
    frame = chunk if is_long and minor_version else bytes
    if frame is chunk:
        lines += b"Transfer-Encoding: chunked\r\n"
    phrase = REASON_PHRASES.get(status, b"status code %d" % status)
    response_head = b"HTTP/1.%d %d %b\r\n%b\r\n" % (minor_version, status, phrase, lines)
    writer.write(response_head + frame(buffered) if buffered else response_head)
    while data := await _read_some(response):
        writer.write(frame(data))
        await writer.drained()
    # A client can detect a truncated body only if we close.
    truncated = (has_length or is_long) and not response.complete
    if frame is chunk and not truncated:
        writer.write(LAST_CHUNK)
    writer.finish_response(keep_alive=keeps_alive and not truncated)


async def _read_some(response: Response) -> bytes:
    """Returns the next part of the body, or b"" at its end or after an error."""
    try:
        return await response.read_some()
    except OSError:
        response.close()
        return b""
