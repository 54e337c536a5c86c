"""Opens connections to peers, directly or through their offers (reverse.py)."""

import asyncio
import ssl
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import Final, NamedTuple

from msgspec import structs

from vard_http._dial.dialing import create_connection, host_of, split_url
from vard_http._dial.http.request import authority
from vard_http._peer import handshake as hs
from vard_http._peer.connection import Connection
from vard_http._peer.reverse import ReverseConnections

CONNECT_TIMEOUT_SECONDS: Final = 5.0
TCP_CONNECT_TIMEOUT_SECONDS: Final = 2.0
"""While a peer is down, an address that drops packets delays the next attempt by this much."""

CONNECT_ERRORS: Final = (OSError, hs.HandshakeRejected)


class Route(NamedTuple):
    """A way to reach a member: at `url`, or through a connection that it has offered."""

    member: int
    url: str
    is_reverse: bool = False


@dataclass(frozen=True)
class Dialer:
    """Opens connections to other members and performs their handshakes.

    `make_handshake` takes a member id. `make_context` is called for each https connection.
    """

    make_handshake: Callable[[int], hs.Handshake]
    make_context: Callable[[], ssl.SSLContext]
    reverse: ReverseConnections

    @asynccontextmanager
    async def connect(
        self,
        route: Route,
        on_data: Callable[[Connection, bytes], None],
        *,
        stream: str = "",
        is_offer: bool = False,
    ) -> AsyncIterator[Connection]:
        """Yields a connection whose handshake was accepted. Raises one of CONNECT_ERRORS."""
        url = split_url(route.url)
        handshake = structs.replace(
            self.make_handshake(route.member), stream=stream, is_offer=is_offer
        )
        connection = Connection(hs.encode_request(handshake, authority(url)), on_data)
        async with asyncio.timeout(CONNECT_TIMEOUT_SECONDS) as timeout:
            if route.is_reverse:
                await self.reverse.take(route.member, connection)
            else:
                await create_connection(
                    lambda: connection,
                    host_of(url),
                    url.port or 0,
                    self.make_context() if url.scheme == "https" else None,
                    TCP_CONNECT_TIMEOUT_SECONDS,
                )
        try:
            async with asyncio.timeout_at(timeout.when()):
                await connection.accepted
            yield connection
        finally:
            connection.abort()

    async def offer(self, route: Route) -> bool:
        """Offers a reverse connection. Returns True once it is taken, or False if it has failed."""
        make_listener = self.reverse.make_listener
        if make_listener is None:
            return False

        def serve(connection: Connection, data: bytes) -> None:
            listener = make_listener()
            connection.pass_to(listener)
            listener.data_received(data)

        try:
            async with self.connect(route, serve, is_offer=True) as connection:
                await connection.ended
                return not connection.transport.is_closing()
        except CONNECT_ERRORS:
            return False
