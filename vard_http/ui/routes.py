"""Everything below /ui: who answers what, and for whom, and the page's own files."""

from collections.abc import Collection, Iterable, Mapping
from html import escape
from importlib.resources import files
from typing import Final

import msgspec
import structlog

from vard_http.config.identity import format_id
from vard_http.httpapi.key_history import history
from vard_http.httpapi.routes import find_endpoint
from vard_http.net.tls import TlsContexts
from vard_http.ui.access import account, uncached_json
from vard_http.ui.events import events
from vard_http.ui.origins import CSRF_HEADER, OriginPolicy
from vard_http.ui.peer_poller import MetricsSampler, PeerPoller
from vard_http.ui.tree import search, tree
from vard_http.v2.api.admin_access import require_administrator
from vard_http.v2.api.keys import PREFIX as KEYS
from vard_http.v2.api.members import PREFIX as MEMBERS
from vard_http.v2.api.request import (
    TOO_LARGE,
    Headers,
    Request,
    Response,
    message_response,
    not_found,
)
from vard_http.v2.api.service import Handler, Service

_TYPES: Final = {
    ".html": b"text/html; charset=utf-8",
    ".css": b"text/css; charset=utf-8",
    ".js": b"text/javascript; charset=utf-8",
    ".svg": b"image/svg+xml",
}
_INDEX: Final = b"index.html"
_MEMBERS: Final = b"{{members}}"

_POLICY: Final = (
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self';"
    " connect-src {}; base-uri 'none'; form-action 'none'; frame-ancestors 'none';"
    " require-trusted-types-for 'script'; trusted-types 'none'"
)

log = structlog.get_logger("ui")


def index_page(members: Iterable[str]) -> Response:
    """The page, which may speak to its own member and to `members`, client URLs."""
    urls = " ".join(members)
    policy = _POLICY.format(f"'self' {urls}".strip())
    body = _SOURCES[_INDEX].replace(_MEMBERS, escape(urls).encode())
    return Response(200, _headers(_INDEX, (b"Content-Security-Policy", policy.encode())), body)


def _headers(name: bytes, *more: tuple[bytes, bytes]) -> Headers:
    suffix = name[name.rindex(b".") :].decode()
    return (
        (b"Cache-Control", b"no-cache"),
        *more,
        (b"Content-Type", _TYPES[suffix]),
        (b"Cross-Origin-Resource-Policy", b"same-origin"),
        (b"Referrer-Policy", b"no-referrer"),
        (b"X-Content-Type-Options", b"nosniff"),
        (b"X-Frame-Options", b"DENY"),
    )


_SOURCES: Final = {
    file.name.encode(): file.read_bytes()
    for file in files(__package__).joinpath("static").iterdir()
}

FILES: Final = {
    name: Response(200, _headers(name), source)
    for name, source in _SOURCES.items()
    if name != _INDEX
}
"""All but the page itself, by name."""

PREFIX: Final = b"/ui"

_READ: Final = (b"GET", b"HEAD")

_OF_KEYS: Final = (b"tree", b"search", b"events", b"v2")
"""What is not there without v2."""

_FORBIDDEN: Final = (
    "Not from this origin: open the page under a client URL of the cluster, or name its host in"
    " --host-whitelist"
)


class WebUi:
    """What answers at PREFIX; `hosts` are those of --host-whitelist.

    `security` is how this member asks the others, where their client URLs have https.
    """

    def __init__(self, hosts: Collection[bytes], security: TlsContexts | None = None) -> None:
        self._hosts = frozenset(hosts)
        others = PeerPoller(security)
        self._figures = MetricsSampler()
        self._handlers: Mapping[bytes, tuple[tuple[bytes, ...], Handler]] = {
            b"account": ((b"GET",), account),
            b"tree": ((b"GET",), tree),
            b"search": ((b"GET",), search),
            b"events": ((b"GET",), events),
            b"history": ((b"POST",), history),
            b"leader": ((b"POST",), move_leader),
            b"v2": ((b"GET", b"PUT", b"POST", b"DELETE"), relay),
            b"v3": ((b"POST",), relay),
            b"check": ((b"GET",), others.check),
            b"status": ((b"GET",), others.status),
            b"figures": ((b"GET",), self._figures.answer),
        }

    def mount(self, service: Service) -> None:
        """Have the page served, and note from now on what its charts show."""
        service.mount(PREFIX, self.answer)
        service.mount(b"/", redirect_browser)
        self._figures.start(service)

    async def answer(self, service: Service, request: Request) -> Response:
        """Answer any request of /ui or below it."""
        trust = OriginPolicy(service.backend.cluster.members.values(), self._hosts)
        if request.method == b"OPTIONS":
            return Response(204, trust.preflight(request.headers), cors=False)
        answer = await self._answer(service, request, trust)
        headers = (*answer.pairs, *trust.cors(request.headers))
        fields = msgspec.structs.asdict(answer) | {"headers": headers, "cors": False}
        return Response(**fields)  # no Success any more, whose headers are those of /v2/keys

    async def _answer(self, service: Service, request: Request, trust: OriginPolicy) -> Response:
        if not trust.accepts_host(request.headers):
            return message_response(403, _FORBIDDEN)
        name = request.path[len(PREFIX) + 1 :]
        if name in FILES or not name:
            if request.method not in _READ:
                return _not_allowed(_READ)
            return FILES[name] if name else index_page(trust.connectable)
        first = name.partition(b"/")[0]
        methods, handler = self._handlers.get(first, ((), None))
        if handler is None or (first in _OF_KEYS and not service.v2):
            return not_found()
        if request.method not in methods:
            return _not_allowed(methods)
        # The requests of a foreign web page come with its user's rights, not with his will.
        if request.method != b"GET" and CSRF_HEADER not in request.headers:
            return message_response(403, f"The header {CSRF_HEADER.decode()} is missing")
        may = trust.may_read if request.method == b"GET" else trust.may_write
        return (
            await handler(service, request)
            if may(request.headers)
            else message_response(403, _FORBIDDEN)
        )


async def redirect_browser(_: Service, request: Request) -> Response:
    """What is to be mounted at /: a browser is sent to the page, others get etcd's answers."""
    if request.method == b"OPTIONS":
        return Response(200, ())
    if request.method in _READ and b"text/html" in request.headers.get(b"accept", b""):
        return Response(302, ((b"Location", PREFIX), (b"Vary", b"Accept")))
    return not_found()


def _not_allowed(methods: tuple[bytes, ...]) -> Response:
    return message_response(405, "Method Not Allowed", (b"Allow", b", ".join(methods)))


async def relay(service: Service, request: Request) -> Response:
    """The answer that the path without /ui gets; watches of v2 are /ui/events's.

    To v3 its own tokens count, not certificates: its gateway refuses who shows both.
    """
    path = request.path[len(PREFIX) :]
    inner = msgspec.structs.replace(request, path=path)
    if path == KEYS or path.startswith(KEYS + b"/"):
        answer = await service.handle_keys_async(inner)
        return (
            answer if isinstance(answer, Response) else message_response(400, "Watch by /ui/events")
        )
    if (mounted := service.find_mount(path)) is not None:
        handler, max_body, _ = mounted
        inner = msgspec.structs.replace(inner, peer_names=())
    elif path.startswith(MEMBERS) and (endpoint := find_endpoint(path, v2=True)) is not None:
        handler, max_body = endpoint.handler, endpoint.max_body
    else:
        return not_found()
    return (
        message_response(413, TOO_LARGE)
        if len(inner.body) > max_body
        else await handler(service, inner)
    )


class MoveLeaderRequest(msgspec.Struct, forbid_unknown_fields=True):
    """The member that is to lead, by its id in hexadecimal; None: the most advanced one."""

    to: str | None = None


async def move_leader(service: Service, request: Request) -> Response:
    """POST /ui/leader, guarded as changes of members are: 200 and the new leader; 409 if this
    member does not lead, 503 if nobody took over in time."""
    if refused := await require_administrator(service, request):
        return refused
    node = service.replica
    try:
        given = msgspec.json.decode(request.body or b"{}", type=MoveLeaderRequest).to
        to = None if given is None else int(given, 16)
    except (msgspec.DecodeError, ValueError):
        return message_response(400, 'The body is to be JSON: {"to": "ID IN HEXADECIMAL"}')
    if to is not None and to not in node.cluster.members:
        return message_response(404, f"No such member: {given}")
    if not node.is_leader:
        return message_response(409, "This member does not lead")
    if to != node.me and not await node.leadership.transfer(to):
        return message_response(503, "Nobody took over in time")
    leader = format_id(node.leader)
    log.info("leadership was moved by a client", to=leader)
    return uncached_json({"leader": leader})
