"""A node's API on real sockets, and without any."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import tempfile
from collections.abc import AsyncIterator
from pathlib import Path

from tests.harness.http1 import Response, ResponseParser
from tests.unit.replica.support import (
    FAST_ELECTIONS,
    make_replica,
    new_storage,
    until,
    wait_until_ready,
)
from vard_http.httpapi.app import Application, make_app
from vard_http.httpapi.handler import ClientHandler
from vard_http.net import ConnectionLimiter, Http1Connection, RequestHandler
from vard_http.raft import Settings
from vard_http.replica import ServerReplica
from vard_http.v2.api.backend import MemberBackend
from vard_http.v2.api.service import Service


@contextlib.asynccontextmanager
async def running_replica(settings: Settings = FAST_ELECTIONS) -> AsyncIterator[ServerReplica]:
    """A cluster of one that has settled: its etcd index is 3."""
    with tempfile.TemporaryDirectory() as directory:
        node = make_replica(new_storage(Path(directory) / "data"), settings=settings)
        node.start()
        await wait_until_ready(node)
        try:
            yield node
        finally:
            await node.stop()


def make_service(
    node: ServerReplica,
    *,
    cors: tuple[str, ...] = ("*",),
    hosts: tuple[str, ...] = ("*",),
    v2: bool = True,
) -> Service:
    return Service(
        MemberBackend(node), node, cors=cors, host_whitelist=hosts, v2=v2, client_cert_auth=False
    )


@contextlib.asynccontextmanager
async def client_handler(service: Service) -> AsyncIterator[ClientHandler]:
    """What the connections of a member's clients ask."""
    application = await Application.start(make_app(service))
    try:
        yield ClientHandler(service, application)
    finally:
        await application.close()


@contextlib.asynccontextmanager
async def listening(service: Service) -> AsyncIterator[int]:
    """The port on which `service` answers; no connection outlives the context."""
    crowd = ConnectionLimiter()
    async with client_handler(service) as site:
        make = functools.partial(Http1Connection, site, crowd)
        server = await asyncio.get_running_loop().create_server(make, "127.0.0.1", 0)
        try:
            yield server.sockets[0].getsockname()[1]
        finally:
            server.close()
            crowd.close()


class FakeTransport(asyncio.Transport):
    """A transport without a socket: it keeps what is written until somebody looks.

    `unsent` is how many bytes the client seems not to have taken.
    """

    def __init__(self) -> None:
        super().__init__()
        self.written = bytearray()
        self.unsent = 0
        self.reading = True
        self.closed = False
        self.aborted = False
        self.ended = False

    def take(self) -> bytes:
        """What was written since the last look."""
        written = bytes(self.written)
        self.written.clear()
        return written

    def write(self, data: bytes | bytearray | memoryview) -> None:
        assert not self.ended
        if not self.closed:
            self.written += data

    def get_write_buffer_size(self) -> int:
        return self.unsent

    def pause_reading(self) -> None:
        self.reading = False

    def resume_reading(self) -> None:
        self.reading = True

    def can_write_eof(self) -> bool:
        return True

    def write_eof(self) -> None:
        self.ended = True

    def is_closing(self) -> bool:
        return self.closed

    def close(self) -> None:
        self.closed = True

    def abort(self) -> None:
        self.closed = self.aborted = True


class Client:
    """The other end of a connection."""

    def __init__(self, site: RequestHandler, limiter: ConnectionLimiter | None = None) -> None:
        self.transport = FakeTransport()
        self.limiter = limiter or ConnectionLimiter()
        self.connection = Http1Connection(site, self.limiter)
        self.connection.connection_made(self.transport)

    def send(self, data: bytes) -> None:
        self.connection.data_received(data)

    async def responses(self, *methods: str) -> list[Response]:
        """Those to requests of these methods, once they are all here; none must follow."""
        await until(lambda: self._count(methods) == len(methods))
        data, found = self.transport.take(), []
        for method in methods:
            parser = ResponseParser(method)
            parser.feed(data)
            found.append(parser.response())
            data = parser.leftover
        assert data == b""
        return found

    def _count(self, methods: tuple[str, ...]) -> int:
        data = bytes(self.transport.written)
        for number, method in enumerate(methods):
            parser = ResponseParser(method)
            parser.feed(data)
            if not parser.finished:
                return number
            data = parser.leftover
        return len(methods)
