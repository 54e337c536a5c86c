"""A member's ports for clients: keys at once, most of the rest by way of the application."""

import asyncio
from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from contextlib import AsyncExitStack
from dataclasses import dataclass, field
from functools import partial
from typing import Final

import structlog

from vard_http.httpapi.app import Application, Router, make_app
from vard_http.httpapi.routes import (
    EndpointRoute,
    KeysRoute,
    route,
)
from vard_http.httpapi.scans import read_when_storage_idle
from vard_http.net import (
    BadRequest,
    BrokenBody,
    ConnectionLimiter,
    Head,
    Http1Connection,
    RequestHandler,
    ResponseWriter,
)
from vard_http.net.limits import UpgradedProtocol
from vard_http.net.listeners import BoundSocket, serve
from vard_http.net.tls import TlsContexts
from vard_http.net.urls import UrlError
from vard_http.replica import ServerReplica
from vard_http.v2.api.authorizer import Credentials
from vard_http.v2.api.keys import MAX_FORM_BYTES, KeysRequest, Watch, parse_keys_head, wants_form
from vard_http.v2.api.request import (
    TOO_LARGE,
    Request,
    Response,
    message_response,
)
from vard_http.v2.api.service import Service
from vard_http.v2.store import Event, StoreError

SEND_TIMEOUT_SECONDS: Final = 60.0
"""A client that takes nothing of a long body for so long is left."""

log = structlog.get_logger("api")

MAX_BACKLOG_EVENTS: Final = 100
"""Events that may wait for a client that does not read, as in etcd."""

MAX_UNSENT_BYTES: Final = 16 << 20
"""Bytes; events may be large, and a hundred of them too many. etcd only counts events."""

MAX_UNSENT_BYTES_UNDER_PRESSURE: Final = 1 << 20
"""So much may wait for one client while too much waits for all together."""


class ClientHandler(RequestHandler):
    """Answers for one node; `application` has to find the same as `route`."""

    def __init__(
        self,
        service: Service,
        application: Application,
        route: Router = route,
        http2_factory: Callable[[ConnectionLimiter], UpgradedProtocol] | None = None,
    ) -> None:
        super().__init__(
            service.cors,
            service.clock,
            client_cert_auth=service.client_cert_auth,
            http2_factory=http2_factory,
        )
        self._service = service
        self._application = application
        self._route = route

    def find_route(self, head: Head, *, secure: bool) -> Response | KeysRequest | EndpointRoute:
        """Site.find; on TLS no Host is refused."""
        host = None if secure else head.fields.get(b"host")
        try:
            to = self._route(self._service, head.method, head.target, host)
        except UrlError as error:
            raise BadRequest("400 Bad Request") from error
        if isinstance(to, KeysRoute):
            return parse_keys_head(head.method, to.path, to.query, head.fields.content_type)
        return to

    def body_limit(self, head: Head, place: KeysRequest | EndpointRoute) -> int:
        if isinstance(place, EndpointRoute):
            return place.max_body if head.method in (b"PUT", b"POST") else 0
        return MAX_FORM_BYTES if wants_form(head.method, head.fields.content_type) else 0

    def serve(
        self,
        head: Head,
        place: KeysRequest | EndpointRoute,
        body: bytes | BrokenBody,
        reply: ResponseWriter,
    ) -> None:
        if isinstance(place, KeysRequest):
            sender = Credentials(head.fields.authorization, reply.peer_names, reply.address)
            self._service.handle_keys(
                place, body, sender, reply.respond, lambda w: self._watch(w, reply)
            )
        else:
            self._serve_endpoint(head, place, body if isinstance(body, bytes) else b"", reply)

    def _serve_endpoint(
        self, head: Head, to: EndpointRoute, body: bytes, reply: ResponseWriter
    ) -> None:
        def handle() -> None:
            self.spawn(self._call_endpoint(head, to, body, reply), reply)

        quick = self._service.fast_paths.get(head.target)
        if quick is None or not quick(head, body, reply, handle):
            handle()

    async def _call_endpoint(
        self, head: Head, to: EndpointRoute, body: bytes, reply: ResponseWriter
    ) -> None:
        """Have the application answer."""
        try:
            if len(body) > to.max_body and self.body_limit(head, to):
                answer = message_response(413, TOO_LARGE)
            elif to.direct:
                headers = head.fields.headers
                names, address = reply.peer_names, reply.address
                asked = Request(head.method, to.path, to.query, headers, body, names, address)
                answer = await to.handler(self._service, asked)
            else:
                answer = await self._application.dispatch(head, to.path, to.query, body, reply)
        except Exception:
            log.exception("a request failed")
            answer = message_response(500, "Internal Server Error")
            answer.close = True
        if answer.parts is not None:
            await _pour(reply, answer, answer.parts, self._service.replica)
        elif answer.lines is not None:
            await _stream(reply, answer, answer.lines)
        else:
            reply.respond(answer)

    def _watch(self, watch: Watch, reply: ResponseWriter) -> None:
        service = self._service
        stream = EventStream(reply, watch.stream)
        try:
            watcher = service.backend.watch(
                watch.path,
                recursive=watch.recursive,
                stream=watch.stream,
                since=watch.since,
                deliver=stream.deliver,
                on_gap=reply.end,
            )
        except StoreError as error:
            reply.respond(service.watch_error_response(error))
            return
        reply.on_disconnect = watcher.cancel
        reply.begin(service.success_headers(service.backend.store.index))
        stream.begin()


async def _stream(reply: ResponseWriter, answer: Response, lines: AsyncIterator[bytes]) -> None:
    """Send a body as it comes about; what fails halfway ends the connection."""
    if answer.finite:
        reply.on_disconnect = None  # a client that only stops sending gets all of it
    reply.begin(answer.block, cors=answer.cors)
    try:
        async for line in lines:
            reply.send(line)
            await reply.drained()
            if reply.disconnected:
                return
    except Exception as error:
        log.warning("an answer was cut short", error=repr(error))
        reply.abort()
    else:
        reply.end()


async def _pour(
    reply: ResponseWriter, answer: Response, parts: Iterator[bytes], node: ServerReplica
) -> None:
    """Send a body as fast as the client takes it; what fails halfway ends the connection."""
    reply.on_disconnect = None  # a client that only stops sending gets all of it
    reply.begin(answer.block, cors=answer.cors)
    try:
        while (part := await read_when_storage_idle(node, partial(next, parts, None))) is not None:
            reply.send(part)
            async with asyncio.timeout(SEND_TIMEOUT_SECONDS):
                await reply.drained()
            await asyncio.sleep(0)
            if reply.disconnected:
                return
    except Exception as error:
        log.warning("an answer was cut short", error=repr(error))
        reply.abort()
    else:
        reply.end()


@dataclass(slots=True, eq=False)
class EventStream:
    """Sends events as a reply, and ends it when the watch is done.

    A client that falls too far behind silently gets no more events (contract 10.6).
    """

    _reply: ResponseWriter
    _stream: bool
    _backlog: int = 0
    _early: list[Event] | None = field(default_factory=list)
    """What came before `begin`, and goes out then."""

    def begin(self) -> None:
        """The head of the response is on its way: events may follow."""
        early, self._early = self._early, None
        for event in early or ():
            self.deliver(event)

    def deliver(self, event: Event) -> bool:
        if self._early is not None:
            self._early.append(event)
            return True
        reply = self._reply
        if not self._stream:
            # The one event ends the answer; while much is unsent no further request is read.
            reply.end(event.to_json())
            return True
        self._backlog = self._backlog + 1 if reply.write_paused else 0
        if self._backlog > MAX_BACKLOG_EVENTS:
            return False
        if self._backlog and reply.unsent_bytes > (
            MAX_UNSENT_BYTES_UNDER_PRESSURE if reply.under_memory_pressure else MAX_UNSENT_BYTES
        ):
            return False
        reply.send(event.to_json())
        return True


async def serve_clients(
    service: Service,
    listening: Iterable[BoundSocket],
    security: TlsContexts,
    limiter: ConnectionLimiter,
    route: Router = route,
    http2_factory: Callable[[ConnectionLimiter], UpgradedProtocol] | None = None,
) -> AsyncExitStack:
    """Serve the clients that connect, or already have, to `listening`.

    `http2_factory` makes what takes over the connections that speak it, which count as part of
    `limiter`.
    The result closes the listeners and all connections at once, open watches too (contract 1.5).
    """
    application = await Application.start(make_app(service, route))
    site = ClientHandler(service, application, route, http2_factory)
    serving = AsyncExitStack()
    serving.push_async_callback(application.close)
    serving.callback(limiter.close)
    for server in await serve(listening, partial(Http1Connection, site, limiter), security):
        serving.callback(server.close)
    return serving
