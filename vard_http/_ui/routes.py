"""Serves the requests below /ui. _server/routes.py lists them, and `SitePolicy` guards them."""

import asyncio
import importlib
from contextlib import suppress
from functools import cached_property, partial
from typing import TYPE_CHECKING, Any, Final

import msgspec

from vard_http._api.common.request import (
    CONTENT_JSON,
    Headers,
    Request,
    Response,
    message_response,
    not_found,
)
from vard_http._api.common.route_table import Handler, Route
from vard_http._api.http.routing import check_body
from vard_http._api.http.service import Service, serve_keys
from vard_http._api.http.sites import CSRF_HEADER
from vard_http._api.v2 import members
from vard_http._api.v2.admin_access import require_administrator
from vard_http._api.v2.keys import MAX_FORM_BYTES
from vard_http._api.v2.keys import PREFIX as KEYS
from vard_http._api.v3.services.interceptors import ACCEPT_STALE
from vard_http._listener.tls import TlsContexts
from vard_http._monitoring.reports.statistics import ApiStatistics
from vard_http._replica import ReplicaError
from vard_http._ui.peer_relay import PeerRelay, transfer_leadership
from vard_http._ui.static_files import FILES, index_page
from vard_http._ui.status import MetricsSampler

if TYPE_CHECKING:
    from vard_http._ui.peer_poller import PeerPoller

PREFIX: Final = b"/ui"

_FORWARD_TIMEOUT_SECONDS: Final = 10.0

_READ_METHODS: Final = (b"GET", b"HEAD")

_ALLOWED_HEADERS: Final = (b"authorization", b"content-type", b"grpc-metadata-token", CSRF_HEADER)
_PREFLIGHT: Final[Headers] = (
    (b"Access-Control-Allow-Headers", b", ".join(_ALLOWED_HEADERS)),
    (b"Access-Control-Allow-Methods", b"GET, PUT, POST, DELETE"),
    (b"Access-Control-Max-Age", b"600"),
)


class WebUi:
    """Holds the state of the pages below PREFIX, and protects their handlers.

    `tls` provides the certificates for requests to members whose client URLs use https.
    """

    def __init__(
        self, service: Service, tls: TlsContexts | None, statistics: ApiStatistics, peers: PeerRelay
    ) -> None:
        self.peers = peers
        self._service = service
        self._tls = tls
        self._statistics = statistics
        self._is_poller_imported = False
        self.sampler = MetricsSampler(statistics)

    @cached_property
    def poller(self) -> PeerPoller:
        """Returns the poller. It is imported on first use, because it loads the whole client."""
        from vard_http._ui.peer_poller import PeerPoller

        return PeerPoller(self._service, self._tls, self._statistics, self.peers)

    async def check(self, service: Service, request: Request) -> Response:
        """Handles GET /ui/check."""
        return await (await self._load_poller()).check_for_caller(service, request)

    async def status(self, service: Service, request: Request) -> Response:
        """Handles GET /ui/status and /ui/status/ID."""
        return await (await self._load_poller()).status(service, request)

    async def figures_of(self, service: Service, request: Request) -> Response:
        """Handles GET /ui/figures-of/ID."""
        return await (await self._load_poller()).figures(service, request)

    async def _load_poller(self) -> PeerPoller:
        """Returns the poller, whose module it first imports in a thread.

        Importing the client takes long enough to delay heartbeats.
        """
        if not self._is_poller_imported:
            await asyncio.to_thread(importlib.import_module, "vard_http._ui.peer_poller")
            self._is_poller_imported = True
        return self.poller

    def route(self, methods: str, path: str, handler: Handler, *, v2: bool = False) -> Route:
        """Returns a route to `handler` for the page of any member."""
        protected = partial(_with_cors, partial(_call_unless_form, handler))
        return Route(methods, path, protected, max_body=MAX_FORM_BYTES, cors=False, v2=v2)

    async def page(self, service: Service, request: Request) -> Response:
        """Handles what has no other route below PREFIX: the page, its files and preflights."""
        return await _with_cors(_serve_file, service, request)


async def _with_cors(handler: Handler, service: Service, request: Request) -> Response:
    """Lets the page of another member read the response. No other origin gets this far."""
    cors: Headers = ((b"Vary", b"Origin"),)
    if origin := request.headers.get(b"origin"):
        cors = (
            # A browser sends its client certificate to another origin only with credentials.
            (b"Access-Control-Allow-Credentials", b"true"),
            (b"Access-Control-Allow-Origin", origin),
            (b"Access-Control-Expose-Headers", b"X-Etcd-Index"),
            *cors,
        )
    if request.method == b"OPTIONS":
        return Response(204, (*_PREFLIGHT, *cors), cors=False)
    response = await handler(service, request)
    fields: dict[str, Any] = msgspec.structs.asdict(response)
    fields |= {"headers": (*response.pairs, *cors), "cors": False}
    # Build a plain Response, because a SuccessResponse would get the headers of /v2/keys.
    return Response(**fields)


async def _call_unless_form(handler: Handler, service: Service, request: Request) -> Response:
    if request.method != b"GET" and CSRF_HEADER not in request.headers:
        return message_response(403, f"The header {CSRF_HEADER.decode()} is missing")
    return await handler(service, request)


async def _serve_file(service: Service, request: Request) -> Response:
    """Returns the page or one of its files, or else a 404 or 405."""
    name = request.path[len(PREFIX) + 1 :]
    if name in FILES or not name:
        if request.method not in _READ_METHODS:
            return _not_allowed(_READ_METHODS)
        return FILES[name] if name else index_page(service.backend.cluster, request.path)
    route = service.routes.closest(request.path)
    if route is None or route.allows(request.method):
        return not_found()
    return _not_allowed(route.method_names)


async def redirect_browser(_: Service, request: Request) -> Response:
    """Handles `/`. A browser is redirected to the UI; other clients get etcd's response."""
    if request.method in _READ_METHODS and b"text/html" in request.headers.get(b"accept", b""):
        return Response(302, ((b"Location", b"." + PREFIX), (b"Vary", b"Accept")))
    return not_found()


def _not_allowed(methods: tuple[bytes, ...]) -> Response:
    return message_response(405, "Method Not Allowed", (b"Allow", b", ".join(methods)))


async def relay(service: Service, request: Request) -> Response:
    """Handles /ui/v2/... and /ui/v3/... like the same path without /ui, except for v2 watches.

    /ui/v2/members also works while v2 is disabled, because the page changes members through it.
    It answers a refused change with 409, because etcd's 500 also stands for an unknown outcome.
    Unlike the JSON gateway, /ui/v3 accepts the user that a client certificate names.
    """
    path = request.path[len(PREFIX) :]
    relayed = msgspec.structs.replace(request, path=path)
    if service.v2 and (path == KEYS or path.startswith(KEYS + b"/")):
        return await serve_keys(service, relayed)
    is_relayed = path.startswith((b"/v3/", members.PREFIX))
    route = service.internal_routes.find(request.method, path) if is_relayed else None
    if route is None:
        return not_found()
    if rejection := check_body(route, request.method, request.body):
        return rejection
    if path.startswith(b"/v3/"):
        headers = {**request.headers, b"grpc-metadata-" + ACCEPT_STALE: b"true"}
        return await route.handler(service, msgspec.structs.replace(relayed, headers=headers))
    rejection = await members.authorize(service.v2_api, relayed)
    return rejection or await members.members(service.v2_api, relayed, refusal_status=409)


class MoveLeaderRequest(msgspec.Struct, forbid_unknown_fields=True):
    """Asks for a transfer of the leadership.

    `to` is the new leader's ID in hexadecimal, or None for the most up-to-date follower.
    """

    to: str | None = None
    forward: bool = False
    """Makes a follower pass the request on to the leader."""


async def move_leader(peers: PeerRelay, service: Service, request: Request) -> Response:
    """Handles POST /ui/leader, which needs the same permission as a membership change.

    Returns 200 with the new leader, 409 if this member is not the leader, and 503 on a timeout.
    """
    if rejection := await require_administrator(service.v2_api, request):
        return rejection
    replica = service.replica
    try:
        move = msgspec.json.decode(request.body or b"{}", type=MoveLeaderRequest)
        to = None if move.to is None else int(move.to, 16)
    except msgspec.DecodeError, ValueError:
        return message_response(400, 'The body must be JSON: {"to": "ID IN HEXADECIMAL"}')
    if to is not None and to not in replica.cluster.members:
        return message_response(404, f"No such member: {move.to}")
    if replica.is_leader or not move.forward:
        return await transfer_leadership(replica, to)
    with suppress(TimeoutError, ReplicaError):
        async with asyncio.timeout(_FORWARD_TIMEOUT_SECONDS):
            await replica.requests.read_barrier()  # A follower may not know of a revoked role yet.
            if rejection := await require_administrator(service.v2_api, request):
                return rejection
            if reply := await peers.forward_transfer(to):
                response, body = reply
                return Response(response.status, (CONTENT_JSON,), body)
    return message_response(503, "The leader does not respond: open its own web UI")
