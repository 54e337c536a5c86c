"""The aiohttp application, whose handlers serve /v2/keys and the rest of a member's HTTP API.

`handle_keys` passes a request to `_api/v2/execution.py`, which answers a read from the store, and
turns a write into a command. `_replica/requests/proposals.py` comes next: it takes that command to
the Raft leader.

| paths                                    | serve                                             |
| ---------------------------------------- | ------------------------------------------------- |
| /v2/keys/...                             | v2's keys, with long polls and streams            |
| /v2/members, /v2/auth/..., /v2/stats/... | v2's membership, users and statistics             |
| /v3/kv/range, /v3/watch, ...             | v3 as JSON, with streams and WebSockets           |
| /health, /livez, /readyz, /metrics, ...  | monitoring                                        |
| /vard/...                                | backups, key history and reports                  |
| /ui/...                                  | the web UI                                        |

_server/routes.py lists the routes. A handler finds its request parsed in `request[EXCHANGE]`,
because the server has needed that to decide how much of the body to read, and when to start.
The listener answers some repeated GETs without the application; see `_api/v2/repeated_gets.py`.
"""

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from functools import partial
from typing import Final, Protocol

from aiohttp import web

from vard_http._api.aiohttp_app.callbacks import Outcome
from vard_http._api.aiohttp_app.exchange import EXCHANGE, Exchange
from vard_http._api.aiohttp_app.internals import application_with, request_handler_of
from vard_http._api.aiohttp_app.listener.handler import ApplicationHandler
from vard_http._api.aiohttp_app.listener.middlewares import ListenerEntry
from vard_http._api.aiohttp_app.mounted.admission import Admission
from vard_http._api.aiohttp_app.router import Handlers, Router
from vard_http._api.common.request import Response
from vard_http._api.http import routing
from vard_http._api.http.calls import call_route, request_of
from vard_http._api.http.handler import MakeHandler
from vard_http._api.http.service import Service
from vard_http._api.v2.keys import Watch
from vard_http._api.v2.watches import open_watch
from vard_http._listener.http1 import MAX_HEAD_BYTES
from vard_http._listener.responses import SuccessResponse
from vard_http._listener.websocket import wants_websocket


async def handle_keys(request: web.Request) -> web.StreamResponse:
    """Reads, writes or watches a key of /v2/keys. The response to a watch is a stream of events."""
    exchange = request[EXCHANGE]
    outcome: Outcome[Response | Watch] = Outcome()
    deliver = outcome.set
    exchange.service.v2_api.handle_keys(
        exchange.match, exchange.body, exchange.credentials, deliver, deliver, exchange.client
    )
    result = outcome.value or await outcome.wait(exchange)
    if type(result) is SuccessResponse:
        return exchange.response(result)
    if isinstance(result, Watch):
        return await _watch(request, exchange, result)
    return await exchange.respond(request, result)


async def _watch(request: web.Request, exchange: Exchange, watch: Watch) -> web.StreamResponse:
    """Sends the events of a long poll or a stream, and returns when that has ended."""
    events = open_watch(exchange.service.v2_api, watch, exchange.credentials)
    if isinstance(events, Response):
        return exchange.response(events)
    try:
        response, writer = await exchange.begin(request, Response(200, events.headers))
        events.begin(writer)
        await writer.ended()
    finally:
        events.cancel()
    return response


async def handle_route(request: web.Request) -> web.StreamResponse:
    """Calls the guard and the handler of any other route, or upgrades to a WebSocket."""
    exchange = request[EXCHANGE]
    service = exchange.service
    route = exchange.match.route
    call = request_of(
        exchange.head,
        exchange.match,
        exchange.body,
        exchange.credentials,
        exchange.client,
        exchange.prefix,
    )
    if isinstance(call, Response):
        return exchange.response(call)
    if route.websocket and exchange.can_upgrade and wants_websocket(call.method, call.headers):
        handshake = await routing.answer_handshake(service, route, call)
        if handshake.status == 101:
            return await exchange.serve_websocket(request, handshake, route, call)
        return exchange.response(handshake)
    outcome: Outcome[Response] = Outcome()
    if route.shortcut and (cancel := route.shortcut(call, outcome.set)):
        result = await outcome.wait(exchange, cancel)
    else:
        result = await call_route(service, route, call)
    if type(result) is SuccessResponse:
        return exchange.response(result)
    return await exchange.respond(request, result)


async def handle_rejection(request: web.Request) -> web.StreamResponse:
    """Returns what a rule has chosen, such as a 404, a redirect or the refusal of another site."""
    exchange = request[EXCHANGE]
    return exchange.response(exchange.match)


HANDLERS: Final = Handlers(handle_keys, handle_route, handle_rejection)

PARSER_SETTINGS: Final = {
    "max_line_size": MAX_HEAD_BYTES,  # A v2 client may send a whole value in the query.
    "max_field_size": 64 << 10,
    "auto_decompress": False,  # etcd ignores the Content-Encoding of a request.
}
"""Configures aiohttp's server, unless the application is mounted in another one."""


class HasService(Protocol):
    """Lists what the application needs of a `vard_http._server.member.Member`."""

    @property
    def service(self) -> Service:
        """Returns the routes, and the state that their handlers share."""


def create_app(member: HasService) -> web.Application:
    """Returns the HTTP API of a running member. It must be served on that member's event loop.

    The application works with any aiohttp server, also below a prefix given to `add_subapp`, and
    takes further routes and middlewares. Starting and stopping the member is left to the caller.
    """
    return make_app(member.service)


def make_app(service: Service) -> web.Application:
    """Returns the application of `service` for one of aiohttp's servers."""
    admission = Admission(service)
    router = Router(service, HANDLERS, admission)
    app = application_with(router, handler_args=PARSER_SETTINGS)
    app.cleanup_ctx.append(admission.open_requests.watch_clients)
    app.on_shutdown.append(admission.open_requests.end_all)
    return app


@asynccontextmanager
async def run_on_listener(
    service: Service, configure: Callable[[web.Application], object] | None = None
) -> AsyncIterator[MakeHandler]:
    """Runs the application of `service`, and yields what connects the member's listener to it.

    `configure` may add middlewares, routes and signal handlers first.
    """
    router = Router(service, HANDLERS, ListenerEntry())
    app = application_with(router)
    if configure is not None:
        configure(app)
    is_extended = bool(app.middlewares or app.on_response_prepare or router.has_added_routes)
    if not is_extended:
        router.share_match_infos()
    runner = web.AppRunner(app)
    await runner.setup()
    try:
        yield partial(ApplicationHandler, request_handler_of(runner), is_extended)
    finally:
        await runner.cleanup()
