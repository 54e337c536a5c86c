"""`Exchange`, through which a handler gets a parsed request and makes its response.

The member's listener and aiohttp's servers each have a subclass, so no handler asks which one runs.
"""

from abc import abstractmethod
from contextlib import suppress
from typing import Any, Final

import msgspec
from aiohttp import HttpVersion11, web

from vard_http._api.aiohttp_app.body_writer import AiohttpWriter, StreamedBody
from vard_http._api.aiohttp_app.conversion import stream_response_of
from vard_http._api.aiohttp_app.internals import LazyResponse
from vard_http._api.common.request import Credentials, Request, Response
from vard_http._api.common.route_table import Route
from vard_http._api.http.calls import Client
from vard_http._api.http.service import Service
from vard_http._api.http.streaming import discard_body, is_streamed, send_body
from vard_http._listener import Head

_new_object: Final = object.__new__
_set_attribute: Final = object.__setattr__


class Exchange(msgspec.Struct, eq=False):
    """Holds a request that has met the member's rules and limits, until its response has ended."""

    service: Service
    head: Head
    match: Any
    """The request's `Destination`, whose type the router has chosen the handler by."""
    body: Any
    """The request's `Body`. Only a duplex route gets a function."""
    credentials: Credentials
    client: Client
    prefix: bytes = b""
    """The path at which the API is mounted."""
    held_bytes: int = 0
    has_begun: bool = False
    """True once a streamed response has begun, which no other can replace."""

    @property
    @abstractmethod
    def can_upgrade(self) -> bool:
        """Returns whether the connection can become a WebSocket, which one of HTTP/2 cannot."""

    @abstractmethod
    async def serve_websocket(
        self, request: web.Request, handshake: Response, route: Route, call: Request
    ) -> web.StreamResponse:
        """Sends `handshake`, and runs the route's WebSocket handler until that ends."""

    @abstractmethod
    def abort(self) -> None:
        """Ends the response abruptly. The memory budget calls this to free what is held."""

    @property
    def cors(self) -> bytes:
        """Returns the CORS header lines for this request's origin."""
        return self.service.sites.cors.header_lines(self.head.fields.origin)

    def hold(self, size: int) -> None:
        """Counts `size` more bytes against the clients' budget, until the server ends this."""
        self.held_bytes = held = self.held_bytes + size
        address = self.credentials.address
        self.service.memory.reserve(self, held, None, server_bytes=held, address=address)

    def response(self, source: Response) -> web.Response:
        """Returns a response with a whole body as aiohttp's."""
        response = _new_object(LazyResponse)
        _set_attribute(response, "origin", (source, self))
        return response

    async def respond(self, request: web.Request, source: Response) -> web.StreamResponse:
        """Returns any response as aiohttp's. A streamed one has been sent by then."""
        if not is_streamed(source):
            return self.response(source)
        try:
            response, writer = await self.begin(request, source)
        except BaseException:
            await discard_body(self.service, source)
            raise
        await send_body(self.service, source, writer)
        await writer.ended()
        return response

    async def begin(
        self, request: web.Request, source: Response
    ) -> tuple[web.StreamResponse, StreamedBody]:
        """Sends the status and the headers of `source`, and returns the writer of its body."""
        self.has_begun = True
        response = stream_response_of(source, self.cors)
        if request.version < HttpVersion11 and response.content_length is None:
            response.force_close()  # Without chunks, only that marks the end of the body.
        with suppress(ConnectionError):  # The writer finds that out too.
            await response.prepare(request)
        return response, AiohttpWriter(request, response, self.service.memory, self.abort)


EXCHANGE: Final = web.RequestKey("exchange", Exchange)
