"""Adds gRPC calls to a client's HTTP/2 connection (_listener/http2_connection.py).

A request is gRPC if its content type says so. Any other is left to the base class.
"""

import asyncio
from math import inf
from typing import Final

from vard_http._api.v3.rpc.calls import CallTrace, parse_grpc_timeout
from vard_http._api.v3.rpc.grpc import GrpcServer
from vard_http._api.v3.rpc.grpc_call import GrpcCall
from vard_http._api.v3.rpc.grpc_pings import PingPolicy
from vard_http._api.v3.rpc.grpc_wire import OK_TRAILERS, RESPONSE_HEADERS
from vard_http._listener.handler import RequestHandler
from vard_http._listener.http2 import (
    Connection,
    DataReceived,
    Http2Error,
    RequestReceived,
    StreamEnded,
)
from vard_http._listener.http2_connection import Http2Connection
from vard_http._listener.http2_frames import ENHANCE_YOUR_CALM, PING, PROTOCOL_ERROR
from vard_http._listener.limits import ConnectionLimiter
from vard_http._util import clocks

_PING_PAYLOAD: Final = bytes(8)


class GrpcConnection(Http2Connection):
    """Serves a client's gRPC calls through `server`, and its other requests through `handler`."""

    # With 30 or more attributes in its `__dict__`, CPython needs 1.3 KB more for each instance.
    __slots__ = (
        "_pings",
        "_server",
        "deadlines",
        "has_user",
        "last_pinged_at",
        "max_message_bytes",
    )

    def __init__(
        self, server: GrpcServer, limiter: ConnectionLimiter, handler: RequestHandler | None = None
    ) -> None:
        common_fields = RESPONSE_HEADERS, OK_TRAILERS
        http2 = Connection(common_fields, b"grpc-timeout", server.read_head, limiter.max_streams)
        super().__init__(limiter, handler, http2)
        self._server = server
        self._by_certificate = server.limits.by_certificate
        self.max_message_bytes = server.limits.max_message_bytes
        self.deadlines = server.deadlines
        self.has_user = False
        self.last_pinged_at = 0.0
        self._pings = PingPolicy(server.limits.min_ping_time)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        self._server.connections.add(self)

    def connection_lost(self, exc: Exception | None) -> None:
        super().connection_lost(exc)
        self._server.connections.discard(self)

    def identify(self, user: str) -> None:
        """Counts all further requests as those of the first user whom a call has authenticated."""
        self.has_user = True
        if user != self.flow.client.identity.user:
            name = user.encode("utf-8", "surrogateescape")
            self.flow = self._limiter.fairness.new_flow(self.address, [name])

    # Keepalive.

    def ping(self) -> None:
        """Sends a keepalive PING."""
        self.last_pinged_at = self._loop.time()
        self.http2.output.add(PING, 0, 0, _PING_PAYLOAD)
        self.flush_soon()

    def _check_pings(self, count: int, *, idle: bool) -> None:
        # With TLS, etcd serves gRPC through Go's HTTP server, which has no policy for PINGs.
        if self.secure:
            return
        sent_parts = self.http2.output.sent_parts
        if self._pings.is_violated(count, sent_parts, self.last_received_at, idle=idle):
            self.http2.go_away(ENHANCE_YOUR_CALM, "too_many_pings")
            raise Http2Error("too many pings")

    def _pong_soon(self) -> None:
        self._server.pong_soon(self)

    # Events.

    def _handle_request(self, event: RequestReceived) -> None:
        """Starts the call for a new request."""
        route = event.head.route or self._server.resolve(event.head)
        if route is None:
            super()._handle_request(event)
            return
        timeout = event.varying_value  # This is the grpc-timeout header.
        try:
            if timeout is None:
                deadline = inf
            else:
                deadline = self.last_received_at + parse_grpc_timeout(timeout)
        except ValueError:
            self.http2.output.reset(event.stream, PROTOCOL_ERROR)
            return
        route.counters.started[route.api_version] += 1
        call = GrpcCall(
            self, event.stream, route, route.metadata, self.peer, CallTrace(clocks.monotonic())
        )
        self.calls[event.stream.id] = call
        error = route.error
        if event.stream.cancelled:
            # The request may have waited in the socket, and its client written a newer value since.
            call.close()
        elif error is not None:
            call.end(error)
        elif not call.begin(event.body):
            # Replay the body as if it had arrived separately. extendleft reverses the order.
            stream = event.stream
            self._events.extendleft((StreamEnded(stream), DataReceived(stream, event.body or b"")))
        if deadline < inf and not call.closed:
            self._server.set_deadline(call, deadline)
