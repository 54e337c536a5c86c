"""Lets another HTTP/1 server, which is aiohttp's, serve the ordinary requests of a connection.

`Http1Handover` keeps the socket, and reads each request as any connection does. So the limits, the
client's turn, a half-close and a client that leaves follow the same rules with either server. Once
an ordinary request (http1_ordinary.py) has arrived whole, it is passed to the other server's
protocol, which writes the response. The connection's own handler serves everything else: HTTP/2,
WebSockets, duplex requests, and what only Go's parser accepts.
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any, cast

from vard_http._listener.connection import Http1Connection
from vard_http._listener.handler import RequestHandler
from vard_http._listener.http1 import Head
from vard_http._listener.http1_ordinary import standard_form
from vard_http._listener.http1_writer import State
from vard_http._listener.limits import ConnectionLimiter, UpgradedProtocol
from vard_http._listener.responses import Response


class Http1Handover(Http1Connection):
    """Passes ordinary requests to a protocol from `make_protocol`, if `handler` calls `hand_over`.

    That protocol gets one head at a time, and the body from `take_request`, which saves two copies.
    It has to call `HandoverTransport.end_response` after each response, and to cancel its work
    when its connection is lost.
    """

    __slots__ = ("_handed_body", "_inner", "_make_protocol", "cors")

    def __init__(
        self,
        handler: RequestHandler,
        limiter: ConnectionLimiter,
        make_protocol: Callable[[], asyncio.Protocol],
    ) -> None:
        super().__init__(handler, limiter)
        self.cors = handler.cors
        self._make_protocol = make_protocol
        self._handed_body = b""
        self._inner: HandoverTransport | None = None

    def take_request(self) -> tuple[Head, Any, bytes]:
        """Returns the head, the route and the body of the request that was handed over."""
        assert self._head is not None
        body = self._handed_body
        self._handed_body = b""
        return self._head, self._route, body

    def hand_over(self, body: bytes) -> bool:
        """Passes the current request to the other server. Returns False if it is not ordinary."""
        head = self._head
        assert head is not None
        keep_alive = head.fields.keep_alive and not self._must_close
        request = standard_form(head, keep_alive=keep_alive)
        if request is None:
            return False
        inner = self._inner
        if inner is None or inner.is_closing():
            assert self._transport is not None
            inner = self._inner = HandoverTransport(self, self._transport, self._make_protocol())
        self.on_disconnect = inner.disconnect
        self._handed_body = body
        inner.deliver(request)
        return True

    def write_part(self, data: bytes) -> None:
        """Sends bytes of the other server's response."""
        if self.ticket is not None:
            self.ticket.release()
        self.write(data)

    def write_last(self, data: bytes, *, keep_alive: bool) -> None:
        """Sends the last bytes of the other server's response, and ends the exchange."""
        if self.ticket is not None:
            self.ticket.release()
        if not keep_alive or self._has_written:
            self.write(data)
            self.finish_response(keep_alive=keep_alive)
        elif self._buffer or not self._limiter.outbox.defer(self._id, self._write_success, data):
            self._write_success(data)

    def continue_body(self, body: bytes | bytearray, *, keep_alive: bool) -> None:
        """Sends the long body of a response whose head the other server has just written."""
        self._take_back()
        self._handler.spawn(self._write_in_slices((body,), keep_alive=keep_alive), self)

    def continue_stream(
        self, send_body: Callable[[], Awaitable[None]], *, is_endless: bool
    ) -> None:
        """Runs the rest of a streamed response whose head the other server has just written.

        `send_body` calls `send` and `end`. If it `is_endless`, it is cancelled when the client
        leaves or half-closes. An open watch then takes no memory in the other server.
        """
        self._take_back()
        self._handler.spawn(self._stream(send_body, is_endless), self)
        # A task that is cancelled before its start would not release the body's source.
        self.on_disconnect = None

    def _take_back(self) -> None:
        assert self._inner is not None
        self.write_part(self._inner.take_held())
        self._inner.detach()
        self._inner = None

    async def _stream(self, send_body: Callable[[], Awaitable[None]], is_endless: bool) -> None:
        if is_endless:
            self.on_disconnect = cast("asyncio.Task[None]", asyncio.current_task()).cancel
        if self._transport is None:
            self._cancel()
        elif self._state is State.HANDLING:
            self._enter_stream()
        await send_body()

    def _respond_to_head(self, response: Response) -> None:
        # The other server comes to the same response, unless it is about this connection's state.
        is_routed = response is self._route and not self._has_left
        if not (is_routed and self.hand_over(b"")):
            self.respond(response)

    def connection_lost(self, exc: Exception | None) -> None:
        super().connection_lost(exc)
        if self._transport is None:  # Otherwise it still executes the client's writes.
            self._disconnect_inner()

    def _upgrade(self, protocol: UpgradedProtocol) -> None:
        self._disconnect_inner()
        super()._upgrade(protocol)

    def _disconnect_inner(self) -> None:
        if self._inner is not None:
            self._inner.disconnect()
            self._inner = None


class HandoverTransport(asyncio.Transport):
    """Connects the other server's protocol to an `Http1Handover`, in place of a socket.

    Either side may close it between two requests, and the next request gets a new one. It never
    pauses the protocol: the connection counts unsent bytes, and sends every long or streamed body.
    """

    __slots__ = ("_held", "_is_busy", "_protocol", "connection")

    def __init__(
        self, connection: Http1Handover, socket: asyncio.BaseTransport, protocol: asyncio.Protocol
    ) -> None:
        # It has no "socket", because the listener has set that socket's options.
        super().__init__({name: socket.get_extra_info(name) for name in ("peername", "sslcontext")})
        self.connection = connection
        self._protocol: asyncio.Protocol | None = protocol
        self._held = b""
        self._is_busy = False
        """True from the delivery of a request until the end of its response."""
        protocol.connection_made(self)

    # For the connection.

    def deliver(self, request: bytes) -> None:
        """Gives the protocol the head of one request."""
        assert self._protocol is not None
        self._is_busy = True
        self._protocol.data_received(request)

    def take_held(self) -> bytes:
        """Returns the protocol's last write, if the connection has not got it yet."""
        held = self._held
        self._held = b""
        return held

    def disconnect(self) -> None:
        """Cancels the protocol's request, if it has one, and discards whatever it still writes."""
        protocol = self._protocol
        self._protocol = None
        self._is_busy = False
        if protocol is not None:
            protocol.connection_lost(None)

    def detach(self) -> None:
        """Does the same as `disconnect`, but lets the protocol's current step finish first."""
        self._is_busy = False
        if self._protocol is not None:
            asyncio.get_running_loop().call_soon(self._protocol.connection_lost, None)
            self._protocol = None

    # For the protocol.

    def write(self, data: Any) -> None:
        if not self._is_busy:
            return
        # A short response is one write, which waits for `end_response` to join the outbox.
        if self._held:
            self.connection.write_part(self._held)
        self._held = data

    def end_response(self, *, keep_alive: bool) -> None:
        """Lets the connection go on with its next request, or close unless `keep_alive`."""
        if self._is_busy:
            self._is_busy = False
            self.connection.write_last(self.take_held(), keep_alive=keep_alive)

    def get_write_buffer_size(self) -> int:
        return self.connection.unsent_bytes

    def pause_reading(self) -> None:
        """Does nothing, because the whole request has arrived."""

    resume_reading = pause_reading

    def is_closing(self) -> bool:
        return self._protocol is None

    def close(self) -> None:
        """Closes this transport. The client's connection stays open, unless a response is cut."""
        if self._is_busy:
            self.connection.abort()
        self.detach()

    abort = close
