"""The rules that precede a request's handler (v2 contract 1.1 to 1.4).

Each rule is a function that returns a response, or None to let the request pass. `resolve_client`
applies them, for the built-in listener and for the aiohttp application alike.
"""

from collections.abc import Mapping
from html import escape
from typing import Final

import msgspec

from vard_http._api.common.request import (
    TEXT,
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
from vard_http._api.http.sites import Reach
from vard_http._api.v2.keys import wants_form
from vard_http._gocompat.urls import (
    clean_path,
    escape_non_ascii,
    escape_path,
    split_target,
)
from vard_http._listener import websocket
from vard_http._util.logger import Logger

log = Logger("api")


class Match(msgspec.Struct, frozen=True):
    """Pairs a route with the decoded path and the raw query of a request."""

    route: Route
    path: bytes
    query: bytes


GENERAL_OPTIONS: Final = Response(200, ((b"Content-Length", b"0"),), cors=False)
BAD_REQUEST: Final = Response(
    400, ((b"Content-Type", TEXT),), b"400 Bad Request", cors=False, close=True
)
"""Go's server responds like this to a request that it cannot parse."""
BAD_ASTERISK: Final = Response(400, ((b"Connection", b"close"),), close=True)

BEARER: Final = b"Bearer"
"""A WebSocket client offers this subprotocol, and then its token as another one."""


def resolve_client(
    service: Service,
    method: bytes,
    target: bytes,
    headers: Mapping[bytes, bytes],
    reach: Reach,
    prefix: bytes = b"",
) -> Match | Response:
    """Applies all rules of a client port, whose API is mounted at `prefix`. Raises UrlError."""
    match = resolve(service, method, target, prefix)
    path = match.path if type(match) is Match else target.removeprefix(prefix)
    return service.sites.refusal(method, path, headers, reach) or match


def resolve_monitoring(
    service: Service, method: bytes, target: bytes, headers: Mapping[bytes, bytes], reach: Reach
) -> Match | Response:
    """Routes requests on --listen-metrics-urls, which serves only /metrics and the probes."""
    # Without CORS there are no preflights, so OPTIONS is treated like any other unsupported method.
    match = resolve(service, b"POST" if method == b"OPTIONS" else method, target)
    if isinstance(match, Match) and not match.route.monitoring:
        match = not_found()
    return service.monitoring_sites.refusal(method, b"", headers, reach) or match


def resolve(
    service: Service, method: bytes, target: bytes, prefix: bytes = b""
) -> Match | Response:
    """Returns the route of a request, or its response if no handler is needed. Raises UrlError."""
    if response := check_target(method, target):
        return response
    path, query = split_target(target)
    path = path.removeprefix(prefix)
    response = check_preflight(service, method, path) or check_path(method, path, query, prefix)
    if response:
        return response
    route = service.routes.find(method, path)
    return no_route(service, path) if route is None else Match(route, path, query)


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
    is_keys = route.handler is serve_keys
    if is_keys and (method == b"DELETE" or wants_form(method, content_type)):
        return route.max_body
    if method not in (b"PUT", b"POST"):
        return 0
    # For a key, it matters only whether any other body is empty.
    return 1 if is_keys else route.max_body


def check_body(route: Route, method: bytes, body: bytes) -> Response | None:
    """Rejects a body that is too large. /v2/keys reports that itself, as an invalid form."""
    if route.handler is not serve_keys and 0 < body_limit(route, method, b"") < len(body):
        return message_response(413, TOO_LARGE)
    return None


async def answer_handshake(service: Service, route: Route, request: Request) -> Response:
    """Returns the 101 that accepts a WebSocket, unless the guard or the handshake rejects it."""
    if route.guard is not None and (rejection := await route.guard(service, request)):
        return rejection
    headers = request.headers
    if reason := websocket.handshake_error(headers):
        return plain_error(400, reason, (b"Sec-WebSocket-Version", websocket.VERSION))
    return Response(101, websocket.accept_headers(headers, subprotocol_of(headers)), cors=False)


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
