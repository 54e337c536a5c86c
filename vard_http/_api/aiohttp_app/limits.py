"""Applies a member's limits to the requests that reach the application through another server.

On the member's own ports, the listener does this before the application gets a request.
"""

import asyncio

import msgspec
from aiohttp import web
from aiohttp.typedefs import Handler

from vard_http._api.aiohttp_app.bodies import UnusableBodyError
from vard_http._api.aiohttp_app.io import (
    BAD_REQUEST,
    REQUEST,
    SERVICE,
    TICKET,
    RequestReservation,
    head_size,
    open_duplex_body,
    read_body,
    respond,
)
from vard_http._api.common.request import Request
from vard_http._api.common.route_table import Route
from vard_http._api.http import routing
from vard_http._listener.fairness.lanes import http_lane
from vard_http._listener.handler import TOO_MANY_REQUESTS
from vard_http._listener.memory import LARGE_CALL_BYTES
from vard_http._util import clocks


async def admit(
    route: Route, call: Request, handler: Handler, request: web.Request
) -> web.StreamResponse:
    """Reads the body within the memory budget, and calls `handler` in the client's turn.

    `call` is the request without its body.
    """
    head_bytes = head_size(request)
    try:
        call = await with_body(route, call, request, head_bytes)
    except UnusableBodyError as error:
        return await respond(request, error.response)
    size = head_bytes + len(call.body)
    if size <= LARGE_CALL_BYTES:
        return await _call_in_turn(route, call, handler, request)
    memory = request.app[SERVICE].memory
    if memory.saturated and not memory.spares(call.address):
        return await respond(request, TOO_MANY_REQUESTS)
    with RequestReservation(request) as reservation:
        reservation.hold(size)
        return await _call_in_turn(route, call, handler, request)


async def with_body(route: Route, call: Request, request: web.Request, head_bytes: int) -> Request:
    """Returns `call` with as much of the body as its route takes. Raises UnusableBodyError."""
    if route.is_duplex and call.method == b"POST" and b"transfer-encoding" in call.headers:
        return msgspec.structs.replace(call, read_part=await open_duplex_body(request))
    limit = routing.body_limit(route, call.method, call.headers.get(b"content-type", b""))
    # One byte beyond the limit shows that the body is too long.
    body = await read_body(request, limit + 1, head_bytes) if limit else b""
    if body is None:
        raise UnusableBodyError(BAD_REQUEST)
    return msgspec.structs.replace(call, body=body)


async def _call_in_turn(
    route: Route, call: Request, handler: Handler, request: web.Request
) -> web.StreamResponse:
    """Calls `handler` once the fair scheduler lets the request start.

    HTTP/1 has one request at a time on a connection, so each request is a flow of its own.
    """
    service = request.app[SERVICE]
    cost = route.cost(call.body)
    if not cost:
        request[REQUEST] = call
        return await handler(request)
    flow = service.fairness.new_flow(call.address, call.peer_names)
    lane = http_lane(call.method, call.path, call.query, call.body)
    ticket = flow.in_lane(lane).request(cost, clocks.monotonic())
    request[TICKET] = ticket
    request[REQUEST] = msgspec.structs.replace(call, ticket=ticket)
    try:
        if not ticket.is_waiting:
            return await handler(request)
        async with asyncio.timeout(None) as timeout:
            started = asyncio.Event()
            ticket.wait(started.set, lambda: timeout.reschedule(0))
            await started.wait()
            return await handler(request)
    except TimeoutError:
        return await respond(request, service.timeout_response(route))
    finally:
        # A request that never waits must count too, until this iteration of the loop has ended.
        asyncio.get_running_loop().call_soon(ticket.release)
        request.pop(REQUEST, None)  # The handler has not, if the request never started.
