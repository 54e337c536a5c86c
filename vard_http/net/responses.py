"""What is answered, before it becomes bytes on a connection."""

from collections.abc import AsyncIterator, Iterator
from http import HTTPStatus
from typing import Final

import msgspec

REASON_PHRASES: Final = {status.value: status.phrase.encode() for status in HTTPStatus} | {
    413: b"Request Entity Too Large",
    414: b"Request URI Too Long",
    416: b"Requested Range Not Satisfiable",
    422: b"Unprocessable Entity",
}
"""Go's; those of Python's that differ depend on its version."""

MAX_UNCHUNKED_BODY_BYTES: Final = 2048
"""Bytes; longer bodies are sent chunked, as Go does (contract 1.5)."""


Headers = tuple[tuple[bytes, bytes], ...]


def header_block(headers: Headers) -> bytes:
    """Headers as they stand in a response."""
    return b"".join([b"%b: %b\r\n" % header for header in headers])


def header_pairs(block: bytes) -> Headers:
    lines = block.split(b"\r\n")[:-1]
    return tuple((name, value) for name, _, value in (line.partition(b": ") for line in lines))


class Response(msgspec.Struct):
    """A whole response. `headers` are in alphabetical order, without CORS, Date and length.

    They are pairs, or a block of lines already.

    `cors` is False where etcd answers before its CORS handler; `close` ends the connection.
    `parts` are a body that is made while it is sent, in place of `body`; so are `lines`, which go
    on for as long as the client listens, unless they are `finite`. `guessed` is a type that Go
    finds by looking at the body: it stands behind the length then.
    """

    status: int
    headers: Headers | bytes
    body: bytes | bytearray = b""
    cors: bool = True
    close: bool = False
    parts: Iterator[bytes] | None = None
    lines: AsyncIterator[bytes] | None = None
    sniffed_type: bytes = b""
    finite: bool = False

    @property
    def block(self) -> bytes:
        headers = self.headers
        return headers if isinstance(headers, bytes) else header_block(headers)

    @property
    def pairs(self) -> Headers:
        headers = self.headers
        return header_pairs(headers) if isinstance(headers, bytes) else headers


class SuccessResponse(Response):
    """200 or 201 with a block of headers and a body, and nothing else: it takes fewer steps."""

    headers: bytes
