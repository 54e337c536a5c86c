"""Lends read-only SQLite connections, through which any thread reads beside the writer.

In WAL mode a statement sees the last commit before its start, and neither waits for the writer nor
delays it. Only a checkpoint has to wait for statements in progress, so each one must be short.
"""

import sqlite3
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Any

from vard_http._util import threads

_CONNECTIONS = 3
"""The event loop, the reader thread and the storage thread never wait for each other."""


class ReadPool:
    """Holds a fixed number of connections. Any further reader waits for one."""

    def __init__(self, connect: Callable[[], sqlite3.Connection]) -> None:
        self.connect = connect
        """Opens a connection. It may be replaced while the pool is `disconnected`."""
        self._changed = threads.Condition()
        self._idle: list[sqlite3.Connection] = []
        self._started = 0
        self._running: set[int] = set()
        """The numbers of the statements in progress, as `_started` has counted them."""
        self._paused = False
        self._closed = False

    def connect_all(self) -> None:
        """Opens the files now, since their names may later be gone or lead to other files.

        No statement may be in progress. Raises sqlite3.Error.
        """
        while len(self._idle) < _CONNECTIONS:
            self._idle.append(self.connect())
            # SQLite opens the WAL with the first read.
            self._idle[-1].execute("PRAGMA schema_version").fetchall()

    def query(self, sql: str, parameters: Sequence[object]) -> list[tuple[Any, ...]]:
        """Returns all rows of a query. Raises sqlite3.Error."""
        with self._changed:
            while self._paused or len(self._running) == _CONNECTIONS:
                self._changed.wait()
            if self._closed:
                raise sqlite3.ProgrammingError("the database is closed")
            connection = self._idle.pop() if self._idle else None
            self._started += 1
            number = self._started
            self._running.add(number)
        try:
            connection = connection or self.connect()
            return connection.execute(sql, parameters).fetchall()
        finally:
            with self._changed:
                if connection is not None:
                    self._idle.append(connection)
                self._running.remove(number)
                self._changed.notify_all()

    def drain(self) -> None:
        """Waits for the statements that are in progress now. New ones may start meanwhile."""
        with self._changed:
            running = self._running.copy()
            self._changed.wait_for(lambda: running.isdisjoint(self._running))

    @contextmanager
    def disconnected(self) -> Iterator[None]:
        """Closes all connections, and makes new statements wait until the block ends."""
        with self._changed:
            self._paused = True
            self._changed.wait_for(lambda: not self._running)
            while self._idle:
                self._idle.pop().close()
        try:
            yield
        finally:
            with self._changed:
                self._paused = False
                self._changed.notify_all()

    def close(self) -> None:
        """Closes all connections permanently."""
        with self.disconnected():
            self._closed = True
