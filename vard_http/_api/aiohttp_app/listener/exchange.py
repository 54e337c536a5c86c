"""`ListenerExchange`, which responds to one request through the listener's writer."""

import asyncio
from typing import Final, cast

from aiohttp import web

from vard_http._api.aiohttp_app.body_writer import StreamedBody
from vard_http._api.aiohttp_app.exchange import EXCHANGE, Exchange
from vard_http._api.aiohttp_app.internals import LazyResponse, source_of
from vard_http._api.aiohttp_app.listener.request_view import RequestView
from vard_http._api.aiohttp_app.listener.stream_writer import ListenerStream
from vard_http._api.common.request import Request, Response
from vard_http._api.common.route_table import Route
from vard_http._api.http.calls import run_websocket
from vard_http._api.http.handler import ClientHandler
from vard_http._api.http.streaming import is_finite
from vard_http._listener import Http1Connection, ResponseWriter

VIEW_BYTES: Final = 6 << 10
"""aiohttp's objects for a request and its response take this much."""


class ListenerExchange(Exchange, eq=False):
    """Implements `Exchange` and `StreamedBody`.

    Once the response has ended, this never touches `client` again, which in HTTP/1 belongs to the
    next request by then.
    """

    client: ResponseWriter
    task: asyncio.Task[object] | None = None
    has_ended: bool = False
    rules: ClientHandler | None = None
    """Is set if a program has extended the application, so that its code may see this request."""
    view: RequestView | None = None
    """Exists once aiohttp's request has been constructed."""
    _end_waiter: asyncio.Future[None] | None = None

    def construct(self, request: web.Request) -> None:
        """Runs aiohttp's constructor for a `LazyRequest`."""
        limit = 0 if self.rules is None else self.rules.body_capacity(self.head, self.match) - 1
        stream = ListenerStream(self, is_head_request=self.head.method == b"HEAD")
        self.view = RequestView(request, self.body, stream, limit)
        self.view.construct(self.head, self.client, self.task, {EXCHANGE: self})

    def hold_view(self, view: RequestView) -> None:
        """Counts what a waiting request keeps for aiohttp.

        That includes the body, which the listener counts only once, for its log entry.
        """
        self.hold(VIEW_BYTES + (len(view.body) if isinstance(view.body, bytes) else 0))

    def close(self) -> None:
        """Releases what the request has held, and breaks its reference cycles."""
        self.service.memory.release(self)
        if self.view is not None:
            self.view.close()
            self.view = None

    # The response.

    def send_whole(self, source: Response) -> None:
        if not self.has_ended:
            self.has_ended = True
            self.client.respond(source)

    def send_head(self, source: Response) -> None:
        """Begins a streamed response."""
        self.has_begun = True
        if not self.has_ended:
            self.client.begin(source)

    async def send_response(self, request: web.Request, response: web.StreamResponse) -> None:
        """Sends a response as aiohttp's server would, with its cookies, compression and signals."""
        if self.has_ended:
            return
        if self.has_begun and not response.prepared:
            self.abort()  # Another response has begun, which this one cannot replace.
            return
        if type(response) is LazyResponse and not request.app.on_response_prepare:
            self.send_whole(source_of(response))  # No middleware has changed it.
            return
        cast(ListenerStream, request.writer).describe(response, source_of(response))
        await response.prepare(request)
        await response.write_eof()

    async def begin(
        self, request: web.Request, source: Response
    ) -> tuple[web.StreamResponse, StreamedBody]:
        if is_finite(source) and not self.has_ended:
            self.client.on_disconnect = None
        if self.view is not None:
            self.view.stream.source = source
        if self.rules is not None:
            return await super().begin(request, source)
        self.send_head(source)  # Fast path: no signal handler could change the headers.
        return self.response(source), self

    @property
    def can_upgrade(self) -> bool:
        return isinstance(self.client, Http1Connection)

    async def serve_websocket(
        self, request: web.Request, handshake: Response, route: Route, call: Request
    ) -> web.StreamResponse:
        stream = cast(ListenerStream, request.writer)
        response = self.response(handshake)
        stream.describe(response, handshake)
        await response.prepare(request)
        if not self.has_ended:
            self.has_ended = True
            connection = cast(Http1Connection, self.client)
            await run_websocket(connection, stream.head.pairs, route, call, self.head.memory_bytes)
        return response

    def cancel(self) -> None:
        """Cancels the handler. The listener calls this, and ends the response itself."""
        if not self.has_ended:
            self.has_ended = True
            if self.has_begun and self.view is not None and self.view.stream.source is None:
                # After a half-close the listener ends a watch, but a program's body would be cut.
                self.client.abort()
            if self.task is not None:
                self.task.cancel()

    # `StreamedBody`.

    @property
    def write_paused(self) -> bool:
        return not self.has_ended and self.client.write_paused

    @property
    def unsent_bytes(self) -> int:
        return self.client.unsent_bytes

    @property
    def under_memory_pressure(self) -> bool:
        return self.client.under_memory_pressure

    @property
    def disconnected(self) -> bool:
        return self.has_ended or self.client.disconnected

    async def drained(self) -> None:
        if not self.has_ended:
            await self.client.drained()

    async def ended(self) -> None:
        if not self.has_ended:
            self._end_waiter = asyncio.get_running_loop().create_future()
            await self._end_waiter

    def send(self, part: bytes) -> None:
        if not self.has_ended:
            self.client.send(part)

    def end(self, part: bytes = b"") -> None:
        if not self.has_ended:
            self.has_ended = True
            if self._end_waiter is not None and not self._end_waiter.done():
                self._end_waiter.set_result(None)
            self.client.end(part)

    def abort(self) -> None:
        if not self.has_ended:
            self.has_ended = True
            self.client.abort()
            if self.task is not None and self.task is not asyncio.current_task():
                self.task.cancel()
