"""What all clients together may take of this process: connections, and bytes that wait for them."""

import asyncio
from collections.abc import Callable, Iterator
from typing import Final, Protocol

import msgspec
import structlog

log = structlog.get_logger("wire")

MAX_HELD: Final = 256 << 20
"""Bytes of unfinished requests and unread answers; memory is the process's, not theirs."""

LOOK_SECONDS: Final = 1.0
OUTBOX: Final = 16


class Abortable(Protocol):
    def abort(self) -> None:
        """Close at once, whatever is under way."""


class Successor(asyncio.Protocol, Abortable):
    """A connection in another protocol, which takes the place of the one that it began as."""


class Left(Abortable):
    """Stands for bytes that are needed for a while, whatever becomes of who sent them."""

    def abort(self) -> None:
        """There is no connection to close."""


class _Held(msgspec.Struct):
    """`due`, on the loop's clock, is when the client has to have gone on, if it is his turn.

    Of a connection that is `closing` the bytes are still there, but not for long.
    """

    size: int = 0
    due: float | None = None
    closing: bool = False


class Memory:
    """The bytes that wait for clients, at most `limit`.

    Beyond it the connections that have kept bytes for the longest are closed: who sends and reads
    as fast as he can is through before it is his turn.
    """

    def __init__(self, limit: int = MAX_HELD) -> None:
        self.held = 0
        self._limit = limit
        self._closing = 0
        self._of: dict[Abortable, _Held] = {}
        self._timer: asyncio.TimerHandle | None = None

    @property
    def crowded(self) -> bool:
        """Whether more than half of the limit is taken."""
        return self.held > self._limit // 2

    def has_room(self, size: int, *, spare: bool = False) -> bool:
        """Whether so many bytes more may wait; if not, old ones go, so that soon they may.

        With `spare` half of the limit is left to others.
        """
        most = self._limit // 2 if spare else self._limit
        if self.held + size <= most:
            return True
        self._make_room(most - size)
        return False

    def hold(
        self, connection: Abortable, size: int, patience: float | None, *, anew: bool = False
    ) -> bool:
        """So many bytes are kept for a connection now; False if there is nothing to note.

        With `patience` it is the client's turn: he has to go on within so many seconds since that
        was first told, or since now if he begins `anew`.
        """
        if not size and patience is None:
            self.release(connection)
            return False
        held = self._of.setdefault(connection, _Held())
        if held.closing:
            return True
        self.held += size - held.size
        held.size = size
        if patience is None:
            held.due = None
        elif anew or held.due is None:
            held.due = asyncio.get_running_loop().time() + patience
        if self.held > self._limit:
            self._make_room(self._limit)
        if self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(LOOK_SECONDS, self._look)
        return True

    def release(self, connection: Abortable) -> None:
        """Nothing is kept for a connection any more."""
        held = self._of.pop(connection, None)
        if held is not None:
            self.held -= held.size
            self._closing -= held.size if held.closing else 0

    def _make_room(self, most: int) -> None:
        if not self._closing:
            log.warning("too many bytes wait for clients: closing connections", limit=self._limit)
        for connection, held in list(self._of.items()):
            if self.held - self._closing <= most:
                break
            self._close(connection, held)

    def _close(self, connection: Abortable, held: _Held) -> None:
        if not held.closing:
            held.closing = True
            self._closing += held.size
            connection.abort()

    def _look(self) -> None:
        """Close the connections whose clients stopped in the middle of a request."""
        loop = asyncio.get_running_loop()
        now = loop.time()
        for connection, held in list(self._of.items()):
            if held.due is not None and held.due < now:
                self._close(connection, held)
        self._timer = loop.call_later(LOOK_SECONDS, self._look) if self._of else None


class Outbox:
    """Small answers to several connections, which leave together.

    A write between any two answers wakes a client each time and leaves the processor's caches cold.
    They wait until there are OUTBOX of them, or until the event loop has seen to all that has come.
    """

    def __init__(self) -> None:
        self._waiting: list[tuple[Callable[[bytes], None], bytes]] = []
        self._last = 0

    def takes(self, connection: int, write: Callable[[bytes], None], answer: bytes) -> bool:
        """Have `write` called soon; but not if the last answer was for this connection, too."""
        last, self._last, waiting = self._last, connection, self._waiting
        if last == connection or not last:
            return False
        if not waiting:
            asyncio.get_running_loop().call_soon(self._flush)
        waiting.append((write, answer))
        if len(waiting) == OUTBOX:
            self._flush()
        return True

    def _flush(self) -> None:
        waiting, self._waiting = self._waiting, []
        for write, answer in waiting:
            write(answer)


class Crowd:
    """The connections to some ports: at most `limit`, 0 for any number.

    More are refused, or if it `renews`, the oldest ones go. Crowds may share their `memory`.
    """

    def __init__(
        self, limit: int = 0, *, renews: bool = False, memory: Memory | None = None
    ) -> None:
        self.memory = memory or Memory()
        self._limit = limit
        self._renews = renews
        self.outbox = Outbox()
        self._here: dict[Abortable, None] = {}
        self._full = False

    def __iter__(self) -> Iterator[Abortable]:
        return iter(list(self._here))

    def enter(self, connection: Abortable) -> bool:
        """Let a new connection in, if there is room."""
        if self._limit and len(self._here) >= self._limit:
            if not self._full:
                self._full = True
                then = "closing old ones" if self._renews else "refusing more"
                log.warning(f"too many client connections: {then}", limit=self._limit)
            if not self._renews:
                return False
            oldest = next(iter(self._here))
            self.leave(oldest)
            oldest.abort()
        else:
            self._full = False
        self._here[connection] = None
        return True

    def replace(self, connection: Abortable, successor: Abortable) -> None:
        """Give the place of a connection to another one, and the bytes it holds back."""
        self.leave(connection)
        self.memory.release(connection)
        self._here[successor] = None

    def leave(self, connection: Abortable) -> None:
        """A connection is closed."""
        self._here.pop(connection, None)

    def close(self) -> None:
        for connection in self:
            connection.abort()
