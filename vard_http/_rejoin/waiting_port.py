"""Serves the peer port while a member has no usable data."""

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import ExitStack, asynccontextmanager
from functools import partial
from typing import Final

import msgspec

from vard_http._api.common.request import CONTENT_JSON, Response, plain_error
from vard_http._listener import (
    BoundSocket,
    BrokenBody,
    ConnectionLimiter,
    Cors,
    Head,
    Http1Connection,
    RequestHandler,
    ResponseWriter,
    serve,
)
from vard_http._listener.tls import TlsContexts
from vard_http._peer import handshake
from vard_http._rejoin.report import PATH, Report

MAX_CONNECTIONS: Final = 32

NO_DATA: Final = handshake.NO_DATA.encode()
"""`vard-http resize` tells this 503 from a proxy's by its text."""


class WaitingPort(RequestHandler):
    """Responds with `report`, and rejects Raft connections."""

    def __init__(self, report: Report) -> None:
        super().__init__(Cors(()))
        self.dialed_at: float | None = None
        """When a member last tried to connect. It has data, even if no flag lists it."""
        self.report = report

    def find_route(self, head: Head, *, secure: bool) -> bytes:
        return head.target

    def body_limit(self, head: Head, route: bytes) -> int:
        return 0

    def serve(
        self, head: Head, route: bytes, body: bytes | BrokenBody, writer: ResponseWriter
    ) -> None:
        if route == handshake.PATH.encode():
            self.dialed_at = asyncio.get_running_loop().time()
        if route == PATH:
            writer.respond(Response(200, (CONTENT_JSON,), msgspec.json.encode(self.report)))
        else:
            writer.respond(plain_error(503, NO_DATA))

    @asynccontextmanager
    async def listening(
        self, sockets: Sequence[BoundSocket], tls: TlsContexts
    ) -> AsyncIterator[None]:
        """Serves the peer ports during the block.

        Uses duplicates of the sockets, so that they stay bound for the member.
        """
        limiter = ConnectionLimiter(MAX_CONNECTIONS, evict_oldest=True)
        with ExitStack() as stack:
            stack.callback(limiter.close)
            duplicates = [bound._replace(socket=bound.socket.dup()) for bound in sockets]
            make_protocol = partial(Http1Connection, self, limiter)
            for listener in await serve(duplicates, make_protocol, tls, one_at_a_time=True):
                stack.callback(listener.close)
            yield
