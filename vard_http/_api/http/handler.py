"""Connects the HTTP API to the member's listener, which is in _listener/.

It applies the rules of routing.py, and tells the listener what a request costs. Requests for
/v2/keys take a fast path that needs no task, because they are frequent. So do those that a route's
`shortcut` accepts.
"""

import re
from collections.abc import Callable, Iterable
from contextlib import AsyncExitStack
from functools import partial
from typing import Any, Final

from vard_http._api.common.request import Credentials, Request, Response, message_response
from vard_http._api.common.route_table import Route
from vard_http._api.http import routing
from vard_http._api.http.routing import Match
from vard_http._api.http.service import Service, serve_keys
from vard_http._api.http.sites import Reach, plain_reach
from vard_http._api.http.streaming import is_streamed, send_stream
from vard_http._api.v2.execution import StartWatch
from vard_http._api.v2.keys import Get, KeysRequest, Watch, parse_keys_head
from vard_http._api.v2.keys_handler import start_watch
from vard_http._gocompat.urls import UrlError
from vard_http._listener import (
    BadRequest,
    BrokenBody,
    ConnectionLimiter,
    Head,
    Http1Connection,
    RequestHandler,
    ResponseWriter,
)
from vard_http._listener.body import ReadPart
from vard_http._listener.departure import is_write
from vard_http._listener.fairness import costs
from vard_http._listener.fairness.lanes import QUORUM_READ, WRITE, Lane, http_lane
from vard_http._listener.handler import (
    MAX_CACHED_HEAD_BYTES,
    TOO_MANY_REQUESTS,
    Http2Factory,
    Routed,
)
from vard_http._listener.listeners import BoundSocket, serve
from vard_http._listener.tls import TlsContexts
from vard_http._listener.websocket import accept_headers, wants_websocket

Body = bytes | BrokenBody | ReadPart
"""A duplex request has a function that reads its body."""

_PLAIN_KEY: Final = re.compile(rb"([A-Z]+ /v2/keys)((?:/(?!\.)[^\0- \x7f%/?]+)+)(?=[ ?])")
"""Matches the start of a request for a key that needs neither decoding nor cleaning."""


def _no_watch(watch: Watch) -> None:
    raise AssertionError("only the head of a request can ask for a watch")


class ClientHandler(RequestHandler):
    """Routes and serves client requests. With `monitoring`, it serves --listen-metrics-urls."""

    def __init__(
        self,
        service: Service,
        plain: Reach = Reach.NETWORK,
        *,
        monitoring: bool = False,
        http2_factory: Http2Factory | None = None,
    ) -> None:
        """Serves one socket, whose requests without TLS have the reach `plain`."""
        super().__init__(
            (service.monitoring_sites if monitoring else service.sites).cors,
            service.clock,
            client_cert_auth=service.client_cert_auth,
            http2_factory=http2_factory,
        )
        self._service = service
        self._plain = plain
        self._resolve = routing.resolve_monitoring if monitoring else routing.resolve_client

    def parse_and_route(self, raw: bytes, secure: bool) -> Routed:
        """Also caches the same request for the root, from which that for any key follows."""
        if routed := self.route_like_cached(raw, secure):
            return routed
        head, route = super().parse_and_route(raw, secure)
        is_cached = type(route) is KeysRequest and raw in self.head_cache[secure]
        if is_cached and (plain := _PLAIN_KEY.match(raw)):
            self.remember(plain[1] + raw[plain.end() :], secure, (head, route.for_key(b"")))
        return head, route

    def route_like_cached(self, raw: bytes, secure: bool) -> Routed | None:
        """Takes the cached request for the root. A client's heads often differ only in the key."""
        plain = _PLAIN_KEY.match(raw) if len(raw) <= MAX_CACHED_HEAD_BYTES else None
        if plain is None:
            return None
        root = self.head_cache[secure].get(plain[1] + raw[plain.end() :])
        if root is None or type(root[1]) is not KeysRequest:
            return None
        routed = root[0], root[1].for_key(plain[2])
        self.remember(raw, secure, routed)
        return routed

    def find_route(self, head: Head, *, secure: bool) -> Response | KeysRequest | Match:
        reach = Reach.TLS if secure else self._plain
        try:
            match = self._resolve(
                self._service, head.method, head.target, head.fields.headers, reach
            )
        except UrlError as error:
            raise BadRequest("400 Bad Request") from error
        if type(match) is Match and match.route.handler is serve_keys:
            return parse_keys_head(head.method, match.path, match.query, head.fields.content_type)
        return match

    def body_limit(self, head: Head, match: KeysRequest | Match) -> int:
        route = match.route if isinstance(match, Match) else self._service.keys_route
        assert route is not None
        return routing.body_limit(route, head.method, head.fields.content_type)

    def cost(self, match: KeysRequest | Match, body: bytes | bytearray) -> float:
        if not isinstance(match, KeysRequest):
            return match.route.cost(body)
        read = match.read
        if read is None or (type(read) is Get and read.quorum):
            return costs.REQUEST + (len(body) + len(match.query)) * costs.PER_BYTE
        return costs.EXEMPT  # A local read or a watch leaves no work for Raft.

    def lane(self, head: Head, match: KeysRequest | Match, body: bytes | bytearray) -> Lane:
        if isinstance(match, KeysRequest):
            return WRITE if match.read is None else QUORUM_READ
        return http_lane(head.method, match.path, match.query, body)

    def timeout_response(self, match: KeysRequest | Match) -> Response:
        route = match.route if isinstance(match, Match) else self._service.keys_route
        return self._service.timeout_response(route)

    def overload_response(self) -> Response | None:
        return TOO_MANY_REQUESTS if self._service.memory.saturated else None

    def may_wait_forever(self, match: object) -> bool:
        return isinstance(match, Match) and match.route.may_wait_forever

    def is_write(self, head: Head, match: KeysRequest | Match) -> bool:
        return is_write(head.method, match.path)

    def is_duplex(self, head: Head, match: KeysRequest | Match) -> bool:
        return isinstance(match, Match) and match.route.is_duplex and head.method == b"POST"

    def serve_duplex(
        self, head: Head, match: Match, read_part: ReadPart, writer: ResponseWriter
    ) -> None:
        self.serve(head, match, read_part, writer)

    def serve(
        self, head: Head, match: KeysRequest | Match, body: Body, writer: ResponseWriter
    ) -> None:
        """Serves a request directly. By default, a subclass leaves that to aiohttp's router."""
        if isinstance(match, KeysRequest):
            self.serve_keys(head, match, body, writer)
        else:
            self.serve_route(match.route, head, match, body, writer)

    def serve_keys(self, head: Head, match: KeysRequest, body: Any, writer: ResponseWriter) -> None:
        """Reads, writes or watches a key of /v2/keys."""
        v2_api = self._service.v2_api
        fields = head.fields
        credentials = Credentials(
            fields.authorization, writer.peer_names, writer.address, fields.agent
        )
        watch: StartWatch = _no_watch
        if type(match.read) is Watch:
            watch = partial(start_watch, v2_api, credentials=credentials, writer=writer)
        v2_api.handle_keys(match, body, credentials, writer.respond, watch, writer)

    def serve_route(
        self, route: Route, head: Head, match: Match, body: Body, writer: ResponseWriter
    ) -> None:
        """Calls the shortcut or the handler of any other route."""
        read_part = None
        if isinstance(body, BrokenBody):
            if self.body_limit(head, match):
                # v3 would execute an empty body as a request with default fields.
                writer.respond(message_response(400, f"failed to read request body: {body.error}"))
                return
            body = b""
        elif not isinstance(body, bytes):
            read_part, body = body, b""
        request = Request(
            head.method,
            match.path,
            match.query,
            head.fields.headers,
            body,
            writer.peer_names,
            writer.address,
            read_part=read_part,
            ticket=writer.ticket,
            departure=writer.departure,
        )
        if (
            route.shortcut is not None
            and read_part is None
            and len(body) <= route.max_body
            and (cancel := route.shortcut(request, partial(self._send, writer)))
        ):
            writer.on_disconnect = cancel
        else:
            self.spawn(self._call_endpoint(head, route, request, writer), writer)

    def _send(self, writer: ResponseWriter, response: Response) -> None:
        """Sends the response of a shortcut."""
        if is_streamed(response):
            self.stream(response, writer)
        else:
            writer.respond(response)

    def stream(self, response: Response, writer: ResponseWriter) -> None:
        self.spawn(send_stream(self._service, response, writer), writer)
        # A task that is cancelled before its start would not release the body's source.
        writer.on_disconnect = None

    async def _call_endpoint(
        self, head: Head, route: Route, request: Request, writer: ResponseWriter
    ) -> None:
        """Calls the route's handler and sends its response, or a 500 if it raises."""
        if (
            route.websocket is not None
            and wants_websocket(head.method, request.headers)
            and isinstance(writer, Http1Connection)  # HTTP/2 has no upgrades.
        ):
            await self._serve_websocket(route, request, writer, head.memory_bytes)
            return
        try:
            rejection = routing.check_body(route, head.method, request.body)
            response = rejection or await route.call(self._service, request)
        except Exception:
            response = routing.unexpected_error(self._service)
        if is_streamed(response):
            await send_stream(self._service, response, writer)
        else:
            writer.respond(response)

    async def _serve_websocket(
        self, route: Route, request: Request, connection: Http1Connection, head_bytes: int
    ) -> None:
        """Upgrades the connection and runs the route's WebSocket handler, unless it is rejected."""
        # Few members ever serve a WebSocket, so wsproto is not imported at start-up.
        from vard_http._listener.websocket_connection import WebSocketConnection

        assert route.websocket is not None
        if rejection := await routing.check_websocket(self._service, route, request):
            connection.respond(rejection)
            return
        socket = WebSocketConnection(connection.limiter, route.max_body, head_bytes)
        headers = accept_headers(request.headers, routing.subprotocol_of(request.headers))
        if connection.switch_protocols(headers, socket):
            await socket.serve(partial(route.websocket, request))


MakeHandler = Callable[..., ClientHandler]


async def serve_clients(
    service: Service,
    listening: Iterable[BoundSocket],
    security: TlsContexts,
    limiter: ConnectionLimiter,
    *,
    monitoring: bool = False,
    http2_factory: Http2Factory | None = None,
    make_handler: MakeHandler = ClientHandler,
) -> AsyncExitStack:
    """Starts serving clients on `listening`, including those that have already connected.

    HTTP/2 connections go to `http2_factory` and still count towards `limiter`. Closing the returned
    stack closes the listeners and aborts all connections, even open watches (v2 contract 1.5).
    """
    stack = AsyncExitStack()
    stack.callback(limiter.close)
    for bound in listening:
        reach = plain_reach(bound.socket.getsockname())
        handler = make_handler(service, reach, monitoring=monitoring, http2_factory=http2_factory)
        make_protocol = partial(Http1Connection, handler, limiter)
        (listener,) = await serve(
            [bound], make_protocol, security, one_at_a_time=limiter.evict_oldest
        )
        stack.callback(listener.close)
    return stack
