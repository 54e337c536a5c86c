"""Builds the aiohttp application that serves a member's whole HTTP API.

| paths                                    | serve                                             |
| ---------------------------------------- | ------------------------------------------------- |
| /v2/keys/...                             | v2's keys, with long polls and streams            |
| /v2/members, /v2/auth/..., /v2/stats/... | v2's membership, users and statistics             |
| /v3/kv/range, /v3/watch, ...             | v3 as JSON, with streams and WebSockets           |
| /health, /livez, /readyz, /metrics, ...  | monitoring                                        |
| /vard/...                                | backups, key history and reports                  |
| /ui/...                                  | the web UI                                        |

_server/routes.py lists each route with its methods, its handler and its guard. The middlewares
below run from top to bottom. Their rules are in routing.py, where the built-in listener finds them
too.
"""

import asyncio
from collections.abc import Mapping
from functools import partial
from typing import Final, Protocol

import msgspec
from aiohttp import web
from aiohttp.typedefs import Handler

from vard_http._apis.httpapi import routing
from vard_http._apis.httpapi.aiohttp_io import (
    CORS_HEADERS,
    SERVICE,
    RequestReservation,
    encode,
    head_size,
    read_body,
    read_part,
    respond,
    serve_websocket,
)
from vard_http._apis.httpapi.aiohttp_requests import OpenRequests
from vard_http._apis.httpapi.service import Service
from vard_http._apis.web.request import TEXT, Request, Response, not_found
from vard_http._apis.web.route_table import Route
from vard_http._base.util import clocks
from vard_http._base.util.logger import Logger
from vard_http._member.net.addresses import unmapped
from vard_http._member.net.departure import is_write
from vard_http._member.net.fairness.lanes import http_lane
from vard_http._member.net.handler import TOO_MANY_REQUESTS
from vard_http._member.net.http1 import MAX_HEAD_BYTES
from vard_http._member.net.memory import LARGE_CALL_BYTES
from vard_http._member.net.responses import header_pairs
from vard_http._member.net.urls import UrlError, split_target
from vard_http._member.net.websocket import wants_websocket

log = Logger("api")

HANDLER_ARGS: Final = {
    "max_line_size": MAX_HEAD_BYTES,  # A v2 client may send a whole value in the query.
    "max_field_size": 64 << 10,
    "auto_decompress": False,  # etcd ignores the Content-Encoding of a request.
}
"""Configures aiohttp's parser, unless the application is mounted in another one."""

BAD_REQUEST: Final = Response(
    400, ((b"Content-Type", TEXT),), b"400 Bad Request", cors=False, close=True
)
"""Go's server responds like this to a request that it cannot parse."""

ROUTES: Final = web.AppKey("routes", Mapping[web.AbstractRoute, Route])
"""Maps aiohttp's routes to the entries of _server/routes.py that they were made from."""

REQUEST: Final = web.RequestKey("request", Request)
"""Holds the request in the form that handlers take."""

PEER_NAMES: Final = web.RequestKey("peer_names", tuple)
"""Holds the common names of a client certificate. Only a member's own listener sets it, because
another server may trust other authorities."""


class Member(Protocol):
    """Lists what the application needs of a `vard_http._server.member.Member`."""

    @property
    def service(self) -> Service:
        """Returns the routes, and the state that their handlers share."""


def create_app(member: Member) -> web.Application:
    """Returns the HTTP API of a running member. It must be served on that member's event loop.

    The application works with any aiohttp server, also below a prefix given to `add_subapp`.
    Starting and stopping the member is left to the caller.
    """
    return make_app(member.service)


def make_app(service: Service) -> web.Application:
    """Returns an application with the routes that are mounted on `service`."""
    open_requests = OpenRequests(service, is_whole_write)
    app = web.Application(
        middlewares=(
            open_requests.track,
            hide_errors,
            check_host,
            allow_origins,
            check_route,
            authorize,
        ),
        handler_args=HANDLER_ARGS,
    )
    app[SERVICE] = service
    app[ROUTES] = {
        app.router.add_route(method, pattern, _handler_of(route)): route
        for route in service.routes
        for pattern in _patterns_of(route)
        for method in route.methods.split(",")
    }
    app.cleanup_ctx.append(open_requests.watch_clients)
    app.on_shutdown.append(open_requests.end_all)
    return app


def _patterns_of(route: Route) -> list[str]:
    # The flag `s` lets the dot match a line feed, which a key may contain.
    below = [f"{route.base}/{{tail:(?s:.*)}}"] if route.is_subtree else []
    return [route.base, *below]


def _handler_of(route: Route) -> Handler:
    """Returns the aiohttp handler that calls `route.handler`, or upgrades to a WebSocket."""

    async def handle(request: web.Request) -> web.StreamResponse:
        service = request.app[SERVICE]
        call = request[REQUEST]
        if route.websocket is not None and wants_websocket(call.method, call.headers):
            if rejection := routing.check_upgrade(service, call.headers):
                return await respond(request, rejection)
            return await serve_websocket(request, call, route.websocket, route.max_body)
        return await respond(request, await _call_in_turn(service, route, call))

    return handle


async def _call_in_turn(service: Service, route: Route, call: Request) -> Response:
    """Calls the route's handler once the fair scheduler lets the request start.

    HTTP/1 has one request at a time on a connection, so each request is a flow of its own.
    """
    cost = route.cost(call.body)
    if not cost:
        return await route.handler(service, call)
    flow = service.fairness.new_flow(call.address, call.peer_names)
    lane = http_lane(call.method, call.path, call.query, call.body)
    ticket = flow.in_lane(lane).request(cost, clocks.monotonic())
    call = msgspec.structs.replace(call, ticket=ticket)
    try:
        if not ticket.is_waiting:
            return await route.handler(service, call)
        async with asyncio.timeout(None) as timeout:
            started = asyncio.Event()
            ticket.wait(started.set, lambda: timeout.reschedule(0))
            await started.wait()
            return await route.handler(service, call)
    except TimeoutError:
        return service.timeout_response(route)
    finally:
        # A request that never waits must count too, until this iteration of the loop has ended.
        asyncio.get_running_loop().call_soon(ticket.release)


@web.middleware
async def hide_errors(request: web.Request, handler: Handler) -> web.StreamResponse:
    """Logs an unexpected exception, and responds with a 500 that has no details."""
    try:
        return await handler(request)
    except ConnectionError:
        # The client has left, so this response only keeps aiohttp from logging an error.
        return await respond(request, routing.internal_error())
    except Exception:
        log.exception("a request failed")
        return await respond(request, routing.internal_error())


@web.middleware
async def check_host(request: web.Request, handler: Handler) -> web.StreamResponse:
    """Applies --host-whitelist to requests without TLS."""
    host = encode(request.headers.get("Host", ""))
    if not request.secure and (rejection := routing.check_host(request.app[SERVICE], host)):
        return await respond(request, rejection)
    return await handler(request)


@web.middleware
async def allow_origins(request: web.Request, handler: Handler) -> web.StreamResponse:
    """Applies --cors: chooses the CORS headers of the response, and responds to preflights."""
    service = request.app[SERVICE]
    origin = encode(request.headers.get("Origin", ""))
    # A streamed response sends its headers before the handler returns, so `respond` adds them.
    request[CORS_HEADERS] = header_pairs(service.cors.header_lines(origin))
    method = request.method.encode()
    if response := routing.check_target(method, encode(request.raw_path)):
        return await respond(request, response)
    try:
        call = request[REQUEST] = _parse_head(request)
    except UrlError:
        return await respond(request, BAD_REQUEST)
    is_mutual = request.secure and service.requires_client_cert
    if is_mutual and (rejection := routing.check_site(service.cors, call.path, call.headers)):
        return await respond(request, rejection)
    if preflight := routing.check_preflight(service, method, call.path):
        return await respond(request, preflight)
    return await handler(request)


@web.middleware
async def check_route(request: web.Request, handler: Handler) -> web.StreamResponse:
    """Sends etcd's redirects, 404s and 405s, and reads the body up to the route's limit."""
    call = request[REQUEST]
    if redirect := routing.check_path(call.method, call.path, call.query, call.prefix):
        return await respond(request, redirect)
    if isinstance(request.match_info.http_exception, web.HTTPMethodNotAllowed):
        return await respond(request, routing.no_route(request.app[SERVICE], call.path))
    if request.match_info.http_exception is not None:
        return await respond(request, not_found())
    route = request.app[ROUTES][request.match_info.route]
    limit = routing.body_limit(route, call.method, call.headers.get(b"content-type", b""))
    head_bytes = head_size(request)
    if route.is_duplex and call.method == b"POST" and b"transfer-encoding" in call.headers:
        call = msgspec.structs.replace(call, read_part=partial(read_part, request.content))
        limit = 0
    # One byte beyond the limit shows that the body is too long.
    body = await read_body(request, limit + 1, head_bytes) if limit else b""
    if body is None:
        return await respond(request, BAD_REQUEST)
    if rejection := routing.check_body(route, call.method, body):
        return await respond(request, rejection)
    request[REQUEST] = msgspec.structs.replace(call, body=body)
    size = head_bytes + len(body)
    if size <= LARGE_CALL_BYTES:
        return await handler(request)
    try:
        memory = request.app[SERVICE].memory
        if memory.saturated and not memory.spares(call.address):
            return await respond(request, TOO_MANY_REQUESTS)
        with RequestReservation(request) as reservation:
            reservation.hold(size)
            return await handler(request)
    finally:
        request[REQUEST] = call  # aiohttp may keep a request while its connection is idle.


@web.middleware
async def authorize(request: web.Request, handler: Handler) -> web.StreamResponse:
    """Adds the client's certificate to its credentials, and runs the route's guard."""
    call = msgspec.structs.replace(request[REQUEST], peer_names=request.get(PEER_NAMES, ()))
    request[REQUEST] = call
    guard = request.app[ROUTES][request.match_info.route].guard
    if guard is not None and (rejection := await guard(request.app[SERVICE], call)):
        return await respond(request, rejection)
    return await handler(request)


def _parse_head(request: web.Request) -> Request:
    """Returns the request without its body, and with a path that lacks the prefix of a mount.

    Raises UrlError if the target is invalid.
    """
    path, query = split_target(encode(request.raw_path))
    prefix = _mount_prefix(request.app)
    return Request(
        request.method.encode(),
        path.removeprefix(prefix),
        query,
        # As in Go, the first value of a repeated header counts.
        {name.lower(): value for name, value in reversed(request.raw_headers)},
        b"",
        address=unmapped(request.remote or ""),
        prefix=prefix,
    )


def is_whole_write(request: web.Request) -> bool:
    """Returns whether a request is executed even if its client has left."""
    path = encode(request.path).removeprefix(_mount_prefix(request.app))
    return request.content.is_eof() and is_write(request.method.encode(), path)


def _mount_prefix(app: web.Application) -> bytes:
    """Returns what `add_subapp` has put before the path of every route."""
    first, route = next(iter(app[ROUTES].items()))
    assert first.resource is not None
    return first.resource.canonical.removesuffix(route.base).encode()
