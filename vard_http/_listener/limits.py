"""Limits the number of client connections. memory.py limits what they buffer."""

import asyncio
import sys
from collections.abc import Iterator
from typing import Final

from vard_http._config import Config
from vard_http._listener.fairness.scheduler import FairScheduler
from vard_http._listener.fairness.shares import Budget, SharePolicy, Shares
from vard_http._listener.http2 import MAX_STREAMS
from vard_http._listener.memory import MIN_BUDGET_REQUESTS, Abortable, MemoryBudget
from vard_http._listener.outbox import Outbox
from vard_http._util.logger import Logger
from vard_http._util.memory_limit import CLIENT_BUFFER_DIVISOR, memory_limit_bytes

log = Logger("wire")

_UNLIMITED_STREAMS: Final = (0, (1 << 32) - 1)
"""With these values of --max-concurrent-streams, etcd has no limit."""

_WATCH_BYTES: Final = 5 << 10
"""A waiting v2 watch takes this much besides its connection, mostly for its task and request."""

_MIN_WATCHES: Final = 1000
_MIN_READER_BYTES: Final = 16 << 20


def watch_limit(config: Config) -> int:
    """Returns how many v2 watches may be open, or 0 for no limit.

    They get as much of a memory limit as the clients' buffers do, but beside those. Within them,
    idle watches would cause a lasting shortage, during which large writes are rejected.
    """
    affordable = memory_limit_bytes(config.memory_limit_bytes) // CLIENT_BUFFER_DIVISOR
    if config.max_watchers or not affordable:
        return config.max_watchers
    return max(_MIN_WATCHES, affordable // _WATCH_BYTES)


def affordable_bytes(config: Config, setting: int) -> int:
    """Lowers a flag's budget for v3's readers to what the memory limit has room for."""
    affordable = memory_limit_bytes(config.memory_limit_bytes) // CLIENT_BUFFER_DIVISOR
    return min(setting, max(affordable, _MIN_READER_BYTES)) if affordable else setting


def limits_streams(config: Config) -> bool:
    """Returns whether --max-concurrent-streams sets a limit."""
    return config.max_concurrent_streams not in _UNLIMITED_STREAMS


def stream_limit(config: Config) -> int:
    """Returns how many requests one HTTP/2 connection may have open."""
    return config.max_concurrent_streams if limits_streams(config) else MAX_STREAMS


def memory_budget(config: Config) -> MemoryBudget:
    """Returns a budget that follows the settings and the memory limit, and fits any request."""
    affordable = memory_limit_bytes(config.memory_limit_bytes) // CLIENT_BUFFER_DIVISOR
    limit = min(config.max_client_buffer_bytes or sys.maxsize, affordable or sys.maxsize)
    shares = SharePolicy(is_enabled=config.enable_fairness)
    return MemoryBudget(max(limit, MIN_BUDGET_REQUESTS * config.max_request_bytes), shares)


class UpgradedProtocol(asyncio.Protocol, Abortable):
    """Takes over a connection that was accepted as HTTP/1 but speaks another protocol."""


class ConnectionLimiter:
    """Tracks the connections to a group of ports, and admits at most `limit` (0: no limit).

    At the limit it rejects new connections or, with `evict_oldest`, closes the oldest one. Several
    limiters may share one memory budget. An HTTP/2 connection may have `max_streams` open requests.
    """

    def __init__(
        self,
        limit: int = 0,
        *,
        evict_oldest: bool = False,
        memory: MemoryBudget | None = None,
        max_streams: int = MAX_STREAMS,
        fairness: FairScheduler | None = None,
    ) -> None:
        self.memory = memory or MemoryBudget()
        self.fairness = fairness or FairScheduler()
        self.max_streams = max_streams
        self._limit = limit
        self.evict_oldest = evict_oldest
        self.outbox = Outbox()
        self._connections: dict[Abortable, str] = {}
        """Has the address of each."""
        self._shares = Shares(Budget.CONNECTIONS, 0 if evict_oldest else limit, self.memory.shares)
        self._full = False
        self._is_closed = False

    def __iter__(self) -> Iterator[Abortable]:
        return iter(list(self._connections))

    def admit(self, connection: Abortable, address: str = "") -> bool:
        """Registers a new connection. Returns False if it must be rejected."""
        if self._limit and len(self._connections) >= self._limit:
            if not self._full:
                # Log once when the limit is reached, not for every connection.
                self._full = True
                action = "closing the oldest" if self.evict_oldest else "rejecting new ones"
                log.warning(f"too many client connections: {action}", limit=self._limit)
            if self.evict_oldest:
                oldest = next(iter(self._connections))
                self.remove(oldest)
                oldest.abort()
        else:
            self._full = False
        if self._is_closed or not self._shares.take(address):
            return False
        self._connections[connection] = address
        return True

    def replace(self, connection: Abortable, successor: Abortable) -> None:
        """Gives the slot of `connection` to `successor`, and releases its reserved memory."""
        self.memory.release(connection)
        if connection in self._connections:
            self._connections[successor] = self._connections.pop(connection)

    def remove(self, connection: Abortable) -> None:
        """Unregisters a connection that has closed."""
        if connection in self._connections:
            self._shares.give_back(self._connections.pop(connection))

    def close(self) -> None:
        """Aborts all connections, and rejects any that a listener had already accepted."""
        self._is_closed = True
        for connection in self:
            connection.abort()
