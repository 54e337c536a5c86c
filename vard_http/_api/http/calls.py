"""Calls the handler of a route with a request that a server has read, on any of the servers."""

from functools import partial
from typing import Protocol

from vard_http._api.common.request import Credentials, Request, Response, message_response
from vard_http._api.common.route_table import Route
from vard_http._api.http import routing
from vard_http._api.http.routing import Match
from vard_http._api.http.service import Service
from vard_http._listener import BrokenBody, Head, Http1Connection, ResponseWriter
from vard_http._listener.body import ReadPart
from vard_http._listener.departure import Departure
from vard_http._listener.fairness.queues import Ticket
from vard_http._listener.responses import Headers

type Body = bytes | BrokenBody | ReadPart
"""A duplex request has a function that reads its body."""


class Client(Protocol):
    """Tells a handler about the client of its request. The listener's writers implement this."""

    @property
    def ticket(self) -> Ticket | None:
        """Returns the request's place in its client's window, unless it is exempt."""

    @property
    def departure(self) -> Departure:
        """Tells a write, which outlives its client, that the client has left."""

    @property
    def disconnected(self) -> bool:
        """Returns whether the client can no longer receive the response."""


def credentials_of(head: Head, writer: ResponseWriter) -> Credentials:
    fields = head.fields
    return Credentials(fields.authorization, writer.peer_names, writer.address, fields.agent)


def request_of(
    head: Head,
    match: Match,
    body: Body,
    credentials: Credentials,
    client: Client,
    prefix: bytes = b"",
) -> Request | Response:
    """Returns a request as its route's handler takes it, or else the rejection of its body."""
    read_part = None
    if isinstance(body, BrokenBody):
        if routing.body_limit(match.route, head.method, b""):
            # v3 would execute an empty body as a request with default fields.
            return message_response(400, f"failed to read request body: {body.error}")
        body = b""
    elif not isinstance(body, bytes):
        read_part, body = body, b""
    elif len(body) > match.route.max_body and (
        rejection := routing.check_body(match.route, head.method, body)
    ):
        return rejection
    return Request(
        head.method,
        match.path,
        match.query,
        head.fields.headers,
        body,
        credentials.peer_names,
        credentials.address,
        prefix,
        client.ticket,
        read_part,
        client.departure,
    )


async def call_route(service: Service, route: Route, request: Request) -> Response:
    """Returns the response of a route's guard and handler, or a 500 if either raises."""
    try:
        return await route.call(service, request)
    except Exception:
        return routing.unexpected_error(service)


async def run_websocket(
    connection: Http1Connection, headers: Headers, route: Route, request: Request, head_bytes: int
) -> None:
    """Upgrades one of the listener's connections with `headers`, and runs the route's handler."""
    # Few members ever serve a WebSocket, so wsproto is not imported at start-up.
    from vard_http._listener.websocket_connection import WebSocketConnection

    assert route.websocket is not None
    socket = WebSocketConnection(connection.limiter, route.max_body, head_bytes)
    if connection.switch_protocols(headers, socket):
        await socket.serve(partial(route.websocket, request))
