"""Serializes responses as Go's HTTP server does (v2 contract 1.3, 1.5)."""

from collections.abc import Iterable, Sequence
from email.utils import formatdate
from functools import cache
from typing import Final, Self

from vard_http._listener.http1 import Head
from vard_http._listener.responses import (
    MAX_UNCHUNKED_BODY_BYTES,
    REASON_PHRASES,
    ChunkStart,
    Response,
    SuccessResponse,
)
from vard_http._util import clocks

CONTINUE: Final = b"HTTP/1.1 100 Continue\r\n\r\n"
LAST_CHUNK: Final = b"0\r\n\r\n"

_SUCCESS_LINES: Final = {200: b"HTTP/1.1 200 OK\r\n", 201: b"HTTP/1.1 201 Created\r\n"}
_CORS: Final = (
    b"Access-Control-Allow-Headers: accept, content-type, authorization\r\n"
    b"Access-Control-Allow-Methods: POST, GET, OPTIONS, PUT, DELETE\r\n"
    b"Access-Control-Allow-Origin: %b\r\n"
)
_CLOSE: Final = b"Connection: close\r\n"


class Cors:
    """Builds the CORS headers for the origins that --cors allows (v2 contract 1.3)."""

    def __init__(self, origins: Iterable[str] = ()) -> None:
        self._origins = frozenset(origin.encode() for origin in origins)
        self.allows_all = b"*" in self._origins
        self._otherwise = _CORS % b"*" if self.allows_all else b""

    def names(self, origin: bytes) -> bool:
        """Returns whether `origin` is listed itself, rather than allowed by the wildcard."""
        default_port = b":443" if origin.startswith(b"https:") else b":80"
        return origin != b"*" and origin.removesuffix(default_port) in self._origins

    def header_lines(self, origin: bytes) -> bytes:
        """Returns the header lines for a request's Origin, which is empty if it has none."""
        return _CORS % origin if origin and self.names(origin) else self._otherwise


class DateClock:
    """Provides the value of the Date header, and formats it at most once a second."""

    def __init__(self) -> None:
        self._second = 0.0
        self._text = b""

    def date(self) -> bytes:
        """Returns the current time in HTTP's date format."""
        now = clocks.time()
        if not 0.0 <= now - self._second < 1.0:
            self._second = now // 1
            self._text = formatdate(self._second, usegmt=True).encode()
        return self._text


def chunk(data: bytes) -> bytes:
    """Frames `data` as one chunk of the chunked transfer encoding."""
    return b"%x\r\n%b\r\n" % (len(data), data)


class Chunks(bytes):
    """Joins several parts of a streamed body, so that one system call sends them.

    In HTTP/1.1 each remains a chunk of its own, because some clients parse one event per chunk.
    """

    framed: bytes

    def __new__(cls, parts: Sequence[bytes]) -> Self:
        joined = super().__new__(cls, b"".join(parts))
        joined.framed = b"".join([chunk(part) for part in parts])
        return joined


def frame_part(part: bytes, missing_bytes: int) -> tuple[bytes, int]:
    """Frames a part of a streamed body, whose open chunk still lacks `missing_bytes`.

    Returns the bytes to write, and how many the chunk lacks after them. A chunk is its size in
    hexadecimal and its data, each followed by CRLF.
    """
    if type(part) is Chunks:
        return part.framed, 0
    if type(part) is ChunkStart:
        return b"%x\r\n%b" % (len(part) + part.rest_bytes, part), part.rest_bytes
    if not missing_bytes:
        return chunk(part) if part else b"", 0  # An empty chunk would end the body.
    missing_bytes -= len(part)
    assert missing_bytes >= 0, "a chunk is longer than its announced size"
    return part if missing_bytes else part + b"\r\n", missing_bytes


def render(
    response: Response, head: Head, cors: bytes, date: bytes, *, keep_alive: bool
) -> tuple[tuple[bytes, bytes | bytearray, bytes], bool]:
    """Returns the response in three parts, and whether the connection can stay open.

    The body is the second part, so that a long one need not be copied.
    """
    body = response.body
    minor = 1 if head.minor else 0
    has_length = len(body) <= MAX_UNCHUNKED_BODY_BYTES
    # HTTP/1.0 has no chunks, so it ends a body without Content-Length by closing the connection.
    stays_open = keep_alive and not response.close and (minor > 0 or has_length)
    block = response.block
    if not response.cors:
        cors = b""
    head_lines = (
        _status_line(response, minor),
        cors,
        block,
        b"Date: %b\r\n" % date,
        _framing(response, block, head.method, minor, stays_open),
        b"\r\n",
    )
    if head.method == b"HEAD":
        body = b""
    elif minor and not has_length:
        return (
            b"".join((*head_lines, b"%x\r\n" % len(body))),
            body,
            b"\r\n" + LAST_CHUNK,
        ), stays_open
    return (b"".join(head_lines), body, b""), stays_open


def render_success(response: SuccessResponse, cors: bytes, date: bytes) -> bytes:
    """Returns the same bytes as `render`, faster. The request's head must be `is_simple`."""
    body = response.body
    size = len(body)
    if size <= MAX_UNCHUNKED_BODY_BYTES:
        framing = _end_head_with_length(size)
    else:
        framing = b"\r\nTransfer-Encoding: chunked\r\n\r\n"
        body = chunk(bytes(body)) + LAST_CHUNK
    status_line = _SUCCESS_LINES[response.status]
    return b"".join((status_line, cors, response.headers, b"Date: ", date, framing, body))


@cache
def _end_head_with_length(size: int) -> bytes:
    return b"\r\nContent-Length: %d\r\n\r\n" % size


def _framing(
    response: Response, block: bytes, method: bytes, minor: int, stays_open: bool
) -> bytes:
    """Returns the header lines that follow Date, in Go's order, except those already in `block`."""
    has_length = len(response.body) <= MAX_UNCHUNKED_BODY_BYTES
    lines = b""
    if (
        has_length
        and response.status != 204
        and (response.body or method != b"HEAD")
        and b"Content-Length: " not in block
    ):
        lines += b"Content-Length: %d\r\n" % len(response.body)
    if response.sniffed_type:
        lines += b"Content-Type: %b\r\n" % response.sniffed_type
    if minor and not stays_open:
        lines += b"" if _CLOSE in block else _CLOSE
    elif not minor and stays_open:
        lines += b"Connection: keep-alive\r\n"
    if not has_length and minor and method != b"HEAD":
        lines += b"Transfer-Encoding: chunked\r\n"
    return lines


def render_stream(
    response: Response, head: Head, cors: bytes, date: bytes, *, keep_alive: bool
) -> bytes:
    """Returns the status line and headers of a streamed response."""
    minor = min(head.minor, 1)
    framing = b""
    if minor:
        framing = b"Transfer-Encoding: chunked\r\n"
        if not keep_alive:
            framing = _CLOSE + framing
    start = _status_line(response, minor) + (cors if response.cors else b"")
    return b"%b%bDate: %b\r\n%b\r\n" % (start, response.block, date, framing)


def _status_line(response: Response, minor: int) -> bytes:
    reason = response.reason or REASON_PHRASES.get(response.status, b"")
    return b"HTTP/1.%d %d %b\r\n" % (minor, response.status, reason)
