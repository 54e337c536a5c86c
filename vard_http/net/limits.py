"""How many connections all clients together may have; memory.py bounds their bytes."""

import asyncio
from collections.abc import Iterator

import structlog

from vard_http.net.memory import Abortable, MemoryBudget
from vard_http.net.outbox import Outbox

log = structlog.get_logger("wire")


class UpgradedProtocol(asyncio.Protocol, Abortable):
    """A connection in another protocol, which takes the place of the one that it began as."""


class ConnectionLimiter:
    """The connections to some ports: at most `limit`, 0 for any number.

    More are refused, or if it `renews`, the oldest ones go. Crowds may share their `memory`.
    """

    def __init__(
        self, limit: int = 0, *, evict_oldest: bool = False, memory: MemoryBudget | None = None
    ) -> None:
        self.memory = memory or MemoryBudget()
        self._limit = limit
        self._evict_oldest = evict_oldest
        self.outbox = Outbox()
        self._connections: dict[Abortable, None] = {}
        self._full = False

    def __iter__(self) -> Iterator[Abortable]:
        return iter(list(self._connections))

    def admit(self, connection: Abortable) -> bool:
        """Let a new connection in, if there is room."""
        if self._limit and len(self._connections) >= self._limit:
            if not self._full:
                self._full = True
                then = "closing old ones" if self._evict_oldest else "refusing more"
                log.warning(f"too many client connections: {then}", limit=self._limit)
            if not self._evict_oldest:
                return False
            oldest = next(iter(self._connections))
            self.remove(oldest)
            oldest.abort()
        else:
            self._full = False
        self._connections[connection] = None
        return True

    def replace(self, connection: Abortable, successor: Abortable) -> None:
        """Give the place of a connection to another one, and the bytes it holds back."""
        self.remove(connection)
        self.memory.release(connection)
        self._connections[successor] = None

    def remove(self, connection: Abortable) -> None:
        """A connection is closed."""
        self._connections.pop(connection, None)

    def close(self) -> None:
        for connection in self:
            connection.abort()
