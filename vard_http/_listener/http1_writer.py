"""Writes responses to an HTTP/1 connection.

`Http1Writer` is the output half of `Http1Connection` (connection.py), which adds the reading of
requests. The halves are a base class and a subclass, not two objects, because delegation would
add calls to every request.
"""

import asyncio
import enum
from abc import abstractmethod
from collections.abc import Callable, Iterable
from typing import Any, Final

from vard_http._listener.handler import (
    LARGE_WRITE_BYTES,
    TOO_MANY_REQUESTS,
    WRITE_SLICE_BYTES,
    RequestHandler,
    ResponseWriter,
)
from vard_http._listener.http1 import Head
from vard_http._listener.limits import ConnectionLimiter
from vard_http._listener.render import (
    LAST_CHUNK,
    chunk,
    frame_part,
    render,
    render_stream,
    render_success,
)
from vard_http._listener.responses import Response, SuccessResponse

MAX_UNCHECKED_CHUNK_BYTES: Final = 1 << 20
"""A client that keeps up with a stream gets chunks of this size even under memory pressure."""


_RESPONSE_START: Final = b"HTTP/1."
"""Every response begins with this, so it can be sent before the response is known."""


class State(enum.Enum):
    """Says how far a connection is with its current request. See the table in connection.py."""

    HEAD = enum.auto()
    BODY = enum.auto()
    HANDLING = enum.auto()
    STREAM = enum.auto()
    CLOSING = enum.auto()


_STREAM: Final = State.STREAM  # A global is faster than an attribute of an enum.


class Http1Writer(ResponseWriter):
    """Implements `ResponseWriter` for HTTP/1: framing, keep-alive and backpressure."""

    write_paused = False  # An attribute is faster than the interface's property.

    def __init__(self, handler: RequestHandler, limiter: ConnectionLimiter) -> None:
        self.address = ""
        self.peer_names: tuple[bytes, ...] = ()
        self.write_paused = False
        self.on_disconnect: Callable[[], object] | None = None
        self._id = id(self)
        self.ticket = None
        self._handler = handler
        self._limiter = limiter
        self._transport: asyncio.Transport | None = None
        self._state = State.HEAD
        self._buffer = bytearray()
        """Holds the bytes that were received but are not parsed yet."""
        self._head: Head | None = None
        """The head of the current request. It is None between requests."""
        self._route: Any = None
        self._must_close = False
        """True if the body was not read to its end, so no further request can be found."""
        self._missing_chunk_bytes = 0
        self._early_bytes = 0
        """This much of _RESPONSE_START was sent already, and the next write has to skip it."""
        self._has_written = False
        self._response_bytes = 0
        """The budget counts this much for a long response, until its last slice is written."""
        self._progress_bytes = 0
        self._drained: asyncio.Future[None] | None = None

    @abstractmethod
    def _finish(self) -> None:
        """Moves on to the next request after a complete response."""

    @abstractmethod
    def _close_gracefully(self, data: bytes) -> None:
        """Writes `data` and closes the connection once the client has had time to read it."""

    @abstractmethod
    def _update_reservation(self) -> None:
        """Reports the bytes that this connection buffers to the memory budget."""

    @property
    def unsent_bytes(self) -> int:
        return self._transport.get_write_buffer_size() if self._transport is not None else 0

    @property
    def under_memory_pressure(self) -> bool:
        memory = self._limiter.memory
        return memory.under_pressure and not memory.spares(self.address)

    @property
    def disconnected(self) -> bool:
        return self._transport is None or self._transport.is_closing()

    def get_extra_info(self, name: str) -> Any:
        return None if self._transport is None else self._transport.get_extra_info(name)

    def abort(self) -> None:
        if self._transport is not None:
            # This tells `connection_lost` that it was not the client who left.
            self._state = State.CLOSING
            self._buffer.clear()
            self._transport.abort()

    def _send_byte_early(self) -> bool:
        """Sends one more byte of the coming response. Returns False if that is not possible."""
        byte = _RESPONSE_START[self._early_bytes : self._early_bytes + 1]
        transport = self._transport
        if not byte or self._has_written or transport is None or transport.is_closing():
            return False
        self._early_bytes += 1
        transport.write(byte)
        return True

    def _skip_early_bytes(self, data: bytes | memoryview) -> bytes | memoryview:
        rest = data[self._early_bytes :]
        self._early_bytes = 0
        return rest

    def respond(self, response: Response) -> None:
        if self.ticket is not None:
            self.ticket.release()
        head = self._head
        transport = self._transport
        if transport is None or head is None:
            return
        handler = self._handler
        cors = handler.cors.header_lines(head.fields.origin)
        date = handler.clock.date()
        if (
            type(response) is SuccessResponse
            and head.is_simple
            and not self._must_close
            and len(response.body) < LARGE_WRITE_BYTES
        ):
            self._send_success(render_success(response, cors, date))  # Fast path.
            return
        if response.lines is not None:
            handler.stream(response, self)
            return
        keep_alive = head.fields.keep_alive and not self._must_close
        parts, keep_alive = render(response, head, cors, date, keep_alive=keep_alive)
        size = len(parts[1])
        memory = self._limiter.memory
        if size > LARGE_WRITE_BYTES and handler.refuses_response(
            head, self._route, size, memory, self.address
        ):
            self.respond(TOO_MANY_REQUESTS)
        elif size > WRITE_SLICE_BYTES:
            # Writing a long body in one call would block the event loop.
            self._response_bytes = memory.counted_bytes(size)
            self._update_reservation()
            handler.spawn(self._write_in_slices(parts, keep_alive=keep_alive), self)
        else:
            self._write(b"".join(parts))
            self.finish_response(keep_alive=keep_alive)

    async def _write_in_slices(
        self, parts: Iterable[bytes | bytearray], *, keep_alive: bool
    ) -> None:
        """Writes a serialized response as fast as the client reads it, yielding between slices."""
        for part in parts:
            for start in range(0, len(part), WRITE_SLICE_BYTES):
                await self.drained()
                # This is a copy. A view would keep all of the body for as long as it is unsent.
                self._write(bytes(part[start : start + WRITE_SLICE_BYTES]))
                self._progress_bytes += WRITE_SLICE_BYTES
                self._update_reservation()
                await asyncio.sleep(0)
        self._response_bytes = 0
        self.finish_response(keep_alive=keep_alive)

    def _send_success(self, data: bytes) -> None:
        """Sends a small response. It is not deferred if pipelined requests are waiting for it."""
        if self._buffer or not self._limiter.outbox.defer(self._id, self._write_success, data):
            self._write_success(data)

    def _write_success(self, data: bytes) -> None:
        # The connection may have closed while the response was in the outbox.
        if self._transport is not None and not self._transport.is_closing():
            self._transport.write(self._skip_early_bytes(data) if self._early_bytes else data)
        self._finish()

    def begin(self, response: Response) -> None:
        if self.ticket is not None:
            self.ticket.release()
        head = self._head
        transport = self._transport
        if transport is None or head is None:
            # The client disconnected before the handler had set `on_disconnect`.
            self._cancel()
            return
        self._enter_stream()
        cors = self._handler.cors.header_lines(head.fields.origin)
        date = self._handler.clock.date()
        keep_alive = head.fields.keep_alive and not self._must_close
        start = render_stream(response, head, cors, date, keep_alive=keep_alive)
        if not transport.is_closing():
            transport.write(self._skip_early_bytes(start))

    def _enter_stream(self) -> None:
        self._state = _STREAM

    def send(self, part: bytes) -> None:
        if self._head is None:
            return
        unchecked_bytes = LARGE_WRITE_BYTES if self.write_paused else MAX_UNCHECKED_CHUNK_BYTES
        is_large = len(part) > unchecked_bytes
        if is_large and not self._limiter.memory.can_reserve(
            len(part), low_priority=True, address=self.address
        ):
            # The remaining memory is for responses to requests, which rank above streams.
            self.abort()
            return
        if self._head.minor:  # HTTP/1.0 has no chunked encoding.
            part, self._missing_chunk_bytes = frame_part(part, self._missing_chunk_bytes)
        self.write(part)

    def end(self, part: bytes = b"") -> None:
        head = self._head
        # If the client has just left, the writes that are pipelined behind this must still follow.
        if self._transport is None or self._state is State.CLOSING or head is None:
            return
        if head.minor:
            part = chunk(part) + LAST_CHUNK if part else LAST_CHUNK
        self.write(part)
        # In HTTP/1.0, only closing the connection marks the end of the body.
        self.finish_response(keep_alive=head.minor > 0 and head.fields.keep_alive)

    def write(self, data: bytes | memoryview) -> None:
        """Sends bytes of a response that is already serialized, such as a proxied one."""
        if len(data) > LARGE_WRITE_BYTES and not self._limiter.memory.can_reserve(
            len(data), address=self.address
        ):
            self.abort()
        else:
            self._write(data)

    def _write(self, data: bytes | memoryview) -> None:
        transport = self._transport
        if transport is None or transport.is_closing():
            return
        self._has_written = True
        transport.write(self._skip_early_bytes(data) if self._early_bytes else data)
        if self.write_paused:
            self._update_reservation()

    def finish_response(self, *, keep_alive: bool) -> None:
        """Completes a response sent with `write`. Closes the connection unless `keep_alive`."""
        if keep_alive and not self._must_close:
            self._finish()
        else:
            self._close_gracefully(b"")

    async def drained(self) -> None:
        if self.write_paused and self._transport is not None:
            self._drained = asyncio.get_running_loop().create_future()
            await self._drained

    def _notify_drained(self) -> None:
        drained = self._drained
        self._drained = None
        if drained is not None and not drained.done():
            drained.set_result(None)

    def _cancel(self) -> None:
        """Notifies the handler, at most once, that the client no longer waits for the response."""
        callback = self.on_disconnect
        self.on_disconnect = None
        if callback is not None:
            callback()
