"""Reverse connections, for a member that can connect to its peers but not they to it (NAT).

Such a member offers each peer a spare connection. After the handshake the roles are swapped: the
peer uses it as if it had connected to the member's peer port, and the member offers the next one.

Entries then go to whoever has made the offer, and not to an address from the log. So an offer needs
a verified peer certificate, and is used only after a direct connection has failed.
"""

import asyncio
from collections import Counter
from collections.abc import Callable

from vard_http._peer.connection import close_when_unresponsive, switch_protocol


class ReverseConnections:
    """Holds the offers of other members, and knows which members need an offer from this one."""

    def __init__(self) -> None:
        self.make_listener: Callable[[], asyncio.Protocol] | None = None
        """Creates the protocol for an offer that was taken, once the peer port is served."""
        self._direct = Counter[int]()
        self._offers: dict[int, asyncio.Transport] = {}
        self._offered = asyncio.Event()

    def register_listener(self, make_listener: Callable[[], asyncio.Protocol]) -> None:
        self.make_listener = make_listener

    def add_direct(self, source: int, connection: asyncio.Transport) -> None:
        """Records that `source` has connected to this member's peer port."""
        close_when_unresponsive(connection)
        self._direct[source] += 1

    def remove_direct(self, source: int) -> None:
        self._direct -= Counter((source,))

    def has_direct(self, source: int) -> bool:
        return source in self._direct

    def add_offer(self, source: int, connection: asyncio.Transport) -> None:
        """Takes over a connection from `source`, in place of its previous offer."""
        close_when_unresponsive(connection)
        switch_protocol(connection, asyncio.Protocol())
        if self.has_offer(source):
            self._offers[source].abort()
        self._offers = {id: offer for id, offer in self._offers.items() if not offer.is_closing()}
        self._offers[source] = connection
        self._offered.set()

    def has_offer(self, member: int) -> bool:
        return member in self._offers and not self._offers[member].is_closing()

    async def take(self, member: int, protocol: asyncio.Protocol) -> None:
        """Waits for an offer from `member`, and connects `protocol` to it."""
        while not self.has_offer(member):
            self._offered.clear()
            await self._offered.wait()
        switch_protocol(self._offers.pop(member), protocol)

    def close(self) -> None:
        while self._offers:
            self._offers.popitem()[1].abort()
