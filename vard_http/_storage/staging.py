"""Stores a second v3 store and key history, which one small transaction makes the current ones.

Until that transaction nothing else reads them, and a crash leaves only garbage. Nothing here
depends on where the data comes from.
"""

import sqlite3
from collections import deque
from collections.abc import Sequence

from vard_http._statemachine.key_history import Change
from vard_http._statemachine.mvcc.keys.rows import Rows
from vard_http._storage.history.buffer import Batch
from vard_http._storage.history.store import SqliteKeyHistory
from vard_http._storage.revisions import SqliteRevisions


class StagedState:
    """Implements `statemachine.protocol.Staging`. Any write may be retried after StorageFull.

    The switch is `prepare`, then `write` in a transaction, then `written`.
    """

    def __init__(self, current: SqliteRevisions, history: SqliteKeyHistory) -> None:
        self._new = current.create_sibling()
        self._rows = current
        """These rows will be current after the switch."""
        self._history = history
        self._batches: deque[Batch] | None = None
        """The new history waits in memory, because --history-bytes bounds it."""

    def replace_rows(self) -> Rows:
        self._rows = self._new
        return self._new

    def add_history(self, changes: Sequence[Change]) -> None:
        if self._batches is None:
            self._batches = deque()
        self._history.stage(self._batches, changes)

    def flush(self) -> None:
        """Writes the new rows if enough have accumulated."""
        # This frees pages as fast as they are needed, so abandoned attempts do not add up on disk.
        self._new.delete_garbage()
        self._new.flush_bulk()

    def discard(self) -> None:
        self._new.discard()

    def prepare(self) -> None:
        self._rows.flush_due()

    def write(self, connection: sqlite3.Connection) -> None:
        # If the current rows stay, they must be on disk too: their log is about to be deleted.
        is_complete = self._rows.write(connection)
        assert is_complete
        if self._rows is self._new:
            self._new.generations.switch(connection, self._new.generation)
        if self._batches is not None:
            self._history.tables.overwrite(connection, self._batches)

    def written(self) -> SqliteRevisions:
        """Returns the current rows. Replaced ones stay readable until their `discard`."""
        self._rows.written()
        if self._rows is self._new:
            self._new.generations.switched(self._new.generation)
        else:
            self._new.discard()
        if self._batches is not None:
            self._history.overwritten()
        return self._rows
