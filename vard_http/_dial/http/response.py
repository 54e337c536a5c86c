"""Parses a response's head, and reads its body on demand."""

import asyncio
import math
import re
from collections.abc import Callable
from contextlib import closing
from http import HTTPStatus
from typing import Final, NamedTuple

from vard_http._dial.http.connection import TRUNCATED_RESPONSE, Connection

_READ_BYTES: Final = 1 << 16
_LINE_END: Final = b"\r\n"
_STATUS_LINE: Final = re.compile(rb"HTTP/1\.([01]) ([0-9]{3})(?: .*)?")
_HEADER_LINE: Final = re.compile(rb"([^:\s]+):([^\r\n]*)")
_CHUNK_SIZE_LINE: Final = re.compile(rb"([0-9a-fA-F]{1,16})\s*(?:;.*)?")  # extensions follow ";"
_CONTENT_LENGTH: Final = re.compile("[0-9]{1,19}")
_STATUSES_WITHOUT_BODY: Final = (HTTPStatus.NO_CONTENT, HTTPStatus.NOT_MODIFIED)


class Head(NamedTuple):
    minor_version: int
    status: int
    headers: list[tuple[bytes, bytes]]


async def read_head(connection: Connection) -> Head:
    """Reads the status line and headers, skipping informational responses. Raises OSError."""
    while True:
        text = await connection.read_until(
            2 * _LINE_END, "the connection ended before the response"
        )
        first, *others = text.split(_LINE_END)
        minor_version, status = map(int, _parse(_STATUS_LINE, first, "status line"))
        if status >= HTTPStatus.OK:
            fields = (_parse(_HEADER_LINE, line, "header") for line in others)
            return Head(minor_version, status, [(name, value.strip()) for name, value in fields])


class Response:
    """Holds a connection until its body has been read to the end, or it is closed.

    `headers` has its names in lower case. `raw_headers` keeps their case, order and repetitions.
    """

    def __init__(
        self,
        head: Head,
        method: str,
        connection: Connection,
        timeout: float | None,
        release: Callable[[Connection], None],
    ) -> None:
        self.status = head.status
        self.raw_headers = head.headers
        self.headers = {
            name.decode("latin-1").lower(): value.decode("latin-1") for name, value in head.headers
        }
        self.complete = False
        self._connection = connection
        self._timeout = timeout
        self._release = release

        has_body = method != "HEAD" and self.status not in _STATUSES_WITHOUT_BODY
        self._chunked = has_body and "chunked" in self.headers.get("transfer-encoding", "").lower()
        self._in_chunk = False
        self._in_trailers = False
        # The unread bytes of the body or the current chunk; infinite if the body ends at EOF.
        self._remaining = self._content_length() if has_body and not self._chunked else 0
        closes = "close" in self.headers.get("connection", "").lower() or not head.minor_version
        self._reusable = connection.sent and not closes

    async def read(self, max_bytes: int) -> bytes:
        """Returns the rest of the body. Raises OSError, also if that exceeds `max_bytes`."""
        body = bytearray()
        with closing(self):
            while piece := await self.read_some():
                body += piece
                if len(body) > max_bytes:
                    raise ConnectionError(f"the response exceeds {max_bytes} bytes")
        return bytes(body)

    async def read_some(self) -> bytes:
        """Returns the next piece of the body, or b"" at its end. Raises OSError.

        Reading can continue after a cancellation.
        """
        if self.complete:
            return b""
        piece = b""
        async with asyncio.timeout(self._timeout):
            while self._chunked and not self._remaining:
                self._handle_chunk_line(await self._connection.read_until(_LINE_END))
            if self._remaining:
                piece = await self._connection.read(int(min(self._remaining, _READ_BYTES)))
        self._remaining -= len(piece)
        if not piece:
            self._finish()
        return piece

    def close(self) -> None:
        """Abandons the rest of the body, if there is any, by closing the connection."""
        if not self.complete:
            self._connection.abort()

    def _content_length(self) -> float:
        length = self.headers.get("content-length")
        if length is None:
            return math.inf
        if not _CONTENT_LENGTH.fullmatch(length):
            raise ConnectionError("invalid response: malformed Content-Length")
        return int(length)

    def _handle_chunk_line(self, line: bytes) -> None:
        if self._in_trailers:
            self._chunked = bool(line)  # An empty line ends the body.
        elif self._in_chunk:
            if line:
                raise ConnectionError("invalid response: a chunk is longer than its size")
            self._in_chunk = False
        else:
            (size,) = _parse(_CHUNK_SIZE_LINE, line, "chunk size")
            self._remaining = int(size, 16)
            self._in_chunk = True
            self._in_trailers = not self._remaining  # The last chunk is empty.

    def _finish(self) -> None:
        if 0 < self._remaining < math.inf:
            raise ConnectionError(TRUNCATED_RESPONSE)
        self.complete = True
        if self._reusable:
            self._release(self._connection)
        else:
            self._connection.abort()


def _parse(pattern: re.Pattern[bytes], line: bytes, name: str) -> tuple[bytes, ...]:
    match = pattern.fullmatch(line)
    if match is None:
        raise ConnectionError(f"invalid response: malformed {name} {line[:40]!r}")
    return match.groups()
