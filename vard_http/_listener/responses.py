"""The HTTP responses that handlers return, before render.py serializes them."""

from collections.abc import AsyncIterator, Callable, Iterator
from http import HTTPStatus
from typing import Final, Self

import msgspec

from vard_http._listener.memory import Abortable

REASON_PHRASES: Final = {status.value: status.phrase.encode() for status in HTTPStatus} | {
    413: b"Request Entity Too Large",
    414: b"Request URI Too Long",
    416: b"Requested Range Not Satisfiable",
    422: b"Unprocessable Entity",
}
"""Maps status codes to Go's phrases. Python's differ for four codes, depending on its version."""

MAX_UNCHUNKED_BODY_BYTES: Final = 2048
"""Longer bodies are sent in chunked encoding, as Go does (v2 contract 1.5)."""


Headers = tuple[tuple[bytes, bytes], ...]


def header_block(headers: Headers) -> bytes:
    """Serializes headers to lines that end in CRLF."""
    return b"".join([b"%b: %b\r\n" % header for header in headers])


def header_pairs(block: bytes) -> Headers:
    """Parses the result of `header_block` back into names and values."""
    lines = block.split(b"\r\n")[:-1]
    return tuple((name, value) for name, _, value in (line.partition(b": ") for line in lines))


class ChunkStart(bytes):
    """Begins an HTTP/1 chunk that is too large for memory, in a streamed body.

    The following parts, which must have `rest_bytes` in total, go into the same chunk. To a
    protocol without chunks, this is a part like any other.
    """

    rest_bytes: int

    def __new__(cls, data: bytes, rest_bytes: int) -> Self:
        start = super().__new__(cls, data)
        start.rest_bytes = rest_bytes
        return start


class Response(msgspec.Struct):
    """Describes an HTTP response."""

    status: int
    headers: Headers | bytes
    """Holds pairs or serialized lines, in alphabetical order, without CORS, Date and length."""
    body: bytes | bytearray = b""
    cors: bool = True
    """False where etcd responds before its CORS handler has run."""
    close: bool = False
    """True if the connection must close after this response."""
    parts: Iterator[bytes] | None = None
    """Replaces `body` with a body that is produced while it is sent, such as a backup."""
    lines: AsyncIterator[bytes] | None = None
    """Replaces `body` with a stream that lasts until the client leaves, unless it is `finite`."""
    sniffed_type: bytes = b""
    """Holds a Content-Type that Go would detect from the body, and write after Content-Length."""
    finite: bool = False
    """True if `lines` ends by itself."""
    times_out: bool = False
    """True if `lines` holds on to old data, so that a client which stops reading is cut off."""
    reason: bytes = b""
    """Replaces the usual phrase after the status code."""
    on_begin: Callable[[Abortable], None] | None = None
    """Gets the means to disconnect the client of a streamed body, before the first chunk."""

    @property
    def block(self) -> bytes:
        """Returns the headers as serialized lines."""
        headers = self.headers
        return headers if isinstance(headers, bytes) else header_block(headers)

    @property
    def pairs(self) -> Headers:
        """Returns the headers as names and values."""
        headers = self.headers
        return header_pairs(headers) if isinstance(headers, bytes) else headers


class SuccessResponse(Response, gc=False):
    """Marks a 200 or 201 with only serialized headers and a body, which has a fast path."""

    headers: bytes
