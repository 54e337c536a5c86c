"""Recovers the body of a request that middlewares have seen first.

`request.content` can be read only once. A body that lacks a part would still be a valid request,
with a shorter value or without its condition, so the body is either whole or rejected.
"""

from contextlib import suppress
from typing import Final

from aiohttp import StreamReader, web
from aiohttp.http import HttpProcessingError

from vard_http._api.common.request import Response, message_response
from vard_http._listener.body import BrokenBodyError, ReadPart

FRAMING_ERRORS: Final = (web.RequestPayloadError, HttpProcessingError)


class UnusableBodyError(Exception):
    """The bytes that the client has sent cannot be recovered. `response` says why."""

    def __init__(self, response: Response) -> None:
        super().__init__()
        self.response = response


async def take_arrived(request: web.Request) -> bytes:
    """Returns the body from its first byte to the last that has arrived, without waiting.

    The rest follows in `request.content`. Raises UnusableBodyError, and the errors of that stream.
    """
    if not request.body_exists:
        return b""
    content = request.content
    if content.total_compressed_bytes is not None:
        # aiohttp does not notice if gzip's, Brotli's or Zstandard's data ends early.
        raise UnusableBodyError(_decompressed())
    parts = []
    while not content.at_eof() and (part := content.read_nowait()):
        parts.append(part)
    arrived = b"".join(parts)
    if not arrived and content.at_eof():
        arrived = await request.read()  # `read`, `text`, `json` and `post` have kept the body.
    if len(arrived) != content.total_bytes:
        raise UnusableBodyError(_consumed())
    return arrived


async def open_duplex_body(request: web.Request) -> ReadPart:
    """Returns the reader for the body of a duplex request. Raises UnusableBodyError."""
    arrived = b""
    with suppress(*FRAMING_ERRORS, ConnectionError, BrokenBodyError):  # A read raises it again.
        arrived = await take_arrived(request)
    content = request.content

    async def read_next() -> bytes:
        nonlocal arrived
        part, arrived = arrived, b""
        return part or await _read_part(content)

    return read_next


async def _read_part(content: StreamReader) -> bytes:
    """Returns the next part of a duplex request's body. Raises BrokenBodyError."""
    try:
        return await content.readany()
    except (*FRAMING_ERRORS, ConnectionError):
        # aiohttp's own message may quote the input.
        raise BrokenBodyError("malformed chunked encoding") from None


def _decompressed() -> Response:
    text = (
        "The server that mounts this API has decompressed the request body, and cannot tell"
        " whether it was complete. Send it without a Content-Encoding"
    )
    return message_response(415, text, (b"Accept-Encoding", b"identity"))


def _consumed() -> Response:
    text = (
        "A middleware has consumed the request body, or a part of it."
        " It must use request.read(), which keeps the body"
    )
    return message_response(500, text)
