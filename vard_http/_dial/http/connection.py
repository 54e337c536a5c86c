"""One connection: it tracks how much of a request has left, and whether anything came back."""

import asyncio
from contextlib import suppress
from typing import Final, cast

MAX_HEAD_BYTES: Final = 1 << 20
_WRITE_BYTES: Final = 1 << 16

TRUNCATED_RESPONSE: Final = "the connection ended within the response"


class Connection(asyncio.Protocol):
    """Writes and reads the bytes of one connection to an HTTP server.

    Unlike asyncio's streams, it still delivers what arrived before the connection broke. A server
    may reject a large request, and reset the connection without reading the rest.
    """

    transport: asyncio.Transport

    def __init__(self, origin: str) -> None:
        self.origin = origin
        self.reused = False
        self.closed = asyncio.Event()
        self._reader = asyncio.StreamReader(MAX_HEAD_BYTES)
        self._error: Exception | None = None
        self._received = False  # Data or EOF has arrived since the previous response.
        self._unread_bytes = 0
        self._written = False  # The transport has the whole request.
        self._paused = False
        self._is_half_closed = False
        self._uses_tls = False
        self._changed = asyncio.Event()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)
        self._reader.set_transport(transport)
        self._uses_tls = transport.get_extra_info("ssl_object") is not None
        if not self._uses_tls:
            self.transport.set_write_buffer_limits(0)  # paused until the kernel has every byte

    def data_received(self, data: bytes) -> None:
        self._received = True
        self._unread_bytes += len(data)
        self._reader.feed_data(data)
        self._changed.set()

    def connection_lost(self, error: Exception | None) -> None:
        self._error = error
        self._received = True
        self._reader.feed_eof()
        self._changed.set()
        self.closed.set()

    def eof_received(self) -> None:
        self._received = True
        self._reader.feed_eof()
        self._changed.set()

    def pause_writing(self) -> None:
        self._paused = True

    def resume_writing(self) -> None:
        self._paused = False
        self._changed.set()

    @property
    def sent(self) -> bool:
        """Returns whether the server may have the whole request.

        TLS hides what its buffers hold.
        """
        return self._written and (self._uses_tls or not self._paused)

    def is_idle(self) -> bool:
        """Returns whether it can take a request. Anything sent unrequested means it is closing."""
        is_closing = self._is_half_closed or self.transport.is_closing()
        return not (self._unread_bytes or self._reader.at_eof() or is_closing)

    def start_next_exchange(self) -> None:
        self.reused = True
        self._received = False
        self._written = False

    def half_close(self) -> None:
        """Closes the sending side after what was written. With TLS, that closes both sides."""
        if self.closed.is_set() or self.transport.is_closing():
            return
        self._is_half_closed = True
        if self.transport.can_write_eof():
            with suppress(OSError):  # The server has reset the connection, as a read will show.
                self.transport.write_eof()
        else:
            self.transport.close()

    def abort(self) -> None:
        """Closes the connection and discards unsent data."""
        if not self.closed.is_set():
            self.transport.abort()

    async def write(self, message: bytes, timeout: float | None) -> None:
        """Sends a request, unless the server responds first. `timeout` applies to each piece."""
        for start in range(0, len(message), _WRITE_BYTES):
            if self._received or self.transport.is_closing():
                return
            end = start + _WRITE_BYTES
            self.transport.write(message[start:end])
            self._written = end >= len(message)
            while self._paused and not self._received:
                self._changed.clear()
                async with asyncio.timeout(timeout):
                    await self._changed.wait()

    async def read(self, max_bytes: int) -> bytes:
        """Returns the next bytes, or b"" after an orderly close. Raises OSError."""
        data = await self._reader.read(max_bytes)
        if not data and self._error is not None:
            raise self._error
        self._unread_bytes -= len(data)
        return data

    async def read_until(self, separator: bytes, eof_message: str = TRUNCATED_RESPONSE) -> bytes:
        """Returns the bytes before `separator`, and consumes that too. Raises OSError."""
        try:
            data = await self._reader.readuntil(separator)
        except asyncio.IncompleteReadError as error:
            message = TRUNCATED_RESPONSE if error.partial else eof_message
            raise self._error or ConnectionError(message) from None
        except asyncio.LimitOverrunError:
            raise ConnectionError("invalid response: a header is too long") from None
        self._unread_bytes -= len(data)
        return data.removesuffix(separator)
