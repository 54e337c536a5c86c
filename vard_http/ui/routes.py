"""This module dispatches the requests below /ui, after checking their host and origin."""

from collections.abc import Mapping
from typing import Final

import msgspec

from vard_http.config.identity import format_id
from vard_http.httpapi.key_history import history
from vard_http.httpapi.routes import find_endpoint
from vard_http.logger import Logger
from vard_http.net.tls import TlsContexts
from vard_http.ui.access import account, uncached_json
from vard_http.ui.events import events
from vard_http.ui.origins import CSRF_HEADER, OriginPolicy
from vard_http.ui.peer_poller import PeerPoller
from vard_http.ui.static_files import FILES, index_page
from vard_http.ui.status import MetricsSampler
from vard_http.ui.tree import search, tree
from vard_http.v2.api.admin_access import require_administrator
from vard_http.v2.api.keys import PREFIX as KEYS
from vard_http.v2.api.members import PREFIX as MEMBERS
from vard_http.v2.api.request import (
    TOO_LARGE,
    Request,
    Response,
    message_response,
    not_found,
)
from vard_http.v2.api.service import Handler, Service

log = Logger("ui")

PREFIX: Final = b"/ui"

_READ_METHODS: Final = (b"GET", b"HEAD")

_V2_ENDPOINTS: Final = (b"tree", b"search", b"events", b"v2")
"""These endpoints do not exist if the v2 API is disabled."""

_FORBIDDEN: Final = (
    "Origin not allowed: open the page at a client URL of the cluster, or add its host to"
    " --host-whitelist"
)


class WebUi:
    """A WebUi handles all requests below PREFIX.

    `tls` provides the certificates for requests to members whose client URLs use https.
    """

    def __init__(self, service: Service, tls: TlsContexts | None = None) -> None:
        self._service = service
        self._hosts = frozenset(service.hosts)
        poller = PeerPoller(service, tls)
        self._sampler = MetricsSampler()
        self._handlers: Mapping[bytes, tuple[tuple[bytes, ...], Handler]] = {
            b"account": ((b"GET",), account),
            b"tree": ((b"GET",), tree),
            b"search": ((b"GET",), search),
            b"events": ((b"GET",), events),
            b"history": ((b"POST",), history),
            b"leader": ((b"POST",), move_leader),
            b"v2": ((b"GET", b"PUT", b"POST", b"DELETE"), relay),
            b"v3": ((b"POST",), relay),
            b"check": ((b"GET",), poller.check),
            b"status": ((b"GET",), poller.status),
            b"figures": ((b"GET",), self._sampler.handle),
        }

    def mount(self) -> None:
        """Mounts the UI on the service and starts sampling the counters for its charts."""
        self._service.mount(PREFIX, self.handle)
        self._service.mount(b"/", redirect_browser)
        self._sampler.start(self._service)

    async def handle(self, service: Service, request: Request) -> Response:
        """Handles a request, and replaces the API's CORS headers with the UI's stricter ones."""
        origins = OriginPolicy(service.backend.cluster.members.values(), self._hosts)
        if request.method == b"OPTIONS":
            return Response(204, origins.preflight(request.headers), cors=False)
        response = await self._dispatch(service, request, origins)
        headers = (*response.pairs, *origins.cors(request.headers))
        fields = msgspec.structs.asdict(response) | {"headers": headers, "cors": False}
        # Build a plain Response, because a SuccessResponse would get the headers of /v2/keys.
        return Response(**fields)

    async def _dispatch(
        self, service: Service, request: Request, origins: OriginPolicy
    ) -> Response:
        if not origins.accepts_host(request.headers):
            return message_response(403, _FORBIDDEN)
        name = request.path[len(PREFIX) + 1 :]
        if name in FILES or not name:
            if request.method not in _READ_METHODS:
                return _not_allowed(_READ_METHODS)
            return FILES[name] if name else index_page(origins.connectable)
        first = name.partition(b"/")[0]
        methods, handler = self._handlers.get(first, ((), None))
        if handler is None or (first in _V2_ENDPOINTS and not service.v2):
            return not_found()
        if request.method not in methods:
            return _not_allowed(methods)
        # A foreign page can make the browser send a form with the user's credentials (CSRF).
        if request.method != b"GET" and CSRF_HEADER not in request.headers:
            return message_response(403, f"The header {CSRF_HEADER.decode()} is missing")
        is_allowed = origins.may_read if request.method == b"GET" else origins.may_write
        if not is_allowed(request.headers):
            return message_response(403, _FORBIDDEN)
        return await handler(service, request)


async def redirect_browser(_: Service, request: Request) -> Response:
    """Handles `/`. A browser is redirected to the UI; other clients get etcd's response."""
    if request.method == b"OPTIONS":
        return Response(200, ())
    if request.method in _READ_METHODS and b"text/html" in request.headers.get(b"accept", b""):
        return Response(302, ((b"Location", PREFIX), (b"Vary", b"Accept")))
    return not_found()


def _not_allowed(methods: tuple[bytes, ...]) -> Response:
    return message_response(405, "Method Not Allowed", (b"Allow", b", ".join(methods)))


async def relay(service: Service, request: Request) -> Response:
    """Handles /ui/v2/... and /ui/v3/... like the same path without /ui, except for v2 watches.

    Client certificates are not passed to v3, because its JSON gateway rejects a request that has
    both a certificate and a token.
    """
    path = request.path[len(PREFIX) :]
    relayed = msgspec.structs.replace(request, path=path)
    if path == KEYS or path.startswith(KEYS + b"/"):
        response = await service.handle_keys_async(relayed)
        if isinstance(response, Response):
            return response
        return message_response(400, "Use /ui/events to watch")
    if (mounted := service.find_mount(path)) is not None:
        handler, max_body, _ = mounted
        relayed = msgspec.structs.replace(relayed, peer_names=())
    elif path.startswith(MEMBERS) and (endpoint := find_endpoint(path, v2=True)) is not None:
        handler = endpoint.handler
        max_body = endpoint.max_body
    else:
        return not_found()
    if len(relayed.body) > max_body:
        return message_response(413, TOO_LARGE)
    return await handler(service, relayed)


class MoveLeaderRequest(msgspec.Struct, forbid_unknown_fields=True):
    """`to` is the new leader's ID in hexadecimal, or None for the most up-to-date follower."""

    to: str | None = None


async def move_leader(service: Service, request: Request) -> Response:
    """Handles POST /ui/leader, which needs the same permission as a membership change.

    Returns 200 with the new leader, 409 if this member is not the leader, and 503 on a timeout.
    """
    if rejection := await require_administrator(service, request):
        return rejection
    replica = service.replica
    try:
        given = msgspec.json.decode(request.body or b"{}", type=MoveLeaderRequest).to
        to = None if given is None else int(given, 16)
    except (msgspec.DecodeError, ValueError):
        return message_response(400, 'The body must be JSON: {"to": "ID IN HEXADECIMAL"}')
    if to is not None and to not in replica.cluster.members:
        return message_response(404, f"No such member: {given}")
    if not replica.is_leader:
        return message_response(409, "This member is not the leader")
    if to != replica.me and not await replica.leadership.transfer(to):
        return message_response(503, "The leadership transfer timed out")
    leader = format_id(replica.leader)
    log.info("leadership transferred at a client's request", to=leader)
    return uncached_json({"leader": leader})
