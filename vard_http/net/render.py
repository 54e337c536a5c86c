"""Answers as the bytes that Go's server would write (contract 1.3 and 1.5)."""

import time
from collections.abc import Iterable
from email.utils import formatdate
from typing import Final

from vard_http.net.http1 import Head
from vard_http.net.responses import (
    MAX_UNCHUNKED_BODY_BYTES,
    REASON_PHRASES,
    Response,
    SuccessResponse,
)

CONTINUE: Final = b"HTTP/1.1 100 Continue\r\n\r\n"
LAST_CHUNK: Final = b"0\r\n\r\n"

_STATUS_LINES: Final = {
    minor: {
        status: b"HTTP/1.%d %d %b\r\n" % (minor, status, phrase)
        for status, phrase in REASON_PHRASES.items()
    }
    for minor in (0, 1)
}
_CORS: Final = (
    b"Access-Control-Allow-Headers: accept, content-type, authorization\r\n"
    b"Access-Control-Allow-Methods: POST, GET, OPTIONS, PUT, DELETE\r\n"
    b"Access-Control-Allow-Origin: %b\r\n"
)
_CLOSE: Final = b"Connection: close\r\n"
_WITH_LENGTH_TEMPLATE: Final = b"%b%b%bDate: %b\r\nContent-Length: %d\r\n\r\n%b"
_CHUNKED_TEMPLATE: Final = (
    b"%b%b%bDate: %b\r\nTransfer-Encoding: chunked\r\n\r\n%x\r\n%b\r\n" + LAST_CHUNK
)


class Cors:
    """The CORS headers, for all origins or for listed ones (contract 1.3)."""

    def __init__(self, origins: Iterable[str]) -> None:
        self._origins = frozenset(origin.encode() for origin in origins)
        self._all = _CORS % b"*" if b"*" in self._origins else None

    def header_lines(self, origin: bytes) -> bytes:
        """The header lines that a request from `origin` (empty: none given) gets."""
        if self._all is not None:
            return self._all
        return _CORS % origin if origin in self._origins else b""


class DateClock:
    """The Date header, made once a second."""

    def __init__(self) -> None:
        self._second = 0.0
        self._text = b""

    def date(self) -> bytes:
        """Now, as HTTP writes it."""
        now = time.time()
        if not 0.0 <= now - self._second < 1.0:
            self._second = now // 1
            self._text = formatdate(self._second, usegmt=True).encode()
        return self._text


def chunk(data: bytes) -> bytes:
    return b"%x\r\n%b\r\n" % (len(data), data)


def render(
    answer: Response, head: Head, cors: bytes, date: bytes, *, keep_alive: bool
) -> tuple[tuple[bytes, bytes | bytearray, bytes], bool]:
    """The response to `head`, in three parts, and whether the connection can stay open.

    A long body is the second part.
    """
    body, minor = answer.body, 1 if head.minor else 0
    measured = len(body) <= MAX_UNCHUNKED_BODY_BYTES
    stays = keep_alive and not answer.close and (minor > 0 or measured)
    block = answer.block
    if not answer.cors:
        cors = b""
    text = (
        _STATUS_LINES[minor][answer.status],
        cors,
        block,
        b"Date: %b\r\n" % date,
        _framing(answer, block, head.method, minor, stays),
        b"\r\n",
    )
    if head.method == b"HEAD":
        body = b""
    elif minor and not measured:
        return (b"".join((*text, b"%x\r\n" % len(body))), body, b"\r\n" + LAST_CHUNK), stays
    return (b"".join(text), body, b""), stays


def render_success(answer: SuccessResponse, cors: bytes, date: bytes) -> bytes:
    """What `render` makes of it for a usual head, in one part."""
    body = answer.body
    size = len(body)
    form = _WITH_LENGTH_TEMPLATE if size <= MAX_UNCHUNKED_BODY_BYTES else _CHUNKED_TEMPLATE
    return form % (_STATUS_LINES[1][answer.status], cors, answer.headers, date, size, body)


def _framing(answer: Response, block: bytes, method: bytes, minor: int, stays: bool) -> bytes:
    """The header lines behind Date, in Go's order; what `block` says is not said again."""
    measured = len(answer.body) <= MAX_UNCHUNKED_BODY_BYTES
    lines = b""
    if (
        measured
        and answer.status != 204
        and (answer.body or method != b"HEAD")
        and b"Content-Length: " not in block
    ):
        lines += b"Content-Length: %d\r\n" % len(answer.body)
    if answer.sniffed_type:
        lines += b"Content-Type: %b\r\n" % answer.sniffed_type
    if minor and not stays:
        lines += b"" if _CLOSE in block else _CLOSE
    elif not minor and stays:
        lines += b"Connection: keep-alive\r\n"
    if not measured and minor and method != b"HEAD":
        lines += b"Transfer-Encoding: chunked\r\n"
    return lines


def render_stream(head: Head, block: bytes, cors: bytes, date: bytes, *, keep_alive: bool) -> bytes:
    """The head of a response to `head` that goes on until it is ended."""
    minor = min(head.minor, 1)
    framing = b""
    if minor:
        framing = b"Transfer-Encoding: chunked\r\n"
        if not keep_alive:
            framing = _CLOSE + framing
    return b"%b%b%bDate: %b\r\n%b\r\n" % (_STATUS_LINES[minor][200], cors, block, date, framing)
