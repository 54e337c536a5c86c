"""The bytes that wait for all clients together: unfinished requests and unread responses.

| the bytes are above | what happens |
| --- | --- |
| a quarter of the limit | large responses wait, in turn, until there is room |
| half of it | large requests fail with a status; streams that cannot wait are ended |
| the limit | connections are closed |

So reading never makes a write fail. While anything waits or fails, the connections of stalled
clients are closed. One whose client sends and reads goes only if that has not helped.
"""

import asyncio
from collections import deque
from collections.abc import Callable
from typing import Final, Protocol

import msgspec
import structlog

log = structlog.get_logger("wire")

DEFAULT_BUDGET_BYTES: Final = 256 << 20

CHECK_INTERVAL_SECONDS: Final = 1.0

STALL_TIMEOUT_SECONDS: Final = 3.0
"""A client that has made no progress for so long, although it could, is stalled."""

STARVATION_TIMEOUT_SECONDS: Final = 15.0
"""If no waiting response has had its turn for so long, the largest connections are closed."""


class Abortable(Protocol):
    def abort(self) -> None:
        """Close at once, whatever is under way."""


class Reservation(Abortable):
    """Stands for bytes that are needed for a while, whatever becomes of who sent them."""

    def abort(self) -> None:
        """There is no connection to close."""


class _Usage(msgspec.Struct):
    """What is kept for one connection; times are seconds of the event loop's clock.

    `backlog` is the part of `size` that waits for the client, who last made progress at `since`.
    `due` is when it has to have sent more of a request. The bytes of a connection that is `closing`
    are still there, but not for long.
    """

    size: int = 0
    backlog: int = 0
    last_progress: float = 0.0
    deadline: float | None = None
    closing: bool = False


class MemoryBudget:
    """Keeps the bytes that wait for clients below `limit`."""

    def __init__(self, limit: int = DEFAULT_BUDGET_BYTES) -> None:
        self.used_bytes = 0
        self._backlog_bytes = 0
        self._limit = limit
        self._closing_bytes = 0
        self._usage: dict[Abortable, _Usage] = {}
        self._waiting: deque[Callable[[], object]] = deque()
        self._last_wakeup = 0.0
        """When a waiting response last got its turn, or the first began to wait."""
        self._waking = False
        self._timer: asyncio.TimerHandle | None = None

    @property
    def under_pressure(self) -> bool:
        """Whether more than half of the limit is taken."""
        return self.used_bytes > self._limit // 2

    @property
    def congested(self) -> bool:
        """Whether large responses have to wait: see `when_uncongested`."""
        return self._backlog_bytes > self._limit // 4

    def when_uncongested(self, wake: Callable[[], object]) -> None:
        """Call `wake` when there is room, after those who have waited longer."""
        if not self._waiting:
            self._last_wakeup = asyncio.get_running_loop().time()
        self._waiting.append(wake)
        self._wake_soon()

    async def uncongested(self) -> None:
        """Wait as `when_uncongested` does."""
        while self.congested:
            room = asyncio.Event()
            self.when_uncongested(room.set)
            await room.wait()

    def can_reserve(self, size: int, *, low_priority: bool = False) -> bool:
        """Whether so many bytes more may wait. With `low_priority` half of the limit is left to
        others."""
        return self.used_bytes + size <= (self._limit // 2 if low_priority else self._limit)

    def reserve(
        self,
        connection: Abortable,
        size: int,
        timeout: float | None,
        *,
        restart_timeout: bool = False,
        server_bytes: int = 0,
        progressed: bool = False,
    ) -> bool:
        """So many bytes are kept for a connection now; False if there is nothing to note.

        With `timeout` it is the client's turn: it has to go on within so many seconds since that
        was first told, or since now if it begins `restart_timeout`. `server_bytes` of the bytes
        wait for this member,
        not for the client. `progressed` says that the client has sent or read a good deal.
        """
        if not size and timeout is None:
            self.release(connection)
            return False
        held = self._usage.setdefault(connection, _Usage())
        if held.closing:
            return True
        loop = asyncio.get_running_loop()
        if progressed or not held.backlog:
            held.last_progress = loop.time()
        self._resize(held, size, size - server_bytes)
        if timeout is None:
            held.deadline = None
        elif restart_timeout or held.deadline is None:
            held.deadline = loop.time() + timeout
        if self.used_bytes > self._limit:
            self._close_stalled(self._limit)
            self._close_largest(self._limit)
        if self._timer is None:
            self._timer = loop.call_later(CHECK_INTERVAL_SECONDS, self._tick)
        return True

    def release(self, connection: Abortable) -> None:
        """Nothing is kept for a connection any more."""
        held = self._usage.pop(connection, None)
        if held is not None:
            self._closing_bytes -= held.size if held.closing else 0
            self._resize(held, 0, 0)

    def _resize(self, held: _Usage, size: int, backlog: int) -> None:
        self.used_bytes += size - held.size
        self._backlog_bytes += backlog - held.backlog
        held.size, held.backlog = size, backlog
        if self._waiting:
            self._wake_soon()

    def _wake_soon(self) -> None:
        if self._waiting and not (self._waking or self.congested):
            self._waking = True
            asyncio.get_running_loop().call_soon(self._wake)

    def _wake(self) -> None:
        """Wake one at a time: what it sends may take the room again."""
        self._waking = False
        if not self.congested:
            self._last_wakeup = asyncio.get_running_loop().time()
            self._waiting.popleft()()
            self._wake_soon()

    def _close_stalled(self, most: int) -> None:
        """Close connections, those stalled for the longest first, until `most` bytes are left."""
        before = asyncio.get_running_loop().time() - STALL_TIMEOUT_SECONDS
        stalled = [
            one for one in self._usage.items() if one[1].backlog and one[1].last_progress <= before
        ]
        self._close_until(most, sorted(stalled, key=lambda one: one[1].last_progress))

    def _close_largest(self, most: int) -> None:
        self._close_until(most, sorted(self._usage.items(), key=lambda one: -one[1].size))

    def _close_until(self, most: int, candidates: list[tuple[Abortable, _Usage]]) -> None:
        for connection, held in candidates:
            if self.used_bytes - self._closing_bytes <= most:
                break
            if not self._closing_bytes:
                log.warning(
                    "too many bytes wait for clients: closing connections", limit=self._limit
                )
            self._close(connection, held)

    def _close(self, connection: Abortable, held: _Usage) -> None:
        if not held.closing and connection in self._usage:
            held.closing = True
            self._closing_bytes += held.size
            connection.abort()

    def _tick(self) -> None:
        """Close the connections of clients that stopped in a request, or that hold others up."""
        loop = asyncio.get_running_loop()
        now = loop.time()
        for connection, held in list(self._usage.items()):
            if held.deadline is not None and held.deadline < now:
                self._close(connection, held)
        if self._waiting or self.under_pressure:
            self._close_stalled(self._limit // 4)
        if self._waiting and now - self._last_wakeup >= STARVATION_TIMEOUT_SECONDS:
            self._close_largest(self._limit // 4 + self.used_bytes - self._backlog_bytes)
        self._timer = loop.call_later(CHECK_INTERVAL_SECONDS, self._tick) if self._usage else None
