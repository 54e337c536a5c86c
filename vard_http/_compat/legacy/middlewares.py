"""The middlewares that the aiohttp application had up to 0.11. `app.apply_rules` replaces them.

A program may still chain them, in the order in which they are defined here.
"""

from collections.abc import Callable
from typing import Final

import msgspec
from aiohttp import web
from aiohttp.typedefs import Handler

from vard_http._apis.httpapi import routing
from vard_http._apis.httpapi.aiohttp_bodies import UnusableBodyError
from vard_http._apis.httpapi.aiohttp_io import (
    BAD_REQUEST,
    CORS_HEADERS,
    REQUEST,
    SERVICE,
    RequestReservation,
    encode,
    head_size,
    respond,
)
from vard_http._apis.httpapi.aiohttp_limits import with_body
from vard_http._apis.httpapi.app import PEER_NAMES, ROUTES, log, mount_prefix
from vard_http._apis.web.request import Request, not_found
from vard_http._member.net.addresses import unmapped
from vard_http._member.net.handler import TOO_MANY_REQUESTS
from vard_http._member.net.memory import LARGE_CALL_BYTES
from vard_http._member.net.responses import header_pairs
from vard_http._member.net.urls import UrlError, split_target

ON_FRAME: Final[web.RequestKey[Callable[[], None]]] = web.RequestKey("on_frame")
"""Nothing reads this any more, because the listener serves WebSockets itself."""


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
    head_bytes = head_size(request)
    try:
        whole = await with_body(route, call, request, head_bytes)
    except UnusableBodyError as error:
        return await respond(request, error.response)
    if rejection := routing.check_body(route, call.method, whole.body):
        return await respond(request, rejection)
    request[REQUEST] = whole
    size = head_bytes + len(whole.body)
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
    prefix = mount_prefix(request.app)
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
