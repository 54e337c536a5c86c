"""Serves the application of app.py with aiohttp's server (--http-server=aiohttp).

The built-in listener accepts each connection, and hands it to aiohttp unless it is HTTP/2, which
aiohttp does not speak. So gRPC shares the port, and TLS and the limits on connections and memory
are the same with either server.
"""

import asyncio
from collections.abc import Iterable
from contextlib import AsyncExitStack
from functools import partial
from typing import Any, Final

from aiohttp import StreamReader, web
from aiohttp.http import HttpProcessingError
from aiohttp.typedefs import Handler

from vard_http._apis.httpapi.aiohttp_io import ON_FRAME, head_size
from vard_http._apis.httpapi.app import HANDLER_ARGS, PEER_NAMES, Member, create_app, is_whole_write
from vard_http._apis.httpapi.handler import ClientHandler
from vard_http._base.util.logger import Logger
from vard_http._member.net import BoundSocket, ConnectionLimiter, serve
from vard_http._member.net.addresses import remote_host
from vard_http._member.net.body import CHUNK_ALLOWANCE_BYTES, MAX_EXCESS_BYTES
from vard_http._member.net.departure import DEADLINE_SECONDS, DiscardingTransport
from vard_http._member.net.handler import HEAD_TIMEOUT_SECONDS, Http2Factory
from vard_http._member.net.http1_handover import Http1Handover
from vard_http._member.net.limits import UpgradedProtocol
from vard_http._member.net.tls import TlsContexts, peer_common_names

log = Logger("wire")

SHUTDOWN_TIMEOUT_SECONDS: Final = 1.0

MAX_KEPT_HEAD_BYTES: Final = 32 << 10
"""aiohttp keeps a head until the next request, so a larger one is its connection's last."""

_MAX_BYTES_PER_DATA_BYTE: Final = CHUNK_ALLOWANCE_BYTES + 5
"""This is the most that `net/body.py` allows: the 5 are twice the byte, itself, and a CRLF."""


async def serve_with_aiohttp(
    member: Member,
    listening: Iterable[BoundSocket],
    security: TlsContexts,
    limiter: ConnectionLimiter,
    *,
    http2_factory: Http2Factory | None = None,
) -> AsyncExitStack:
    """Starts serving clients on `listening`, including those that have already connected.

    HTTP/2 connections are served as by `serve_clients`. Closing the returned stack closes the
    listeners and aborts all connections.
    """
    app = create_app(member)
    app.middlewares.insert(0, _notify_connection)
    runner = web.AppRunner(
        app, handler_cancellation=True, shutdown_timeout=SHUTDOWN_TIMEOUT_SECONDS
    )
    await runner.setup()
    assert runner.server is not None
    stack = AsyncExitStack()
    stack.push_async_callback(runner.cleanup)
    stack.callback(limiter.close)
    make_connection = partial(
        Http1Handover,
        ClientHandler(member.service, http2_factory=http2_factory),
        limiter,
        partial(_Connection, runner.server, limiter, member.service.client_cert_auth),
    )
    for listener in await serve(listening, make_connection, security):
        stack.callback(listener.close)
    return stack


@web.middleware
async def _notify_connection(request: web.Request, handler: Handler) -> web.StreamResponse:
    """Passes the client's certificate to the application, and reports the request's duration."""
    connection = request.protocol
    assert isinstance(connection, _Connection)
    request[PEER_NAMES] = connection.peer_names
    request[ON_FRAME] = connection.release_input
    connection.begin_request(request.content)
    connection.current = request, asyncio.current_task()
    try:
        if connection.has_left and not is_whole_write(request):
            if not request.content.is_eof():
                connection.abort()  # aiohttp would wait for the rest of the body.
            return web.Response()
        response = await handler(request)
    except asyncio.CancelledError:
        if not connection.has_left:
            raise
        return web.Response()  # Only this read is dropped, and not the requests behind it.
    finally:
        connection.end_request()
    if head_size(request) > MAX_KEPT_HEAD_BYTES:
        response.force_close()
    return response


class _Connection(web.RequestHandler, UpgradedProtocol):
    """Extends aiohttp's connection to hold a slot of `limiter`, and to count towards its budget.

    It reserves what aiohttp buffers: heads, pipelined requests, WebSocket frames and unsent bytes.
    The application reserves the bodies.

    If the client leaves while a write or a pipelined request is waiting, aiohttp is not told until
    those have been executed (`net/departure.py`).
    """

    def __init__(
        self, server: web.Server, limiter: ConnectionLimiter, client_cert_auth: bool
    ) -> None:
        options: dict[str, Any] = {**HANDLER_ARGS, "access_log": None}
        super().__init__(server, loop=asyncio.get_running_loop(), **options)
        self.peer_names: tuple[bytes, ...] = ()
        self.current: tuple[web.Request, asyncio.Task[Any] | None] | None = None
        """The request that the application has, and the task of its handler."""
        self.has_left = False
        """True while requests are executed without their client."""
        self._limiter = limiter
        self._client_cert_auth = client_cert_auth
        self._socket: asyncio.Transport | None = None
        """This outlives `transport`, which aiohttp drops while unsent bytes may still wait."""
        self._body: StreamReader | None = None
        self._address = ""
        self._is_handling = False
        self._unhandled_bytes = 0
        self._begun_requests = 0
        self._is_aborted = False
        self._incoming_body: StreamReader | None = None
        """That of the latest request that aiohttp has parsed, until its end."""
        self._incoming_bytes = 0
        """This many bytes of it were received, with their framing."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        self._socket = self.transport
        self._address = remote_host(transport)
        if self._client_cert_auth and transport.get_extra_info("sslcontext") is not None:
            self.peer_names = peer_common_names(transport)

    def connection_lost(self, exc: BaseException | None) -> None:
        if not self._continue_without_client():
            self._close_for_good(exc)

    def _continue_without_client(self) -> bool:
        """Replaces the lost transport, if there may be writes to execute. Returns True if so."""
        if self.has_left:
            return True
        # aiohttp has no task or no transport once it has closed the connection itself.
        if self._is_aborted or self.transport is None or self._task_handler is None:
            return False
        request, task = self.current or (None, None)
        is_writing = request is not None and is_whole_write(request)
        if not (is_writing or self._has_waiting_requests):
            return False
        if task is not None and not is_writing:
            task.cancel()
        self.has_left = True
        self._socket = self.transport = DiscardingTransport(self.transport, self._close_for_good)
        if self.writing_paused:
            self.resume_writing()
        self._update_reservation()
        return True

    @property
    def _has_waiting_requests(self) -> bool:
        return self._request_count > self._begun_requests

    def _close_for_good(self, exc: BaseException | None) -> None:
        self.has_left = False
        self._socket = None
        # These refer back to this connection.
        self._body = None
        self._incoming_body = None
        self._limiter.remove(self)
        self._limiter.memory.release(self)
        super().connection_lost(exc)

    def data_received(self, data: bytes) -> None:
        if data and (self._body is None or self._body.is_eof()):
            self._unhandled_bytes += len(data)
            self._update_reservation()
        super().data_received(data)
        self._limit_framing(len(data))

    def _limit_framing(self, size: int) -> None:
        """Fails a body that is mostly chunk extensions, which aiohttp's parser skips endlessly.

        Only the reads that are entirely within one body are counted.
        """
        body = self._messages[-1][1] if self._messages else self._incoming_body
        if body is None or body.is_eof():
            self._incoming_body = None
        elif body is not self._incoming_body:
            self._incoming_body = body
            self._incoming_bytes = 0
        else:
            self._incoming_bytes += size
            allowed = _MAX_BYTES_PER_DATA_BYTE * body.total_bytes + MAX_EXCESS_BYTES
            if self._incoming_bytes > allowed:
                body.set_exception(web.RequestPayloadError("too much non-data"))

    def pause_writing(self) -> None:
        super().pause_writing()
        self._update_reservation()

    def resume_writing(self) -> None:
        super().resume_writing()
        self._update_reservation()

    def abort(self) -> None:
        """Closes the connection immediately."""
        self._is_aborted = True
        if self._socket is not None:
            self._socket.abort()

    def begin_request(self, body: StreamReader) -> None:
        """Records that the application has taken over the bytes that were received so far."""
        self._body = body
        self._begun_requests += 1
        self._is_handling = True
        self.release_input()

    def end_request(self) -> None:
        """Records that the connection is about to wait for the next request."""
        self._is_handling = False
        self.current = None
        self.release_input()
        if self._socket is not None and self._socket.is_closing():
            # Writing the response would fail, and aiohttp would drop the requests behind it.
            self._continue_without_client()
        if self.has_left and not self._has_waiting_requests:
            self.abort()

    def release_input(self) -> None:
        """Stops counting the bytes that were received so far."""
        self._unhandled_bytes = 0
        self._update_reservation()

    def handle_error(
        self,
        request: web.BaseRequest,
        status: int = 500,
        exc: BaseException | None = None,
        message: str | None = None,
    ) -> web.StreamResponse:
        if isinstance(exc, HttpProcessingError):
            exc.__traceback__ = None  # It makes a cycle with the frame that holds the input.
        return super().handle_error(request, status, exc, message)

    def log_exception(self, *_: Any, **details: Any) -> None:
        """Logs aiohttp's errors, except for malformed requests, whose text may hold passwords."""
        error = details.get("exc_info")
        if not isinstance(error, HttpProcessingError | web.RequestPayloadError):
            log.error("a request failed", exc_info=error)

    def _update_reservation(self) -> None:
        if self._socket is None:
            return
        size = self._unhandled_bytes
        awaits_head = size > 0 and not (self._is_handling or self.writing_paused)
        if self.writing_paused:
            size += self._socket.get_write_buffer_size()
        timeout = HEAD_TIMEOUT_SECONDS if awaits_head else None
        if self.has_left:
            timeout = DEADLINE_SECONDS
        self._limiter.memory.reserve(self, size, timeout, address=self._address)
