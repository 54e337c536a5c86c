"""Serves the HTTP API of a one-member cluster in process, on a socket or a fake transport."""

import asyncio
import contextlib
import functools
import tempfile
from collections.abc import AsyncIterator
from pathlib import Path

from tests.harness.clients.http1 import Response, ResponseParser
from tests.harness.in_process.replicas import (
    FAST_ELECTIONS,
    make_replica,
    new_storage,
    wait_until_ready,
)
from tests.harness.waiting import until
from vard_http._api.http.handler import ClientHandler
from vard_http._api.http.service import Service
from vard_http._api.http.sites import SitePolicy
from vard_http._api.v2.backend import MemberBackend
from vard_http._listener import ConnectionLimiter, Http1Connection, RequestHandler
from vard_http._replica import ServerReplica
from vard_http._server.routes import PROCESS_ROUTES, REPLICA_ROUTES, V2_AUTH_ROUTES, V2_ROUTES
from vard_http.raft import Settings


@contextlib.asynccontextmanager
async def running_replica(settings: Settings = FAST_ELECTIONS) -> AsyncIterator[ServerReplica]:
    """Yields the replica of a one-member cluster that is ready. Its etcd index is 3."""
    with tempfile.TemporaryDirectory() as directory:
        replica = make_replica(new_storage(Path(directory) / "data"), settings=settings)
        replica.start()
        await wait_until_ready(replica)
        try:
            yield replica
        finally:
            await replica.stop()


def make_service(
    replica: ServerReplica,
    *,
    cors: tuple[str, ...] = ("*",),
    hosts: tuple[str, ...] = ("*",),
    v2: bool = True,
) -> Service:
    """Returns a service with all routes but those of v3, the web UI and purges."""
    service = Service(
        MemberBackend(replica),
        replica,
        sites=SitePolicy(cors, hosts),
        v2=v2,
        client_cert_auth=False,
    )
    service.mount(*V2_ROUTES, *V2_AUTH_ROUTES, *PROCESS_ROUTES, *REPLICA_ROUTES)
    return service


@contextlib.asynccontextmanager
async def listening(service: Service) -> AsyncIterator[int]:
    """Serves `service` on a local port, yields the port, and finally aborts all connections."""
    limiter = ConnectionLimiter()
    make_connection = functools.partial(Http1Connection, ClientHandler(service), limiter)
    server = await asyncio.get_running_loop().create_server(make_connection, "127.0.0.1", 0)
    try:
        yield server.sockets[0].getsockname()[1]
    finally:
        server.close()
        limiter.close()


class FakeTransport(asyncio.Transport):
    """Records what a protocol writes and does, in place of a socket.

    A test can set `unsent` to simulate bytes that the client has not read.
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
        """Returns and clears the bytes written since the last call."""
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
    """Drives an `Http1Connection` through a fake transport."""

    def __init__(self, handler: RequestHandler, limiter: ConnectionLimiter | None = None) -> None:
        self.transport = FakeTransport()
        self.limiter = limiter or ConnectionLimiter()
        self.connection = Http1Connection(handler, self.limiter)
        self.connection.connection_made(self.transport)

    def send(self, data: bytes) -> None:
        self.connection.data_received(data)

    async def responses(self, *methods: str) -> list[Response]:
        """Waits for the responses to requests with these methods. Nothing may follow them."""
        await until(lambda: self._count(methods) == len(methods))
        data = self.transport.take()
        responses = []
        for method in methods:
            parser = ResponseParser(method)
            parser.feed(data)
            responses.append(parser.response())
            data = parser.leftover
        assert data == b""
        return responses

    def _count(self, methods: tuple[str, ...]) -> int:
        """Returns how many of those responses are complete."""
        data = bytes(self.transport.written)
        for number, method in enumerate(methods):
            parser = ResponseParser(method)
            parser.feed(data)
            if not parser.finished:
                return number
            data = parser.leftover
        return len(methods)
