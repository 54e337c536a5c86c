"""What members know, for the page: GET /ui/status, of this member or another, and /ui/check.

The others are asked over HTTP at the client URLs that they advertise, as any client would; nobody
else is, whoever asks for it. However many browsers ask, there is one look at a time, and at most
one a second. Nothing is counted for it: a status is what /metrics and Raft keep anyway.
"""

import asyncio
import functools
import time
from collections import defaultdict
from collections.abc import Awaitable, Callable, Sequence
from email.utils import formatdate
from typing import Final

import msgspec

from vard_http.api import Service
from vard_http.api.request import Answer, Request, message
from vard_http.api.routes import find_endpoint
from vard_http.client import AsyncClient, ClientError, Response
from vard_http.config.identity import format_id
from vard_http.observe.finding import document
from vard_http.observe.poll import CLUSTER_ID, Observer, Questions
from vard_http.observe.rules import judge
from vard_http.ui.access import fresh
from vard_http.ui.figures import status
from vard_http.wire.tls import Security

PATIENCE_SECONDS: Final = 2.0
FRESH_SECONDS: Final = 0.9

_STATUS: Final = "/ui/status"


class SharedAnswer:
    """An answer for all who ask: one is made at a time, and serves for FRESH_SECONDS."""

    def __init__(self) -> None:
        self._making: asyncio.Task[Answer] | None = None
        self._made = 0.0

    async def get(self, make: Callable[[], Awaitable[Answer]]) -> Answer:
        """The one there is, or what `make` gives. Raises what that raised."""
        old = time.monotonic() - self._made >= FRESH_SECONDS
        if self._making is None or (self._making.done() and old):
            self._making = asyncio.create_task(self._make(make))
        return await asyncio.shield(self._making)

    async def _make(self, make: Callable[[], Awaitable[Answer]]) -> Answer:
        try:
            return await make()
        finally:
            self._made = time.monotonic()


class Others:
    """How to reach them, and what they said last.

    `security` has the certificates that are shown and trusted.
    """

    def __init__(self, security: Security | None) -> None:
        self._security = security
        self._told: defaultdict[int, SharedAnswer] = defaultdict(SharedAnswer)
        self._found = SharedAnswer()
        self._everybody = Everybody()
        self._observer = Observer(Questions(self._everybody, PATIENCE_SECONDS), ["this member"])

    def _client(self) -> AsyncClient:
        """A new client, with the certificates of now."""
        context = None if self._security is None else self._security.client_context()
        return AsyncClient(tls=context, timeout=PATIENCE_SECONDS)

    async def status(self, service: Service, request: Request) -> Answer:
        """This member's; with /ID behind it that member's, for a page that may not ask it, having
        been loaded before it joined. 502 if it does not answer."""
        wanted = request.path[len(_STATUS) + 1 :].decode("latin-1")
        if not wanted:
            return fresh(status(service))
        for id, one in service.backend.cluster.members.items():
            if format_id(id) == wanted:
                return await self._told[id].get(functools.partial(self._ask, one.client_urls))
        return message(404, "No such member")

    async def _ask(self, urls: Sequence[str]) -> Answer:
        async with self._client() as client:
            for url in urls:
                try:
                    told = await client.request("GET", _STATUS, endpoint=url.rstrip("/"))
                except (ClientError, OSError, ValueError):  # ValueError: an URL of another kind
                    continue
                if told.status == 200:
                    return fresh(msgspec.Raw(told.body))
        return message(502, "It does not answer")

    async def check(self, service: Service, _: Request) -> Answer:
        """What `vardctl check` finds, as this member, which `by` names, sees the cluster."""
        return await self._found.get(functools.partial(self._judge, service))

    async def _judge(self, service: Service) -> Answer:
        self._everybody.service = service
        async with self._client() as self._everybody.client:
            seen = await self._observer.look()
        return fresh({"by": service.replica.settings.name, **document(judge(seen))})


class Everybody:
    """What an `Observer` asks: the others by `client`, and this member without a connection.

    What is no other member's URL is taken for ours.
    """

    service: Service
    client: AsyncClient

    async def request(self, method: str, path: str, *, endpoint: str | None = None) -> Response:
        """The answer to a request without a body."""
        node = self.service.replica
        others = (one.client_urls for id, one in node.cluster.members.items() if id != node.me)
        if any(url.rstrip("/") == endpoint for urls in others for url in urls):
            return await self.client.request(method, path, endpoint=endpoint)
        found = find_endpoint(path.encode(), v2=True)
        assert found is not None
        request = Request(method.encode(), path.encode(), b"", {}, b"")
        answer = await found.handler(self.service, request)
        headers = {CLUSTER_ID: format_id(node.cluster_id), "date": formatdate(usegmt=True)}
        return Response(answer.status, headers, bytes(answer.body))
