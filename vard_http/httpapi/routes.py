"""Maps a request's method and path to its handler, as etcd does (v2 contract 1.1 to 1.4)."""

import re
from collections.abc import Mapping
from html import escape
from typing import Final

import msgspec

from vard_http.gocompat.govalues import quote
from vard_http.httpapi import diagnostics, probes
from vard_http.httpapi.backup import backup
from vard_http.httpapi.key_history import history
from vard_http.httpapi.metrics import metrics
from vard_http.net.urls import (
    clean_path,
    escape_non_ascii,
    escape_path,
    split_target,
    without_port,
)
from vard_http.v2.api.auth import enable, roles, users
from vard_http.v2.api.keys import MAX_FORM_BYTES
from vard_http.v2.api.keys import METHODS as KEYS_METHODS
from vard_http.v2.api.members import machines, members
from vard_http.v2.api.request import (
    Request,
    Response,
    method_not_allowed,
    not_found,
    plain_error,
    without_cors,
)
from vard_http.v2.api.service import Handler, Service


class KeysRoute(msgspec.Struct, frozen=True):
    """Routes a request to /v2/keys. `path` is the whole decoded path."""

    path: bytes
    query: bytes


class EndpointRoute(msgspec.Struct, frozen=True):
    """Routes a request to any other endpoint, which accepts a body of `max_body` bytes.

    With `direct`, the handler is called without going through the aiohttp application. That saves
    time on frequent requests and gives the same result.
    """

    handler: Handler
    path: bytes
    query: bytes
    max_body: int = MAX_FORM_BYTES
    direct: bool = False


Route = Response | KeysRoute | EndpointRoute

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


def route(service: Service, method: bytes, target: bytes, host: bytes | None) -> Route:
    """Returns the route of a request, or its response if no handler is needed.

    `host` is None on TLS connections, which skip the host whitelist. Raises UrlError if the target
    is invalid.
    """
    if host is not None and service.is_misdirected(host):
        quoted_host = quote(without_port(host).decode("utf-8", "replace")).encode()
        return without_cors(plain_error(421, _MISDIRECTED % quoted_host))
    if service.v2 and method in KEYS_METHODS and _PLAIN_KEY.fullmatch(target):
        # Fast path for the most common requests.
        return KeysRoute(target, b"")
    if target == b"*":
        return GENERAL_OPTIONS if method == b"OPTIONS" else BAD_ASTERISK
    if method == b"CONNECT" and not target.startswith(b"/"):
        return not_found()
    path, query = split_target(target)
    mount = None if path.startswith(b"//") else service.find_mount(path)
    if method == b"OPTIONS" and mount is None:
        # This is a CORS preflight. The connection adds the CORS headers.
        return Response(200, ())
    cleaned = clean_path(path)
    if cleaned != path:
        return redirect(method, cleaned, query)
    if mount is not None:
        return EndpointRoute(mount.handler, path, query, mount.max_body, mount.direct)
    if service.v2 and (path == b"/v2/keys" or path.startswith(b"/v2/keys/")):
        if method not in KEYS_METHODS:
            return method_not_allowed(b",".join(KEYS_METHODS))
        return KeysRoute(path, query)
    endpoint = find_endpoint(path, v2=service.v2)
    if endpoint is None:
        return not_found()
    if endpoint.methods and method not in endpoint.methods:
        return method_not_allowed(b",".join(endpoint.methods))
    return EndpointRoute(endpoint.handler, path, query, endpoint.max_body)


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


class Endpoint(msgspec.Struct, frozen=True):
    """Describes a built-in endpoint.

    `methods` has the order in which a 405 lists them. If it is empty, the handler checks the
    method. `max_body` is in bytes, and is small because parsing in Python blocks the event loop.
    """

    methods: tuple[bytes, ...]
    handler: Handler
    max_body: int = 64 << 10


_GET: Final = (b"GET",)
_ANY_METHOD: Final = ()
_MAX_AUTH_BODY_BYTES: Final = 1 << 20
_MEMBERS_METHODS: Final = (b"GET", b"POST", b"DELETE", b"PUT")

ENDPOINTS: Final[Mapping[bytes, Endpoint]] = {
    b"/v2/members": Endpoint(_MEMBERS_METHODS, members),
    b"/v2/members/": Endpoint(_MEMBERS_METHODS, members),
    b"/v2/machines": Endpoint((b"GET", b"HEAD"), machines),
    b"/v2/stats/self": Endpoint(_GET, diagnostics.stats_self),
    b"/v2/stats/leader": Endpoint(_GET, diagnostics.stats_leader),
    b"/v2/stats/store": Endpoint(_GET, diagnostics.stats_store),
    b"/v2/auth/users": Endpoint(_ANY_METHOD, users, _MAX_AUTH_BODY_BYTES),
    b"/v2/auth/users/": Endpoint(_ANY_METHOD, users, _MAX_AUTH_BODY_BYTES),
    b"/v2/auth/roles": Endpoint(_ANY_METHOD, roles, _MAX_AUTH_BODY_BYTES),
    b"/v2/auth/roles/": Endpoint(_ANY_METHOD, roles, _MAX_AUTH_BODY_BYTES),
    b"/v2/auth/enable": Endpoint((b"GET", b"PUT", b"DELETE"), enable),
    b"/version": Endpoint(_GET, diagnostics.version),
    b"/health": Endpoint(_GET, probes.health),
    **dict.fromkeys(probes.PATHS, Endpoint(_GET, probes.probe)),
    b"/metrics": Endpoint(_ANY_METHOD, metrics),
    b"/debug/vars": Endpoint(_GET, diagnostics.debug_vars),
    b"/config/local/log": Endpoint((b"PUT",), diagnostics.config_log),
    b"/vard/backup": Endpoint(_GET, backup),
    b"/vard/history": Endpoint((b"POST",), history),
}
"""Maps paths to endpoints. A path that ends in a slash also covers everything below it."""

_SUBTREE_PATHS: Final = tuple(path for path in ENDPOINTS if path.endswith(b"/"))


def find_endpoint(path: bytes, *, v2: bool) -> Endpoint | None:
    """Returns the endpoint that covers `path`, or None. Without `v2`, nothing is below /v2."""
    if not v2 and path.startswith(b"/v2/"):
        return None
    if path in ENDPOINTS:
        return ENDPOINTS[path]
    for subtree in _SUBTREE_PATHS:
        if path.startswith(subtree):
            return ENDPOINTS[subtree]
    return None


_MONITORING_PATHS: Final = (b"/metrics", b"/health", *probes.PATHS)


def monitoring_route(service: Service, method: bytes, target: bytes, host: bytes | None) -> Route:
    """Routes requests on --listen-metrics-urls, which serves only /metrics and the probes.

    Unlike the client port, it sends no CORS headers and accepts any Host.
    """
    # Without CORS there are no preflights, so OPTIONS is treated like any other unsupported method.
    destination = route(service, b"POST" if method == b"OPTIONS" else method, target, None)
    if isinstance(destination, Response) and destination.status in (301, 400, 405):
        return without_cors(destination)
    if not isinstance(destination, EndpointRoute) or destination.path not in _MONITORING_PATHS:
        return without_cors(not_found())
    handler = destination.handler

    async def handle_without_cors(service: Service, request: Request) -> Response:
        return without_cors(await handler(service, request))

    return EndpointRoute(
        handle_without_cors, destination.path, destination.query, destination.max_body
    )
