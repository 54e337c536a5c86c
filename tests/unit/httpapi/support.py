"""A node's API on real sockets, and without any."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import tempfile
from collections.abc import AsyncIterator
from pathlib import Path

from tests.harness.http1 import Response, ResponseParser
from tests.unit.replica.support import QUICK, make_node, new_storage, settled, until
from vard_http.httpapi.app import Application, make_app
from vard_http.httpapi.handler import MemberSite
from vard_http.net import Crowd, Http1Connection, Site
from vard_http.raft import Settings
from vard_http.replica import ServerReplica
from vard_http.v2.api.backend import MemberBackend
from vard_http.v2.api.service import Service


@contextlib.asynccontextmanager
async def running_node(settings: Settings = QUICK) -> AsyncIterator[ServerReplica]:
    """A cluster of one that has settled: its etcd index is 3."""
    with tempfile.TemporaryDirectory() as directory:
        node = make_node(new_storage(Path(directory) / "data"), settings=settings)
        node.start()
        await settled(node)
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
async def site_of(service: Service) -> AsyncIterator[MemberSite]:
    """What the connections of a member's clients ask."""
    application = await Application.start(make_app(service))
    try:
        yield MemberSite(service, application)
    finally:
        await application.close()


@contextlib.asynccontextmanager
async def listening(service: Service) -> AsyncIterator[int]:
    """The port on which `service` answers; no connection outlives the context."""
    crowd = Crowd()
    async with site_of(service) as site:
        make = functools.partial(Http1Connection, site, crowd)
        server = await asyncio.get_running_loop().create_server(make, "127.0.0.1", 0)
        try:
            yield server.sockets[0].getsockname()[1]
        finally:
            server.close()
            crowd.close()


class Line(asyncio.Transport):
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

    def __init__(self, site: Site, crowd: Crowd | None = None) -> None:
        self.line = Line()
        self.crowd = crowd or Crowd()
        self.connection = Http1Connection(site, self.crowd)
        self.connection.connection_made(self.line)

    def send(self, data: bytes) -> None:
        self.connection.data_received(data)

    async def answers(self, *methods: str) -> list[Response]:
        """Those to requests of these methods, once they are all here; none must follow."""
        await until(lambda: self._count(methods) == len(methods))
        data, found = self.line.take(), []
        for method in methods:
            parser = ResponseParser(method)
            parser.feed(data)
            found.append(parser.response())
            data = parser.leftover
        assert data == b""
        return found

    def _count(self, methods: tuple[str, ...]) -> int:
        data = bytes(self.line.written)
        for number, method in enumerate(methods):
            parser = ResponseParser(method)
            parser.feed(data)
            if not parser.finished:
                return number
            data = parser.leftover
        return len(methods)
