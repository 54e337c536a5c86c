"""Serves the HTTP/1 requests that arrive on a member's client ports.

Requests for /v2/keys go straight to the v2 API, because they are the hot path. Most other
endpoints are called through the aiohttp application (app.py).
"""

from collections.abc import Iterable
from contextlib import AsyncExitStack
from functools import partial

from vard_http.httpapi import routes
from vard_http.httpapi.app import Application, Router, make_app
from vard_http.httpapi.routes import EndpointRoute, KeysRoute
from vard_http.httpapi.streaming import EventStream, send_lines, send_parts
from vard_http.logger import Logger
from vard_http.net import (
    BadRequest,
    BrokenBody,
    ConnectionLimiter,
    Head,
    Http1Connection,
    RequestHandler,
    ResponseWriter,
)
from vard_http.net.handler import Http2Factory
from vard_http.net.listeners import BoundSocket, serve
from vard_http.net.tls import TlsContexts
from vard_http.net.urls import UrlError
from vard_http.v2.api.authorizer import Credentials
from vard_http.v2.api.keys import MAX_FORM_BYTES, KeysRequest, Watch, parse_keys_head, wants_form
from vard_http.v2.api.request import TOO_LARGE, Request, Response, message_response
from vard_http.v2.api.service import Service
from vard_http.v2.store import StoreError

log = Logger("api")


class ClientHandler(RequestHandler):
    """Routes and serves client requests. `application` must have been built with `router`."""

    def __init__(
        self,
        service: Service,
        application: Application,
        router: Router = routes.route,
        http2_factory: Http2Factory | None = None,
    ) -> None:
        super().__init__(
            service.cors,
            service.clock,
            client_cert_auth=service.client_cert_auth,
            http2_factory=http2_factory,
        )
        self._service = service
        self._application = application
        self._router = router

    def find_route(self, head: Head, *, secure: bool) -> Response | KeysRequest | EndpointRoute:
        # --host-whitelist does not apply to TLS connections.
        host = None if secure else head.fields.get(b"host")
        try:
            route = self._router(self._service, head.method, head.target, host)
        except UrlError as error:
            raise BadRequest("400 Bad Request") from error
        if isinstance(route, KeysRoute):
            return parse_keys_head(head.method, route.path, route.query, head.fields.content_type)
        return route

    def body_limit(self, head: Head, route: KeysRequest | EndpointRoute) -> int:
        if isinstance(route, EndpointRoute):
            return route.max_body if head.method in (b"PUT", b"POST") else 0
        return MAX_FORM_BYTES if wants_form(head.method, head.fields.content_type) else 0

    def serve(
        self,
        head: Head,
        route: KeysRequest | EndpointRoute,
        body: bytes | BrokenBody,
        writer: ResponseWriter,
    ) -> None:
        if isinstance(route, KeysRequest):
            credentials = Credentials(head.fields.authorization, writer.peer_names, writer.address)
            self._service.handle_keys(
                route, body, credentials, writer.respond, lambda watch: self._watch(watch, writer)
            )
        else:
            self._serve_endpoint(head, route, body if isinstance(body, bytes) else b"", writer)

    def _serve_endpoint(
        self, head: Head, route: EndpointRoute, body: bytes, writer: ResponseWriter
    ) -> None:
        """Offers the request to its fast path, if it has one, and otherwise starts a task."""

        def general_path() -> None:
            self.spawn(self._call_endpoint(head, route, body, writer), writer)

        fast_path = self._service.fast_paths.get(head.target)
        if fast_path is None or not fast_path(head, body, writer, general_path):
            general_path()

    async def _call_endpoint(
        self, head: Head, route: EndpointRoute, body: bytes, writer: ResponseWriter
    ) -> None:
        """Calls the endpoint's handler and sends its response, or a 500 if it raises."""
        try:
            if len(body) > route.max_body and self.body_limit(head, route):
                response = message_response(413, TOO_LARGE)
            elif route.direct:
                request = Request(
                    head.method,
                    route.path,
                    route.query,
                    head.fields.headers,
                    body,
                    writer.peer_names,
                    writer.address,
                )
                response = await route.handler(self._service, request)
            else:
                response = await self._application.dispatch(
                    head, route.path, route.query, body, writer
                )
        except Exception:
            log.exception("a request failed")
            response = message_response(500, "Internal Server Error")
            response.close = True
        if response.parts is not None:
            await send_parts(writer, response, response.parts, self._service.replica)
        elif response.lines is not None:
            await send_lines(writer, response, response.lines)
        else:
            writer.respond(response)

    def _watch(self, watch: Watch, writer: ResponseWriter) -> None:
        """Registers a v2 watcher and starts the response that carries its events."""
        service = self._service
        stream = EventStream(writer, watch.stream)
        try:
            watcher = service.backend.watch(
                watch.path,
                recursive=watch.recursive,
                stream=watch.stream,
                since=watch.since,
                deliver=stream.deliver,
                on_gap=writer.end,
            )
        except StoreError as error:
            writer.respond(service.watch_error_response(error))
            return
        writer.on_disconnect = watcher.cancel
        writer.begin(service.success_headers(service.backend.store.index))
        stream.begin()


async def serve_clients(
    service: Service,
    listening: Iterable[BoundSocket],
    security: TlsContexts,
    limiter: ConnectionLimiter,
    route: Router = routes.route,
    http2_factory: Http2Factory | None = None,
) -> AsyncExitStack:
    """Starts serving clients on `listening`, including those that have already connected.

    HTTP/2 connections go to `http2_factory` and still count towards `limiter`. Closing the returned
    stack closes the listeners and aborts all connections, even open watches (v2 contract 1.5).
    """
    application = await Application.start(make_app(service, route))
    handler = ClientHandler(service, application, route, http2_factory)
    stack = AsyncExitStack()
    stack.push_async_callback(application.close)
    stack.callback(limiter.close)
    for listener in await serve(listening, partial(Http1Connection, handler, limiter), security):
        stack.callback(listener.close)
    return stack
