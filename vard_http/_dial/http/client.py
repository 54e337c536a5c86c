"""Sends requests over a pool of connections."""

import asyncio
import math
import ssl
from collections.abc import Callable
from functools import partial
from http import HTTPStatus
from typing import Final, NamedTuple
from urllib.parse import SplitResult

import h11

from vard_http._dial.dialing import (
    KEEPALIVE,
    create_connection,
    host_of,
    port_of,
    split_url,
    without_zone,
)
from vard_http._dial.errors import describe_error
from vard_http._dial.http.connection import Connection
from vard_http._dial.http.request import Request, authority, credentials, make_head
from vard_http._dial.http.response import Response

IDLE_TIMEOUT_SECONDS: Final = 90.0
"""An unused connection stays open this long, as in Go."""


class Timeouts(NamedTuple):
    """Holds time limits in seconds. `write` and `read` apply to each piece, not a whole body."""

    connect: float | None = None
    write: float | None = None
    read: float | None = None


NO_TIMEOUTS: Final = Timeouts()


class RequestFailed(ConnectionError):
    """No response arrived. Unless `sent` is true, the server cannot have acted on the request."""

    def __init__(self, reason: str, *, sent: bool) -> None:
        super().__init__(reason)
        self.sent = sent


class HttpClient:
    """Sends requests as they are: it follows no redirect, keeps no cookie and decodes no body.

    `make_context` is called for each https connection, so renewed certificates take effect. All
    connections go to `unix_socket`, or to the HTTP proxy at the URL `proxy`, if one is given. At
    most `max_idle` unused connections to each server are kept.
    """

    def __init__(
        self,
        make_context: Callable[[], ssl.SSLContext],
        timeouts: Timeouts = NO_TIMEOUTS,
        *,
        unix_socket: str | None = None,
        proxy: str | None = None,
        max_idle: float = math.inf,
    ) -> None:
        self._make_context = make_context
        self._timeouts = timeouts
        self._unix_socket = unix_socket
        self._proxy = split_url(proxy) if proxy else None
        self._max_idle = max_idle
        self._idle: dict[str, dict[Connection, asyncio.TimerHandle]] = {}
        self._loop: asyncio.AbstractEventLoop | None = None
        self._closed = False
        self.opened = 0
        """Counts the new connections, each of which may lead to another server."""
        self.closed_by_server = 0
        """Counts the kept connections that a server has closed, as it does when it restarts."""

    async def send(
        self, request: Request, timeout: float | None = None, connect_timeout: float | None = None
    ) -> Response:
        """Returns the response as soon as its head has arrived, for which `timeout` is the limit.

        `connect_timeout` replaces the client's. Raises RequestFailed, or ValueError for a request
        that cannot be encoded.
        """
        self._closed = False
        connection = None
        sent_before = False
        try:
            server = split_url(request.origin)
            head = request.head(server, self._proxy)
            async with asyncio.timeout(timeout):
                while True:
                    if not request.repeatable:
                        await _notice_closed_connections()
                    connection = await self._acquire(request.origin, server, connect_timeout)
                    try:
                        return await self._exchange(connection, request, head)
                    except OSError as error:
                        # The server has probably just closed an idle connection.
                        is_stale = connection.reused and not isinstance(error, TimeoutError)
                        if not (is_stale and request.repeatable):
                            raise
                        sent_before = True
                        self.closed_by_server += 1
        except OSError as error:
            sent = sent_before or (connection is not None and connection.sent)
            raise RequestFailed(describe_error(error), sent=sent) from error

    def release(self, connection: Connection) -> None:
        """Takes a connection back after a complete response."""
        pool = self._idle.setdefault(connection.origin, {})
        if not connection.is_idle():
            self.closed_by_server += 1
        if self._closed or len(pool) >= self._max_idle or not connection.is_idle():
            connection.abort()
            return

        def expire() -> None:
            del pool[connection]
            connection.abort()

        connection.start_next_exchange()
        pool[connection] = asyncio.get_running_loop().call_later(IDLE_TIMEOUT_SECONDS, expire)

    async def aclose(self) -> None:
        """Closes the idle connections now, and the others when their responses end.

        A later request opens the pool again.
        """
        self._closed = True
        self._adopt_running_loop()
        idle = [item for pool in self._idle.values() for item in pool.items()]
        self._idle = {}
        for connection, expiry in idle:
            expiry.cancel()
            connection.abort()
        for connection, _ in idle:
            await connection.closed.wait()

    async def _exchange(
        self, connection: Connection, request: Request, head: h11.Request
    ) -> Response:
        try:
            await connection.write(head, request.body or b"", self._timeouts.write)
            if request.on_sent is not None:
                request.on_sent(connection.half_close)
            response_head = await connection.read_head(self._timeouts.read)
            return Response(response_head, connection, self._timeouts.read, self.release)
        except BaseException:
            connection.abort()
            raise

    def _adopt_running_loop(self) -> None:
        """Forgets the connections of another loop, which may be that of a fork's parent."""
        loop = asyncio.get_running_loop()
        if self._loop is not loop:
            self._loop = loop
            self._idle = {}

    async def _acquire(self, origin: str, server: SplitResult, timeout: float | None) -> Connection:
        self._adopt_running_loop()
        pool = self._idle.get(origin, {})
        while pool:
            connection, expiry = pool.popitem()
            expiry.cancel()
            if connection.is_idle():
                return connection
            self.closed_by_server += 1
            connection.abort()
        async with asyncio.timeout(timeout or self._timeouts.connect):
            connection = await self._connect(origin, self._proxy or server)
            self.opened += 1
            if self._proxy is not None and server.scheme == "https":
                return await self._tunnel(connection, self._proxy, server)
            return connection

    async def _connect(self, origin: str, url: SplitResult) -> Connection:
        make_protocol = partial(Connection, origin)
        if self._unix_socket:
            loop = asyncio.get_running_loop()
            _, connection = await loop.create_unix_connection(make_protocol, self._unix_socket)
            return connection
        if url.scheme not in ("http", "https"):
            raise OSError(f"unsupported protocol scheme {url.scheme!r}")
        tls = self._make_context() if url.scheme == "https" else None
        _, connection = await create_connection(
            make_protocol, host_of(url), port_of(url), tls, options=KEEPALIVE
        )
        return connection

    async def _tunnel(
        self, outer: Connection, proxy: SplitResult, server: SplitResult
    ) -> Connection:
        """Has the proxy connect to the server, and starts TLS with that (RFC 9110, 9.3.6)."""
        address = authority(server) if server.port else f"{authority(server)}:{port_of(server)}"
        headers = [("Host", address), *credentials("Proxy-Authorization", proxy)]
        inner = Connection(outer.origin)
        try:
            await outer.write(make_head("CONNECT", address, headers), b"", None)
            status = (await outer.read_head(None)).status_code
            if status != HTTPStatus.OK:
                raise ConnectionError(f"the proxy refused to connect, with status {status}")
            transport = await asyncio.get_running_loop().start_tls(
                outer.transport,
                inner,
                self._make_context(),
                server_hostname=without_zone(host_of(server)),
            )
            if transport is None:
                raise ConnectionResetError
        except BaseException:
            outer.abort()
            raise
        inner.connection_made(transport)
        return inner


async def _notice_closed_connections() -> None:
    """Yields to the event loop until it has noticed which connections are closed.

    A request on a connection that the server has closed would have an unknown outcome.
    """
    await asyncio.sleep(0)  # the loop polls the sockets
    await asyncio.sleep(0)  # the loop runs the read callbacks
