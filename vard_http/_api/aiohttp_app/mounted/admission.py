"""Applies a member's rules and limits to a request that one of aiohttp's servers has read.

`ClientHandler` makes each decision, as it does for the member's listener. This runs after all
middlewares, so that they see each request with its body, and the response that the client gets.
"""

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final

from aiohttp import HttpVersion11, hdrs, web
from aiohttp.typedefs import Handler

from vard_http._api.aiohttp_app.bodies import UnusableBodyError, open_duplex_body
from vard_http._api.aiohttp_app.conversion import head_of
from vard_http._api.aiohttp_app.exchange import EXCHANGE
from vard_http._api.aiohttp_app.mounted.exchange import MountedClient, MountedExchange
from vard_http._api.aiohttp_app.mounted.requests import OpenRequests
from vard_http._api.aiohttp_app.mounted.reservations import head_size, read_body
from vard_http._api.common.request import Credentials, Response, message_response
from vard_http._api.http import routing
from vard_http._api.http.calls import Body
from vard_http._api.http.handler import ClientHandler, Destination
from vard_http._api.http.service import Service
from vard_http._api.http.sites import Reach, plain_reach
from vard_http._gocompat.urls import UrlError
from vard_http._listener import Head
from vard_http._listener.addresses import unmapped
from vard_http._listener.departure import PolledDeparture
from vard_http._listener.fairness.queues import Ticket
from vard_http._listener.memory import LARGE_CALL_BYTES
from vard_http._listener.render import CONTINUE
from vard_http._util import clocks

type Serve = Callable[[], Awaitable[web.StreamResponse]]

_STOPPED: Final = message_response(503, "The member has stopped")


class Admission:
    """Implements the router's `Entry`."""

    def __init__(self, service: Service) -> None:
        self._service = service
        self._rules = ClientHandler(service)
        self.open_requests = OpenRequests(service)

    def destination_of(self, request: web.Request, prefix: bytes) -> Destination:
        return self._route(request, head_of(request), prefix)

    async def expect(self, request: web.Request) -> None:
        if request.version == HttpVersion11:
            if request.headers[hdrs.EXPECT].lower() != "100-continue":
                raise web.HTTPExpectationFailed
            await request.writer.write(CONTINUE)
            request.writer.output_size = 0  # aiohttp would take this for the start of the body.

    async def enter(
        self, handler: Handler, prefix: bytes, request: web.Request
    ) -> web.StreamResponse:
        head = head_of(request)  # A middleware may have changed it since the router has seen it.
        match = _STOPPED if self._service.stopped else self._route(request, head, prefix)
        fields = head.fields
        # No user's name comes from that server, which may trust other authorities than the member.
        address = unmapped(request.remote or "")
        credentials = Credentials(fields.authorization, (), address, fields.agent)
        client = MountedClient(request.transport, PolledDeparture(request.transport))
        exchange = MountedExchange(self._service, head, match, b"", credentials, client, prefix)
        is_write = not isinstance(match, Response) and self._rules.is_write(head, match)
        request[EXCHANGE] = exchange
        try:
            with self.open_requests.track(request, is_write=is_write):
                response = await self._admit(exchange, partial(handler, request), request)
                return await exchange.send_if_long(request, response)
        except asyncio.CancelledError:
            client.abandon(self._service.memory.abandoned.add(exchange.request_bytes))
            raise
        finally:
            self._service.memory.release(exchange)
            # aiohttp keeps the request while its connection is idle, and must not keep the body.
            del request[EXCHANGE]
            exchange.body = b""

    def _route(self, request: web.Request, head: Head, prefix: bytes) -> Destination:
        # That server's socket is unknown here, so the address that the client has used decides.
        reach = Reach.TLS if request.secure else plain_reach(request.get_extra_info("sockname"))
        try:
            return self._rules.destination_of(head, reach, prefix)
        except UrlError:
            return routing.BAD_REQUEST

    async def _admit(
        self, exchange: MountedExchange, serve: Serve, request: web.Request
    ) -> web.StreamResponse:
        """Reads the body within the memory budget, and calls `serve` in the client's turn."""
        if isinstance(exchange.match, Response):
            return await serve()
        head_bytes = head_size(request)
        try:
            exchange.body = await self._read_body(exchange, request, head_bytes)
        except UnusableBodyError as error:
            return exchange.response(error.response)
        body = exchange.body if isinstance(exchange.body, bytes) else b""
        exchange.request_bytes = head_bytes + len(body)
        address = exchange.credentials.address
        flow = self._service.fairness.new_flow(address, ())
        if exchange.request_bytes > LARGE_CALL_BYTES:
            if rejection := self._rules.overload_response(self._service.memory, flow, address):
                return exchange.response(rejection)
            exchange.hold(exchange.request_bytes)
        # HTTP/1 has one request at a time on a connection, so each request is a flow of its own.
        now = clocks.monotonic()
        ticket = self._rules.take_ticket(exchange.head, exchange.match, body, flow, now)
        del body
        if ticket is None:
            return await serve()
        exchange.client.ticket = ticket
        try:
            if ticket.is_waiting:
                return await self._serve_in_turn(exchange, ticket, serve)
            return await serve()
        finally:
            # A request that never waits must count too, until this iteration of the loop has ended.
            asyncio.get_running_loop().call_soon(ticket.release)

    async def _read_body(
        self, exchange: MountedExchange, request: web.Request, head_bytes: int
    ) -> Body:
        """Returns as much of the body as the route takes. Raises UnusableBodyError."""
        head = exchange.head
        if head.fields.length is None and self._rules.is_duplex(head, exchange.match):
            return await open_duplex_body(request)
        capacity = self._rules.body_capacity(head, exchange.match)
        if not capacity:
            return b""
        return await read_body(request, self._service.memory, capacity, head_bytes)

    async def _serve_in_turn(
        self, exchange: MountedExchange, ticket: Ticket, serve: Serve
    ) -> web.StreamResponse:
        try:
            async with asyncio.timeout(None) as timeout:
                started = asyncio.Event()
                ticket.wait(started.set, lambda: timeout.reschedule(0))
                await started.wait()
                return await serve()
        except TimeoutError:
            return exchange.response(self._rules.timeout_response(exchange.match))
