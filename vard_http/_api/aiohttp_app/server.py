"""Serves the application of app.py on a member's own ports (--http-server=aiohttp).

The built-in listener accepts each connection, and passes its ordinary HTTP/1 requests to aiohttp's
server (`_listener/http1_handover.py`). So gRPC shares the port, and TLS, the limits and the rules
for unusual requests are the same with either server.
"""

import asyncio
import io
import socket
from collections.abc import Iterable
from contextlib import AsyncExitStack, closing, suppress
from functools import partial
from typing import Any, Final

import aiohttp
from aiohttp import web

from vard_http._api.aiohttp_app.app import HANDLER_ARGS, HasService, create_app
from vard_http._api.http.handler import ClientHandler
from vard_http._api.http.routing import Match
from vard_http._api.http.sites import plain_reach
from vard_http._api.v2.keys import KeysRequest
from vard_http._listener import (
    BoundSocket,
    BrokenBody,
    ConnectionLimiter,
    Head,
    ResponseWriter,
    serve,
)
from vard_http._listener.handler import Http2Factory
from vard_http._listener.http1_handover import HandoverTransport, Http1Handover
from vard_http._listener.tls import TlsContexts
from vard_http._replica import StartError
from vard_http._util.logger import Logger

log = Logger("wire")

SHUTDOWN_TIMEOUT_SECONDS: Final = 1.0

IDLE_SECONDS: Final = 10.0
"""After this long without a request, aiohttp frees what it keeps for a connection. The client's
connection stays open."""


async def serve_with_aiohttp(
    member: HasService,
    listening: Iterable[BoundSocket],
    security: TlsContexts,
    limiter: ConnectionLimiter,
    *,
    http2_factory: Http2Factory | None = None,
) -> AsyncExitStack:
    """Starts serving clients on `listening`, including those that have already connected.

    HTTP/2 connections are served as by `serve_clients`. Closing the returned stack closes the
    listeners and aborts all connections. Raises StartError if this version of aiohttp does not fit.
    """
    await _check_aiohttp()
    runner = web.AppRunner(
        create_app(member), handler_cancellation=True, shutdown_timeout=SHUTDOWN_TIMEOUT_SECONDS
    )
    await runner.setup()
    assert runner.server is not None
    stack = AsyncExitStack()
    stack.push_async_callback(runner.cleanup)
    stack.callback(limiter.close)
    make_protocol = partial(AiohttpProtocol, runner.server)
    for bound in listening:
        reach = plain_reach(bound.socket.getsockname())
        handler = HandoverHandler(member.service, reach, http2_factory=http2_factory)
        make_connection = partial(Http1Handover, handler, limiter, make_protocol)
        (listener,) = await serve([bound], make_connection, security)
        stack.callback(listener.close)
    return stack


class HandoverHandler(ClientHandler):
    """Passes ordinary HTTP/1 requests to aiohttp, and serves the others itself."""

    def serve(
        self,
        head: Head,
        match: KeysRequest | Match,
        body: bytes | BrokenBody,
        writer: ResponseWriter,
    ) -> None:
        if not (type(writer) is Http1Handover and type(body) is bytes and writer.hand_over(body)):
            super().serve(head, match, body, writer)


class AiohttpProtocol(web.RequestHandler):
    """Extends aiohttp's side of a connection to tell the listener when a response has ended."""

    __slots__ = ()

    def __init__(self, server: web.Server) -> None:
        options: dict[str, Any] = {**HANDLER_ARGS, "access_log": None}
        loop = asyncio.get_running_loop()
        super().__init__(server, loop=loop, keepalive_timeout=IDLE_SECONDS, **options)

    def log_access(
        self, request: web.BaseRequest, response: web.StreamResponse, time: float | None
    ) -> None:
        """Ends the exchange. aiohttp calls this after the last byte of each response."""
        self._end_response(keep_alive=bool(response.keep_alive))

    def _end_response(self, *, keep_alive: bool) -> None:
        if isinstance(self.transport, HandoverTransport):
            self.transport.end_response(keep_alive=keep_alive)

    def log_exception(self, *_: Any, **details: Any) -> None:
        """Logs an error of aiohttp's without its message, which may quote a request."""
        log.error("a request failed", error=type(details.get("exc_info")).__name__)


class _ProbeProtocol(AiohttpProtocol):
    """Notes whether the response's body had been produced when aiohttp reported its end."""

    is_produced = False
    has_ended = False

    def _end_response(self, *, keep_alive: bool) -> None:
        self.has_ended = self.is_produced


async def _check_aiohttp() -> None:
    """Raises StartError unless aiohttp calls `log_access` after a response.

    aiohttp does not document that. Without the call, each connection would hang after one request.
    """

    async def respond(request: web.BaseRequest) -> web.StreamResponse:
        response = web.StreamResponse()
        await response.prepare(request)
        await response.write(b"body")
        probe.is_produced = True
        return response

    probe = _ProbeProtocol(web.Server(respond))
    loop = asyncio.get_running_loop()
    ours, theirs = socket.socketpair()
    ours.setblocking(False)
    transport, _ = await loop.connect_accepted_socket(lambda: probe, theirs)
    with ours, closing(transport), suppress(ConnectionError):
        await loop.sock_sendall(ours, b"GET / HTTP/1.1\r\nHost: probe\r\nConnection: close\r\n\r\n")
        while await loop.sock_recv(ours, io.DEFAULT_BUFFER_SIZE):
            pass  # aiohttp closes the connection after its last step for this request.
    if not probe.has_ended:
        raise StartError(
            f"aiohttp {aiohttp.__version__} does not report the end of a response as earlier"
            " versions did. Install the version in constraints.txt, or use --http-server=builtin"
        )
