"""Passes the listener's requests to the application, and sends the responses that it returns.

As on aiohttp's server, each request has a task. It starts at once, so a request that does not wait
costs no iteration of the event loop.
"""

import asyncio
from contextvars import copy_context
from typing import Any, Final

from aiohttp import web

from vard_http._api.aiohttp_app.exchange import EXCHANGE
from vard_http._api.aiohttp_app.internals import (
    LazyRequest,
    LazyResponse,
    RequestHandler,
    source_of,
)
from vard_http._api.aiohttp_app.listener.exchange import ListenerExchange
from vard_http._api.http import routing
from vard_http._api.http.calls import Body, credentials_of
from vard_http._api.http.handler import ClientHandler, Destination
from vard_http._listener import BrokenBody, Head, ResponseWriter
from vard_http._listener.responses import Response

VISIBLE_BODY_BYTES: Final = 1 << 20
"""Middlewares and added routes can read this much of any body, which is aiohttp's default too."""

_new_object: Final = object.__new__


class _Request(LazyRequest):
    key = EXCHANGE


class ApplicationHandler(ClientHandler):
    """Runs `application` for each request, also for one that the rules or the limits reject."""

    def __init__(
        self, application: RequestHandler, is_extended: bool, *arguments: Any, **options: Any
    ) -> None:
        """`is_extended` says that a program has added middlewares, routes or signal handlers."""
        super().__init__(*arguments, **options)
        self._application = application
        self._is_extended = is_extended
        if is_extended:
            self.min_body_limit = VISIBLE_BODY_BYTES
            self.repeater = None  # The program's code sees every request.
        self._create_task = asyncio.get_running_loop().create_task
        self._context = copy_context()
        """A pipelined request may start within the task before, and must not inherit from that."""

    def serve(self, head: Head, match: Destination, body: Body, writer: ResponseWriter) -> None:
        credentials = credentials_of(head, writer)
        exchange = ListenerExchange(self._service, head, match, body, credentials, writer)
        if self._is_extended:
            exchange.rules = self
        writer.on_disconnect = exchange.cancel
        context = self._context.copy()
        task = self._create_task(self._run(exchange), context=context, eager_start=True)
        if not task.done():
            self._tasks.add(task)
            if exchange.view is not None:
                exchange.hold_view(exchange.view)

    def reject(
        self, head: Head, response: Response, body: bytes | BrokenBody, writer: ResponseWriter
    ) -> None:
        self.serve(head, response, body, writer)

    async def _run(self, exchange: ListenerExchange) -> None:
        exchange.task = task = asyncio.current_task()
        request = _new_object(_Request)
        request.exchange = exchange
        try:
            try:
                response = await self._application(request)
            except web.HTTPException as refusal:
                await exchange.send_response(request, refusal)
                return
            if type(response) is LazyResponse and not self._is_extended:
                exchange.send_whole(source_of(response))  # Fast path: nobody has looked at it.
            else:
                await exchange.send_response(request, response)
        except asyncio.CancelledError:
            exchange.abort()  # This does nothing if it was the listener that cancelled.
        except Exception as error:
            self._fail(exchange, error)
        finally:
            self._tasks.discard(task)
            if exchange.held_bytes or exchange.view is not None:
                exchange.close()

    def _fail(self, exchange: ListenerExchange, error: Exception) -> None:
        if exchange.has_ended and isinstance(error, ConnectionError):
            return  # A handler has written to a client that had left.
        response = routing.unexpected_error(self._service)
        if exchange.has_begun:
            exchange.abort()
        else:
            exchange.send_whole(response)
