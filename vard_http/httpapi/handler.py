"""A member's ports for clients: keys at once, most of the rest by way of the application."""

import asyncio
from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from contextlib import AsyncExitStack
from dataclasses import dataclass, field
from functools import partial
from typing import Final

import structlog

from vard_http.httpapi.app import Application, Router, make_app
from vard_http.httpapi.key_history import when_free
from vard_http.httpapi.routes import Keys, Other, Route, route
from vard_http.net import BadRequest, BrokenBody, Crowd, Head, Http1Connection, Reply, Site
from vard_http.net.limits import Successor
from vard_http.net.listeners import Bound, serve
from vard_http.net.tls import Security
from vard_http.net.urls import UrlError
from vard_http.replica import ServerReplica
from vard_http.v2.api.authorizer import Credentials
from vard_http.v2.api.keys import MAX_FORM_BYTES, Asked, Watch, understand, wants_form
from vard_http.v2.api.request import TOO_LARGE, Answer, Request, bare, message, not_found
from vard_http.v2.api.service import Service
from vard_http.v2.store import Event, StoreError

STALLED_SECONDS: Final = 60.0
"""A client that takes nothing of a long body for so long is left."""

log = structlog.get_logger("api")

MAX_BACKLOG: Final = 100
"""Events that may wait for a client that does not read, as in etcd."""

MAX_UNSENT: Final = 16 << 20
"""Bytes; events may be large, and a hundred of them too many. etcd only counts events."""

FAIR_UNSENT: Final = 1 << 20
"""So much may wait for one client while too much waits for all together."""

_MONITORED: Final = (b"/metrics", b"/health")


class MemberSite(Site):
    """Answers for one node; `application` has to find the same as `route`."""

    def __init__(self, service: Service, application: Application, route: Router = route) -> None:
        super().__init__(service.cors, service.clock, by_certificate=service.client_cert_auth)
        self._service = service
        self._application = application
        self._route = route

    def find(self, head: Head, *, secure: bool) -> Answer | Asked | Other:
        """Site.find; on TLS no Host is refused."""
        host = None if secure else head.fields.get(b"host")
        try:
            to = self._route(self._service, head.method, head.target, host)
        except UrlError as error:
            raise BadRequest("400 Bad Request") from error
        if isinstance(to, Keys):
            return understand(head.method, to.path, to.query, head.fields.content_type)
        return to

    def wants(self, head: Head, place: Asked | Other) -> int:
        if isinstance(place, Other):
            return place.max_body if head.method in (b"PUT", b"POST") else 0
        return MAX_FORM_BYTES if wants_form(head.method, head.fields.content_type) else 0

    def serve(
        self, head: Head, place: Asked | Other, body: bytes | BrokenBody, reply: Reply
    ) -> None:
        if isinstance(place, Asked):
            sender = Credentials(head.fields.authorization, reply.peer_names, reply.address)
            self._service.keys(place, body, sender, reply.respond, lambda w: self._watch(w, reply))
        else:
            self._serve_other(head, place, body if isinstance(body, bytes) else b"", reply)

    def _serve_other(self, head: Head, to: Other, body: bytes, reply: Reply) -> None:
        def handle() -> None:
            self.work(self._ask(head, to, body, reply), reply)

        quick = self._service.quick.get(head.target)
        if quick is None or not quick(head, body, reply, handle):
            handle()

    async def _ask(self, head: Head, to: Other, body: bytes, reply: Reply) -> None:
        """Have the application answer."""
        try:
            if len(body) > to.max_body and self.wants(head, to):
                answer = message(413, TOO_LARGE)
            elif to.often:
                headers = head.fields.headers
                names, address = reply.peer_names, reply.address
                asked = Request(head.method, to.path, to.query, headers, body, names, address)
                answer = await to.handler(self._service, asked)
            else:
                answer = await self._application.ask(head, to.path, to.query, body, reply)
        except Exception:
            log.exception("a request failed")
            answer = message(500, "Internal Server Error")
            answer.close = True
        if answer.parts is not None:
            await _pour(reply, answer, answer.parts, self._service.replica)
        elif answer.lines is not None:
            await _stream(reply, answer, answer.lines)
        else:
            reply.respond(answer)

    def _watch(self, watch: Watch, reply: Reply) -> None:
        service = self._service
        stream = EventStream(reply, watch.stream)
        try:
            watcher = service.backend.watch(
                watch.path,
                recursive=watch.recursive,
                stream=watch.stream,
                since=watch.since,
                deliver=stream.deliver,
                ended=reply.end,
            )
        except StoreError as error:
            reply.respond(service.watch_refused(error))
            return
        reply.gone = watcher.cancel
        reply.begin(service.success_headers(service.backend.store.index))
        stream.begin()


async def _stream(reply: Reply, answer: Answer, lines: AsyncIterator[bytes]) -> None:
    """Send a body as it comes about; what fails halfway ends the connection."""
    if answer.finite:
        reply.gone = None  # a client that only stops sending gets all of it
    reply.begin(answer.block, cors=answer.cors)
    try:
        async for line in lines:
            reply.send(line)
            await reply.drained()
            if reply.lost:
                return
    except Exception as error:
        log.warning("an answer was cut short", error=repr(error))
        reply.abort()
    else:
        reply.end()


async def _pour(reply: Reply, answer: Answer, parts: Iterator[bytes], node: ServerReplica) -> None:
    """Send a body as fast as the client takes it; what fails halfway ends the connection."""
    reply.gone = None  # a client that only stops sending gets all of it
    reply.begin(answer.block, cors=answer.cors)
    try:
        while (part := await when_free(node, partial(next, parts, None))) is not None:
            reply.send(part)
            async with asyncio.timeout(STALLED_SECONDS):
                await reply.drained()
            await asyncio.sleep(0)
            if reply.lost:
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

    _reply: Reply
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
        self._backlog = self._backlog + 1 if reply.slow else 0
        if self._backlog > MAX_BACKLOG:
            return False
        if self._backlog and reply.unsent > (FAIR_UNSENT if reply.crowded else MAX_UNSENT):
            return False
        reply.send(event.to_json())
        return True


async def serve_clients(
    service: Service,
    listening: Iterable[Bound],
    security: Security,
    crowd: Crowd,
    route: Router = route,
    http2: Callable[[Crowd], Successor] | None = None,
) -> AsyncExitStack:
    """Serve the clients that connect, or already have, to `listening`.

    `http2` makes what takes over the connections that speak it, which count as part of `crowd`.
    The result closes the listeners and all connections at once, open watches too (contract 1.5).
    """
    application = await Application.start(make_app(service, route))
    site = MemberSite(service, application, route)
    site.http2 = http2
    serving = AsyncExitStack()
    serving.push_async_callback(application.close)
    serving.callback(crowd.close)
    for server in await serve(listening, partial(Http1Connection, site, crowd), security):
        serving.callback(server.close)
    return serving


def monitoring_route(service: Service, method: bytes, target: bytes, host: bytes | None) -> Route:
    """The ports of --listen-metrics-urls: /metrics and /health, and nothing else.

    As on the client port, but without CORS, for which OPTIONS is, and whatever the host is.
    """
    to = route(service, b"POST" if method == b"OPTIONS" else method, target, None)
    if isinstance(to, Answer) and to.status in (301, 400, 405):
        return bare(to)
    if not isinstance(to, Other) or to.path not in _MONITORED:
        return bare(not_found())
    handler = to.handler

    async def answer(service: Service, request: Request) -> Answer:
        return bare(await handler(service, request))

    return Other(answer, to.path, to.query, to.max_body)
