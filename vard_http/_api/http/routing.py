"""The rules that precede a request's handler (v2 contract 1.1 to 1.4).

Each rule is a function that returns a response, or None to let the request pass. `resolve_client`
applies them, for the built-in listener and for the aiohttp application alike.
"""

import re
from collections.abc import Callable, Mapping
from html import escape
from typing import Final

import msgspec

from vard_http._api.common.request import (
    TOO_LARGE,
    Request,
    Response,
    message_response,
    method_not_allowed,
    not_found,
    plain_error,
    without_cors,
)
from vard_http._api.common.route_table import Route
from vard_http._api.http.service import Service, serve_keys
from vard_http._api.v2.keys import METHODS as KEYS_METHODS
from vard_http._api.v2.keys import wants_form
from vard_http._gocompat.govalues import quote
from vard_http._gocompat.urls import (
    clean_path,
    escape_non_ascii,
    escape_path,
    split_target,
    without_port,
)
from vard_http._listener import Cors, websocket
from vard_http._util.logger import Logger

log = Logger("api")


class Match(msgspec.Struct, frozen=True):
    """Pairs a route with the decoded path and the raw query of a request."""

    route: Route
    path: bytes
    query: bytes


Resolver = Callable[[Service, bytes, bytes, bytes | None], Match | Response]
"""Has the signature of `resolve`: service, method, target and Host header."""

_MISDIRECTED = b"""
etcd received your request, but the Host header was unrecognized.

To fix this, choose one of the following options:
- Enable TLS, then any HTTPS request will be allowed.
- Add the hostname you want to use to the whitelist in settings.
  - e.g. etcd --host-whitelist %b

This requirement has been added to help prevent "DNS Rebinding" attacks (CVE-2018-5702).
"""

_PLAIN_KEY = re.compile(rb"/v2/keys(?:/[A-Za-z0-9_~-][A-Za-z0-9._~-]*)+")
"""Matches key targets that have no query and need neither decoding nor cleaning."""

GENERAL_OPTIONS: Final = Response(200, ((b"Content-Length", b"0"),), cors=False)
BAD_ASTERISK: Final = Response(400, ((b"Connection", b"close"),), close=True)

BEARER: Final = b"Bearer"
"""A WebSocket client offers this subprotocol, and then its token as another one."""


def resolve_client(
    service: Service,
    method: bytes,
    target: bytes,
    headers: Mapping[bytes, bytes],
    is_secure: bool,
    prefix: bytes = b"",
) -> Match | Response:
    """Applies all rules of a client port, whose API is mounted at `prefix`. Raises UrlError."""
    host = None if is_secure else headers.get(b"host", b"")
    match = resolve(service, method, target, host, prefix)
    if is_secure and service.requires_client_cert:
        path = match.path if type(match) is Match else target.removeprefix(prefix)
        return check_site(service.cors, path, headers) or match
    return match


def resolve(
    service: Service, method: bytes, target: bytes, host: bytes | None, prefix: bytes = b""
) -> Match | Response:
    """Returns the route of a request, or its response if no handler is needed.

    `host` is None on TLS connections, which skip the host whitelist. Raises UrlError if the target
    is invalid.
    """
    if host is not None and (rejection := check_host(service, host)):
        return rejection
    keys_route = None if prefix else service.keys_route
    if keys_route and method in KEYS_METHODS and _PLAIN_KEY.fullmatch(target):
        # Fast path for the most common requests.
        return Match(keys_route, target, b"")
    if response := check_target(method, target):
        return response
    path, query = split_target(target)
    path = path.removeprefix(prefix)
    response = check_preflight(service, method, path) or check_path(method, path, query, prefix)
    if response:
        return response
    route = service.routes.find(method, path)
    return no_route(service, path) if route is None else Match(route, path, query)


def resolve_monitoring(
    service: Service, method: bytes, target: bytes, host: bytes | None
) -> Match | Response:
    """Routes requests on --listen-metrics-urls, which serves only /metrics and the probes.

    Unlike the client port, it accepts any Host and knows no CORS.
    """
    # Without CORS there are no preflights, so OPTIONS is treated like any other unsupported method.
    resolved = resolve(service, b"POST" if method == b"OPTIONS" else method, target, None)
    if isinstance(resolved, Match) and not resolved.route.monitoring:
        return not_found()
    return resolved


def check_host(service: Service, host: bytes) -> Response | None:
    """Rejects a request without TLS whose Host header is not in --host-whitelist."""
    if not service.is_misdirected(host):
        return None
    quoted_host = quote(without_port(host).decode("utf-8", "replace")).encode()
    return without_cors(plain_error(421, _MISDIRECTED % quoted_host))


def check_site(cors: Cors, path: bytes, headers: Mapping[bytes, bytes]) -> Response | None:
    """Rejects a request over mutual TLS from another site's page, unless --cors names that site.

    A browser presents its certificate whichever page causes the request, and a form or a WebSocket
    needs no preflight. Preflights must fail too, because gRPC calls do not pass this check.
    Links may lead to the web UI, which has its own rules.
    """
    if path in (b"/", b"/ui") or path.startswith(b"/ui/"):
        return None
    origin = headers.get(b"origin")
    if site := headers.get(b"sec-fetch-site"):
        is_own = site in (b"none", b"same-origin")
    else:  # an older browser, a WebSocket, or no browser
        is_own = origin in (None, b"https://" + headers.get(b"host", b""))
    if is_own or (origin and cors.names(origin)):
        return None
    text = "Another site's page may not use a client certificate, unless --cors names its origin"
    return without_cors(message_response(403, text))


def check_target(method: bytes, target: bytes) -> Response | None:
    """Responds to the targets that are not paths: the asterisk, and the host of a CONNECT."""
    if target == b"*":
        return GENERAL_OPTIONS if method == b"OPTIONS" else BAD_ASTERISK
    if method == b"CONNECT" and not target.startswith(b"/"):
        return not_found()
    return None


def check_preflight(service: Service, method: bytes, path: bytes) -> Response | None:
    """Responds to a CORS preflight, even for an unknown path. The server adds the CORS headers."""
    if method != b"OPTIONS":
        return None
    route = service.routes.closest(path)
    return Response(200, ()) if route is None or route.cors else None


def check_path(method: bytes, path: bytes, query: bytes, prefix: bytes = b"") -> Response | None:
    """Redirects a path with empty, `.` or `..` segments. The API is mounted at `prefix`."""
    cleaned = clean_path(path)
    return None if cleaned == path else redirect(method, prefix + cleaned, query)


def no_route(service: Service, path: bytes) -> Response:
    """Returns the 404 for an unknown path, or the 405 for a path that lacks the method."""
    route = service.routes.closest(path)
    if route is None:
        return not_found()
    response = method_not_allowed(route.methods.encode())
    return response if route.cors else without_cors(response)


def redirect(method: bytes, cleaned: bytes, query: bytes) -> Response:
    """Returns a 301 to the cleaned path. As in Go, a GET also receives an HTML link to it."""
    location = escape_path(cleaned) + (b"?" + query if query else b"")
    headers = [(b"Location", escape_non_ascii(location))]
    if method in (b"GET", b"HEAD"):
        headers.insert(0, (b"Content-Type", b"text/html; charset=utf-8"))
    # Go spells the two quote entities differently from Python.
    link = escape(location.decode("latin-1")).replace("&quot;", "&#34;").replace("&#x27;", "&#39;")
    page = f'<a href="{link}">Moved Permanently</a>.\n\n' if method == b"GET" else ""
    return Response(301, tuple(headers), page.encode("latin-1"))


def body_limit(route: Route, method: bytes, content_type: bytes) -> int:
    """Returns how many bytes of the body a handler may get, or 0 if it ignores the body."""
    if route.handler is serve_keys:
        return route.max_body if wants_form(method, content_type) else 0
    return route.max_body if method in (b"PUT", b"POST") else 0


def check_body(route: Route, method: bytes, body: bytes) -> Response | None:
    """Rejects a body that is too large. /v2/keys reports that itself, as an invalid form."""
    if route.handler is not serve_keys and 0 < body_limit(route, method, b"") < len(body):
        return message_response(413, TOO_LARGE)
    return None


async def check_websocket(service: Service, route: Route, request: Request) -> Response | None:
    """Runs the route's guard on a request for a WebSocket, and then checks the handshake."""
    rejection = await route.guard(service, request) if route.guard is not None else None
    return rejection or check_upgrade(service, request.headers)


def check_upgrade(service: Service, headers: Mapping[bytes, bytes]) -> Response | None:
    """Rejects an invalid WebSocket handshake, or one from a page that --cors does not allow.

    Browsers do not apply CORS to WebSockets, so only this check keeps such a page from reading.
    """
    if reason := websocket.handshake_error(headers):
        return plain_error(400, reason, (b"Sec-WebSocket-Version", websocket.VERSION))
    origin = headers.get(b"origin")
    if origin is None or origin.partition(b"://")[2] == headers.get(b"host"):
        return None
    if service.cors.header_lines(origin):
        return None
    return plain_error(403, b"websocket: the Origin is not allowed by --cors")


def subprotocol_of(headers: Mapping[bytes, bytes]) -> bytes | None:
    """Returns the subprotocol with which a WebSocket handshake is accepted, or None."""
    offered = websocket.header_tokens(headers.get(b"sec-websocket-protocol", b""))
    return BEARER if offered[0] == BEARER else None


def unexpected_error(service: Service) -> Response:
    """Logs the exception that a handler has raised, and returns the response to its request."""
    # A handler that reads in slices can outlast the storage of a member that stops.
    if service.replica.is_halted:
        return message_response(503, "The member is stopping")
    log.exception("a request failed")
    return internal_error()


def internal_error() -> Response:
    """Returns the response to a request whose handler has raised. It discloses no details."""
    response = message_response(500, "Internal Server Error")
    response.close = True
    return response
