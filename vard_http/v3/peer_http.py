"""Sends HTTP/1.1 requests to the peer ports of other members.

It does not use aiohttp. Every forwarded batch of keepalives is such a request, and importing
aiohttp for the first one would stall a member that is already serving for a quarter of a second.
"""

import asyncio
import contextlib
import re
from collections.abc import Callable
from ssl import SSLContext
from typing import Final, NamedTuple
from urllib.parse import SplitResult

from vard_http.dial.dialing import create_connection, split_url

CONNECT_TIMEOUT_SECONDS: Final = 5.0

MAX_IDLE_CONNECTIONS: Final = 4
"""This many connections to each member are kept for later requests."""

_LINE_END: Final = b"\r\n"
_REQUEST: Final = b"POST %b HTTP/1.1\r\nHost: %b\r\nContent-Length: %d\r\n\r\n%b"

# These match a response's head in lower case.
_STATUS: Final = re.compile(rb"http/1\.[01] (\d{3})")
_CONTENT_LENGTH: Final = re.compile(rb"\r\ncontent-length: *(\d+)")
_CHUNKED: Final = re.compile(rb"\r\ntransfer-encoding: *chunked")

_CHUNK_SIZE: Final = re.compile(rb"[0-9a-fA-F]+")


class _Connection(NamedTuple):
    """Holds the two directions of a connection."""

    reader: asyncio.StreamReader
    transport: asyncio.Transport


class PeerHttpClient:
    """Posts requests to other members, and keeps its connections for reuse."""

    def __init__(self, make_context: Callable[[], SSLContext]) -> None:
        """`make_context` returns the TLS context for an https URL."""
        self._make_context = make_context
        self._idle: dict[tuple[str, str], list[_Connection]] = {}
        """Maps a URL's scheme and address to the connections that no request is using."""
        self._closed = False

    async def aclose(self) -> None:
        """Closes the idle connections now, and the others when their requests end."""
        self._closed = True
        for connections in self._idle.values():
            while connections:
                connections.pop().transport.abort()

    async def post(self, url: str, body: bytes, max_bytes: int) -> tuple[int, bytes]:
        """Returns the response's status and body. The request must be safe to send twice.

        Raises OSError, also for a body of more than `max_bytes`.
        """
        parts = split_url(url)
        request = _REQUEST % (parts.path.encode(), parts.netloc.encode(), len(body), body)
        idle = self._idle.setdefault((parts.scheme, parts.netloc), [])
        if idle:
            # The member may have closed the connection since its last response.
            with contextlib.suppress(OSError):
                return await self._exchange(idle.pop(), request, max_bytes, idle)
        return await self._exchange(await self._connect(parts), request, max_bytes, idle)

    async def _connect(self, url: SplitResult) -> _Connection:
        reader = asyncio.StreamReader()
        transport, _ = await create_connection(
            lambda: asyncio.StreamReaderProtocol(reader),
            url.hostname or "",
            url.port or 0,
            self._make_context() if url.scheme == "https" else None,
            CONNECT_TIMEOUT_SECONDS,
        )
        return _Connection(reader, transport)

    async def _exchange(
        self, connection: _Connection, request: bytes, max_bytes: int, idle: list[_Connection]
    ) -> tuple[int, bytes]:
        """Sends a request and reads its response. It adds the connection to `idle` or closes it."""
        is_reusable = False
        try:
            if connection.transport.is_closing():
                raise ConnectionError("the member has closed the connection")
            connection.transport.write(request)
            response = await _read_response(connection.reader, max_bytes)
            is_reusable = not self._closed and len(idle) < MAX_IDLE_CONNECTIONS
            return response
        except (asyncio.IncompleteReadError, asyncio.LimitOverrunError, ValueError) as error:
            raise ConnectionError(f"invalid response: {error}") from error
        finally:
            if is_reusable:
                idle.append(connection)
            else:
                connection.transport.abort()


async def _read_response(reader: asyncio.StreamReader, max_bytes: int) -> tuple[int, bytes]:
    """Reads a response whose body has a length or is chunked, as all members send it."""
    head = (await reader.readuntil(2 * _LINE_END)).lower()
    status = _STATUS.match(head)
    length = _CONTENT_LENGTH.search(head)
    if status is not None and _CHUNKED.search(head):
        return int(status[1]), await _read_chunks(reader, max_bytes)
    if status is None or length is None:
        raise ValueError("the status or the length is missing")
    if int(length[1]) > max_bytes:
        raise ValueError("the body is too large")
    return int(status[1]), await reader.readexactly(int(length[1]))


async def _read_chunks(reader: asyncio.StreamReader, max_bytes: int) -> bytes:
    body = bytearray()
    while True:
        digits = _CHUNK_SIZE.match(await reader.readuntil(_LINE_END))
        if digits is None:
            raise ValueError("a chunk has no size")
        size = int(digits[0], 16)
        if len(body) + size > max_bytes:
            raise ValueError("the body is too large")
        body += await reader.readexactly(size)
        if await reader.readexactly(len(_LINE_END)) != _LINE_END:
            raise ValueError("a chunk is longer than its size")
        if not size:
            return bytes(body)
