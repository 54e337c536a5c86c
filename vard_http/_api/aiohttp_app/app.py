"""Builds the aiohttp application that serves a member's whole HTTP API.

| paths                                    | serve                                             |
| ---------------------------------------- | ------------------------------------------------- |
| /v2/keys/...                             | v2's keys, with long polls and streams            |
| /v2/members, /v2/auth/..., /v2/stats/... | v2's membership, users and statistics             |
| /v3/kv/range, /v3/watch, ...             | v3 as JSON, with streams and WebSockets           |
| /health, /livez, /readyz, /metrics, ...  | monitoring                                        |
| /vard/...                                | backups, key history and reports                  |
| /ui/...                                  | the web UI                                        |

_server/routes.py lists the routes. Their handlers are `handle_keys` for /v2/keys, and
`handle_route` for all others. The member's listener runs the application (listener.py). Another
program's server can too, and the middleware `apply_rules` then does the listener's checks.
"""

import asyncio
from collections.abc import Mapping
from functools import partial
from typing import Final, Protocol

from aiohttp import web
from aiohttp.typedefs import Handler

from vard_http._api.aiohttp_app.callbacks import Outcome, try_shortcut
from vard_http._api.aiohttp_app.io import (
    BAD_REQUEST,
    CORS_HEADERS,
    REQUEST,
    SERVICE,
    cors_pairs,
    encode,
    respond,
    serve_websocket,
)
from vard_http._api.aiohttp_app.limits import admit
from vard_http._api.aiohttp_app.listener import (
    ON_LISTENER,
    ApplicationHandler,
    ListenerRequest,
    start,
)
from vard_http._api.aiohttp_app.requests import OpenRequests
from vard_http._api.common.request import Request, Response
from vard_http._api.common.route_table import Route
from vard_http._api.http import routing
from vard_http._api.http.handler import MakeHandler
from vard_http._api.http.service import Service, serve_keys
from vard_http._api.http.sites import Reach, plain_reach
from vard_http._api.v2.keys import Watch, parse_keys_head
from vard_http._api.v2.keys_handler import watch_response
from vard_http._gocompat.urls import UrlError
from vard_http._listener.addresses import unmapped
from vard_http._listener.departure import PolledDeparture, is_write
from vard_http._listener.http1 import MAX_HEAD_BYTES
from vard_http._listener.websocket import wants_websocket

HANDLER_ARGS: Final = {
    "max_line_size": MAX_HEAD_BYTES,  # A v2 client may send a whole value in the query.
    "max_field_size": 64 << 10,
    "auto_decompress": False,  # etcd ignores the Content-Encoding of a request.
}
"""Configures aiohttp's parser, unless the application is mounted in another one."""

ROUTES: Final = web.AppKey("routes", Mapping[web.AbstractRoute, Route])
"""Maps aiohttp's routes to the entries of _server/routes.py that they were made from."""

OPEN_REQUESTS: Final = web.AppKey("open_requests", OpenRequests)

PEER_NAMES: Final = web.RequestKey("peer_names", tuple)
"""Holds the common names of a client certificate, if the program that serves the application has
set it. It is not taken from that server, which may trust other authorities than the member."""


class HasService(Protocol):
    """Lists what the application needs of a `vard_http._server.member.Member`."""

    @property
    def service(self) -> Service:
        """Returns the routes, and the state that their handlers share."""


def create_app(member: HasService) -> web.Application:
    """Returns the HTTP API of a running member. It must be served on that member's event loop.

    The application works with any aiohttp server, also below a prefix given to `add_subapp`.
    Starting and stopping the member is left to the caller.
    """
    return make_app(member.service)


def make_app(service: Service) -> web.Application:
    """Returns the application of `service` for one of aiohttp's servers."""
    app = make_routes(service)
    app.middlewares.append(apply_rules)
    open_requests = app[OPEN_REQUESTS] = OpenRequests(service, is_whole_write)
    app.cleanup_ctx.append(open_requests.watch_clients)
    app.on_shutdown.append(open_requests.end_all)
    return app


async def start_on_listener(service: Service) -> MakeHandler:
    """Returns what connects the member's listener to the application of `service`."""
    return partial(ApplicationHandler, await start(make_routes(service)))


def make_routes(service: Service) -> web.Application:
    """Returns an application with the routes that are mounted on `service`, but without rules."""
    app = web.Application(handler_args=HANDLER_ARGS)
    app[SERVICE] = service
    app[ROUTES] = {
        app.router.add_route(method, pattern, _handler_of(route)): route
        for route in service.routes
        for pattern in _patterns_of(route)
        for method in route.methods.split(",")
    }
    return app


def _patterns_of(route: Route) -> list[str]:
    # The flag `s` lets the dot match a line feed, which a key may contain.
    below = [f"{route.base}/{{tail:(?s:.*)}}"] if route.is_subtree else []
    return [route.base, *below]


def _handler_of(route: Route) -> Handler:
    return handle_keys if route.handler is serve_keys else partial(handle_route, route)


@web.middleware
async def apply_rules(request: web.Request, handler: Handler) -> web.StreamResponse:
    """Applies etcd's rules and the member's limits, and hides unexpected errors.

    The rules are --host-whitelist, --cors, and etcd's redirects, 404s and 405s (routing.py). The
    handler pops the request from `request[REQUEST]`, where its body would outlast the response.
    """
    transport = request.transport
    try:
        return await _route_and_admit(request, handler)
    except Exception as error:
        if isinstance(error, ConnectionError) and (transport is None or transport.is_closing()):
            # The client has left, so this response only keeps aiohttp from logging an error.
            return await respond(request, routing.internal_error())
        return await respond(request, routing.unexpected_error(request.app[SERVICE]))


async def handle_keys(request: web.Request) -> web.StreamResponse:
    """Reads, writes or watches a key of /v2/keys. The response to a watch is a stream of events."""
    if type(request) is ListenerRequest:
        request.listener.serve_keys(*request.exchange)
        return ON_LISTENER
    service = request.app[SERVICE]
    call = request.pop(REQUEST)
    content_type = call.headers.get(b"content-type", b"")
    parsed = parse_keys_head(call.method, call.path, call.query, content_type)
    outcome: Outcome[Response | Watch] = Outcome()
    v2_api = service.v2_api
    credentials = call.credentials
    v2_api.handle_keys(parsed, call.body, credentials, outcome.set, outcome.set, outcome)
    size = len(call.body) + len(call.query)
    del call  # A write may wait for long, and its value is in the log entry now.
    try:
        result = outcome.value or await outcome.wait()
    except asyncio.CancelledError:
        outcome.charge = service.memory.abandoned.add(size)
        raise
    if isinstance(result, Watch):
        result = watch_response(v2_api, result, credentials)
    return await respond(request, result)


async def handle_route(route: Route, request: web.Request) -> web.StreamResponse:
    """Authorizes a request and calls the route's handler, or upgrades to a WebSocket."""
    if type(request) is ListenerRequest:
        request.listener.serve_route(route, *request.exchange)
        return ON_LISTENER
    service = request.app[SERVICE]
    call = request.pop(REQUEST)
    if rejection := routing.check_body(route, call.method, call.body):
        return await respond(request, rejection)
    if route.websocket is not None and wants_websocket(call.method, call.headers):
        if rejection := await routing.check_websocket(service, route, call):
            return await respond(request, rejection)
        return await serve_websocket(request, call, route.websocket, route.max_body)
    response = await try_shortcut(route.shortcut, request, call) if route.shortcut else None
    return await respond(request, response or await route.call(service, call))


async def _route_and_admit(request: web.Request, handler: Handler) -> web.StreamResponse:
    app = request.app
    service = app[SERVICE]
    # As in Go, the first value of a repeated header counts.
    headers = {name.lower(): value for name, value in reversed(request.raw_headers)}
    request[CORS_HEADERS] = cors_pairs(service.sites.cors.header_lines(headers.get(b"origin", b"")))
    method = request.method.encode()
    target = encode(request.raw_path)
    prefix = mount_prefix(app)
    # The other server's socket is unknown here, so the address that the client has used decides.
    reach = Reach.TLS if request.secure else plain_reach(request.get_extra_info("sockname"))
    try:
        match = routing.resolve_client(service, method, target, headers, reach, prefix)
    except UrlError:
        match = BAD_REQUEST
    if isinstance(match, Response):
        return await respond(request, match)
    if app[ROUTES].get(request.match_info.route) is not match.route:
        handler = _handler_of(match.route)  # Unlike Go's router, aiohttp's keeps %2F.
    names = request.get(PEER_NAMES, ())
    address = unmapped(request.remote or "")
    departure = PolledDeparture(request.transport)
    call = Request(
        method, match.path, match.query, headers, b"", names, address, prefix, departure=departure
    )
    return await app[OPEN_REQUESTS].track(request, partial(admit, match.route, call, handler))


def is_whole_write(request: web.Request) -> bool:
    """Returns whether a request is executed even if its client has left."""
    path = encode(request.path).removeprefix(mount_prefix(request.app))
    return request.content.is_eof() and is_write(request.method.encode(), path)


def mount_prefix(app: web.Application) -> bytes:
    """Returns what `add_subapp` has put before the path of every route."""
    first, route = next(iter(app[ROUTES].items()))
    assert first.resource is not None
    return first.resource.canonical.removesuffix(route.base).encode()
