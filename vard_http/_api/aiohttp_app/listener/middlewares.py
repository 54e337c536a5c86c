"""Lets a handler see the request as the middlewares on a member's own port have left it."""

from typing import cast

import msgspec
from aiohttp import web
from aiohttp.typedefs import Handler

from vard_http._api.aiohttp_app.bodies import UnusableBodyError, open_duplex_body
from vard_http._api.aiohttp_app.conversion import head_of
from vard_http._api.aiohttp_app.exchange import EXCHANGE
from vard_http._api.aiohttp_app.listener.exchange import ListenerExchange
from vard_http._api.common.request import TOO_LARGE, Response, message_response
from vard_http._api.http import routing
from vard_http._api.http.handler import Destination
from vard_http._listener import BadRequest


class ListenerEntry:
    """Implements the router's `Entry`. The listener has applied the rules and the limits."""

    def destination_of(self, request: web.Request, prefix: bytes) -> Destination:
        match: Destination = request[EXCHANGE].match
        return match

    async def expect(self, request: web.Request) -> None:
        """Does nothing, because the listener has sent "100 Continue" if it needs the body."""

    async def enter(
        self, handler: Handler, prefix: bytes, request: web.Request
    ) -> web.StreamResponse:
        exchange = cast(ListenerExchange, request[EXCHANGE])
        view = exchange.view
        assert view is not None
        exchange.body = view.body
        if request is not view.routed_request and not isinstance(exchange.match, Response):
            view.routed_request = request
            _follow_clone(exchange, request, view.limit)
        if callable(view.body):
            try:
                exchange.body = await open_duplex_body(request)
            except UnusableBodyError as error:
                exchange.match = error.response
        return await handler(request)


def _follow_clone(exchange: ListenerExchange, clone: web.Request, limit: int) -> None:
    """Parses what a middleware has changed with `clone`, such as a header or the key."""
    rules = exchange.rules
    assert rules is not None
    head = msgspec.structs.replace(head_of(clone), memory_bytes=exchange.head.memory_bytes)
    try:
        match = rules.find_route(head, secure=clone.secure)
    except BadRequest:
        match = routing.BAD_REQUEST
    if not isinstance(match, Response):
        if rules.route_of(match) is not rules.route_of(exchange.match):
            raise ValueError("a clone of a request must keep its route, for which it was admitted")
        is_cut = isinstance(exchange.body, bytes) and len(exchange.body) > limit
        if is_cut and rules.body_limit(head, match) > limit:
            match = message_response(413, TOO_LARGE)
    exchange.head = head
    exchange.match = match
    exchange.credentials = msgspec.structs.replace(
        exchange.credentials,
        authorization=head.fields.authorization,
        address=clone.remote or "",
        agent=head.fields.agent,
    )
