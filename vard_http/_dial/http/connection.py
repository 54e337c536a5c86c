"""One connection: it tracks how much of a request has left, and whether anything came back."""

import asyncio
from contextlib import suppress
from typing import Final, cast

import h11

MAX_HEAD_BYTES: Final = 1 << 20
_WRITE_BYTES: Final = 1 << 16
_READ_BYTES: Final = 1 << 16
_MAX_REASON_CHARACTERS: Final = 80
_END_OF_MESSAGE: Final = h11.EndOfMessage()


class Connection(asyncio.Protocol):
    """Sends requests on one connection to an HTTP server, and reads the responses with h11.

    Unlike asyncio's streams, it still delivers what arrived before the connection broke. A server
    may reject a large request, and reset the connection without reading the rest.
    """

    transport: asyncio.Transport

    def __init__(self, origin: str) -> None:
        self.origin = origin
        self.reused = False
        self.closed = asyncio.Event()
        self._http = h11.Connection(h11.CLIENT, MAX_HEAD_BYTES)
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
        has_unread = self._unread_bytes or self._http.trailing_data[0]
        return not (has_unread or self._reader.at_eof() or is_closing)

    def keeps_alive(self) -> bool:
        """Returns whether the exchange is over, and neither side has asked to close."""
        return self._http.our_state is self._http.their_state is h11.DONE

    def start_next_exchange(self) -> None:
        self._http.start_next_cycle()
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

    async def write(self, head: h11.Request, body: bytes, timeout: float | None) -> None:
        """Sends a request, unless the server responds first. `timeout` applies to each piece."""
        send = self._http.send
        message = send(head) + (send(h11.Data(body)) if body else b"") + send(_END_OF_MESSAGE)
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

    async def read_head(self, timeout: float | None) -> h11.Response:
        """Returns the status and headers, skipping informational responses. Raises OSError."""
        while not isinstance(event := await self.next_event(timeout), h11.Response):
            pass
        return event

    async def next_event(self, timeout: float | None) -> object:
        """Returns h11's next part of the response. `timeout` applies to each read.

        Raises OSError.
        """
        try:
            while (event := self._http.next_event()) is h11.NEED_DATA:
                async with asyncio.timeout(timeout):
                    self._http.receive_data(await self._read())
        except h11.RemoteProtocolError as error:
            _, has_ended = self._http.trailing_data
            reason = f"invalid response: {str(error)[:_MAX_REASON_CHARACTERS]}"
            raise ConnectionError(
                "the connection ended within the response" if has_ended else reason
            ) from None
        return event

    async def _read(self) -> bytes:
        """Returns the next bytes, or b"" after an orderly close in a response. Raises OSError."""
        data = await self._reader.read(_READ_BYTES)
        self._unread_bytes -= len(data)
        if not data and self._error is not None:
            raise self._error
        if not data and self._http.their_state is h11.SEND_RESPONSE:
            place = "within" if self._http.trailing_data[0] else "before"
            raise ConnectionError(f"the connection ended {place} the response")
        return data
