"""Connects the HTTP API to the member's listener, which is in _listener/.

`ClientHandler` applies the rules of routing.py, and tells a server how much of a body to read and
when a request may start. The aiohttp application asks it too. Its method `serve` is the way of
--http-server=builtin, on which a request for /v2/keys or for a route's `shortcut` needs no task.
"""

import re
from collections.abc import Callable, Iterable
from contextlib import AsyncExitStack
from functools import partial
from typing import Any, Final

from vard_http._api.common.request import Credentials, Request, Response
from vard_http._api.common.route_table import Route
from vard_http._api.http import routing
from vard_http._api.http.calls import Body, call_route, credentials_of, request_of, run_websocket
from vard_http._api.http.routing import Match
from vard_http._api.http.service import Service, serve_keys
from vard_http._api.http.sites import Reach, plain_reach
from vard_http._api.http.streaming import is_finite, is_streamed, send_body
from vard_http._api.v2.backend import MemberBackend
from vard_http._api.v2.execution import StartWatch
from vard_http._api.v2.keys import Get, KeysRequest, Watch, parse_keys_head
from vard_http._api.v2.repeated_gets import RepeatedGets
from vard_http._api.v2.watches import open_watch
from vard_http._gocompat.urls import UrlError
from vard_http._listener import (
    BadRequest,
    ConnectionLimiter,
    Head,
    Http1Connection,
    MemoryBudget,
    RequestHandler,
    ResponseWriter,
)
from vard_http._listener.body import ReadPart
from vard_http._listener.departure import is_write
from vard_http._listener.fairness import costs
from vard_http._listener.fairness.lanes import QUORUM_READ, http_lane
from vard_http._listener.fairness.queues import Flow, Ticket
from vard_http._listener.handler import (
    HEAD_CACHE_ENTRIES,
    MAX_CACHED_HEAD_BYTES,
    TOO_MANY_REQUESTS,
    Http2Factory,
    Routed,
)
from vard_http._listener.listeners import BoundSocket, serve
from vard_http._listener.tls import TlsContexts
from vard_http._listener.websocket import wants_websocket

type Destination = KeysRequest | Match | Response
"""A request is for /v2/keys or for another route, or else a rule has chosen its response."""

type _KeylessHeads = dict[bytes, tuple[Head, KeysRequest, bytes]]
"""Maps a head without its key to a request that had it, and to the rest of its target."""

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
        self._is_monitoring = monitoring
        self._keyless_heads: tuple[_KeylessHeads, _KeylessHeads] = ({}, {})
        """The second is for TLS. In `head_cache`, many distinct keys would displace these."""
        if type(service.backend) is MemberBackend:  # The others keep their keys in a v3 store.
            self.repeater = RepeatedGets(service.v2_api, self.cors, self.clock)

    def parse_and_route(self, raw: bytes, secure: bool) -> Routed:
        """Also caches the same request without its key, from which that for any key follows."""
        if routed := self.route_like_cached(raw, secure):
            return routed
        head, route = super().parse_and_route(raw, secure)
        is_cached = type(route) is KeysRequest and raw in self.head_cache[secure]
        if is_cached and (plain := _PLAIN_KEY.match(raw)):
            keyless = self._keyless_heads[secure]
            if len(keyless) >= HEAD_CACHE_ENTRIES:
                keyless.clear()
            query = head.target[len(route.path) :]
            keyless[plain[1] + raw[plain.end() :]] = head, route, query
        return head, route

    def route_like_cached(self, raw: bytes, secure: bool) -> Routed | None:
        """Takes a cached request for another key. A client's heads often differ only in that."""
        plain = _PLAIN_KEY.match(raw) if len(raw) <= MAX_CACHED_HEAD_BYTES else None
        if plain is None:
            return None
        similar = self._keyless_heads[secure].get(plain[1] + raw[plain.end() :])
        if similar is None:
            return None
        head, route, query = similar
        route = route.for_key(plain[2])
        routed = head.with_target(route.path + query), route
        self.remember(raw, secure, routed)
        return routed

    def find_route(self, head: Head, *, secure: bool) -> Destination:
        try:
            return self.destination_of(head, Reach.TLS if secure else self._plain)
        except UrlError as error:
            raise BadRequest("400 Bad Request") from error

    def destination_of(self, head: Head, reach: Reach, prefix: bytes = b"") -> Destination:
        """Applies the rules to a request for the API at `prefix`. Raises UrlError."""
        request = (self._service, head.method, head.target, head.fields.headers, reach)
        if self._is_monitoring:
            return routing.resolve_monitoring(*request)
        match = routing.resolve_client(*request, prefix)
        if type(match) is Match and match.route.handler is serve_keys:
            return parse_keys_head(head.method, match.path, match.query, head.fields.content_type)
        return match

    def route_of(self, match: KeysRequest | Match) -> Route:
        route = match.route if isinstance(match, Match) else self._service.keys_route
        assert route is not None
        return route

    def body_limit(self, head: Head, match: KeysRequest | Match) -> int:
        return routing.body_limit(self.route_of(match), head.method, head.fields.content_type)

    def take_ticket(
        self,
        head: Head,
        match: KeysRequest | Match,
        body: bytes | bytearray,
        flow: Flow,
        now: float,
    ) -> Ticket | None:
        if not isinstance(match, KeysRequest):
            cost = match.route.cost(body)
            if cost == costs.EXEMPT:
                return None
            lane = http_lane(head.method, match.path, match.query, body)
            return flow.in_lane(lane).request(cost, now)
        read = match.read
        if read is not None:
            if not (type(read) is Get and read.quorum):
                return None  # A local read or a watch leaves no work for Raft.
            flow = flow.in_lane(QUORUM_READ)
        return flow.request(costs.REQUEST + (len(body) + len(match.query)) * costs.PER_BYTE, now)

    def timeout_response(self, match: KeysRequest | Match) -> Response:
        return self._service.timeout_response(self.route_of(match))

    def overload_response(self, memory: MemoryBudget, flow: Flow, address: str) -> Response | None:
        if self._service.memory.saturated and not memory.spares(address):
            return TOO_MANY_REQUESTS
        return super().overload_response(memory, flow, address)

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
        """Serves a request directly. By default, a subclass passes it to the application."""
        credentials = credentials_of(head, writer)
        if isinstance(match, KeysRequest):
            self._serve_keys(match, body, credentials, writer)
            return
        route = match.route
        request = request_of(head, match, body, credentials, writer)
        if isinstance(request, Response):
            writer.respond(request)
        elif route.shortcut and (cancel := route.shortcut(request, partial(self._send, writer))):
            writer.on_disconnect = cancel
        else:
            self.spawn(self._call_endpoint(head, route, request, writer), writer)

    def _serve_keys(
        self, match: KeysRequest, body: Any, credentials: Credentials, writer: ResponseWriter
    ) -> None:
        watch: StartWatch = _no_watch
        if type(match.read) is Watch:
            watch = partial(self._start_watch, credentials, writer)
        self._service.v2_api.handle_keys(match, body, credentials, writer.respond, watch, writer)

    def _start_watch(self, credentials: Credentials, writer: ResponseWriter, watch: Watch) -> None:
        events = open_watch(self._service.v2_api, watch, credentials)
        if isinstance(events, Response):
            writer.respond(events)
            return
        writer.on_disconnect = events.cancel
        writer.begin(Response(200, events.headers))
        events.begin(writer)

    def _send(self, writer: ResponseWriter, response: Response) -> None:
        """Sends the response of a shortcut."""
        if is_streamed(response):
            self.stream(response, writer)
        else:
            writer.respond(response)

    def stream(self, response: Response, writer: ResponseWriter) -> None:
        self.spawn(self._stream(response, writer), writer)
        # A task that is cancelled before its start would not release the body's source.
        writer.on_disconnect = None

    async def _stream(self, response: Response, writer: ResponseWriter) -> None:
        if is_finite(response):
            writer.on_disconnect = None
        writer.begin(response)
        await send_body(self._service, response, writer)

    async def _call_endpoint(
        self, head: Head, route: Route, request: Request, writer: ResponseWriter
    ) -> None:
        """Calls the route's handler and sends its response, or upgrades to a WebSocket."""
        if (
            route.websocket is not None
            and wants_websocket(head.method, request.headers)
            and isinstance(writer, Http1Connection)  # HTTP/2 has no upgrades.
        ):
            response = await routing.answer_handshake(self._service, route, request)
            if response.status == 101:
                await run_websocket(writer, response.pairs, route, request, head.memory_bytes)
                return
        else:
            response = await call_route(self._service, route, request)
        if is_streamed(response):
            await self._stream(response, writer)
        else:
            writer.respond(response)


type MakeHandler = Callable[..., ClientHandler]

type ConfigureApp = Callable[[Any], object]
"""Extends a `web.Application`. That type is not named, because aiohttp is imported late."""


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
