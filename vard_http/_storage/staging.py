"""Stores the v3 rows and the key history of a leader's snapshot, until they replace the member's.

New rows go to a draft (other_files.py), which also gets a copy of all that stays. A rename then
makes it the member's database. Until then a crash leaves only garbage, so the draft needs no WAL,
and each page is written once.

If the member's own rows are recent enough, there is no draft, and one transaction of the current
database installs the rest.
"""

import sqlite3
from collections import deque
from collections.abc import Sequence
from typing import Final, NamedTuple

from vard_http._statemachine.key_history import Change
from vard_http._statemachine.mvcc.keys.rows import Rows
from vard_http._storage.bulk import BulkDatabase
from vard_http._storage.database import Database
from vard_http._storage.durable import INSERT_HARD_STATE, hard_state_row
from vard_http._storage.history.buffer import Batch
from vard_http._storage.history.store import SqliteKeyHistory
from vard_http._storage.other_files import OtherFiles
from vard_http._storage.revisions import SqliteRevisions
from vard_http._storage.snapshots import Snapshot, Snapshots
from vard_http._storage.sql import delete_rows, insert_rows
from vard_http.raft.messages import HardState

COPIED_CHUNKS = 16
"""One step copies this many of the snapshot's stored chunks to the draft."""

_HISTORY_TABLES: Final = (("history", "number"), ("history_packed", "last"))
"""Pairs each table with the column that a span refers to."""


class _Draft(NamedTuple):
    database: BulkDatabase
    rows: SqliteRevisions


class StagedState:
    """Implements the state machine's `Staging`. Any write may be retried after StorageFull."""

    def __init__(
        self,
        database: Database,
        other_files: OtherFiles,
        snapshots: Snapshots,
        rows: SqliteRevisions,
        history: SqliteKeyHistory,
    ) -> None:
        """Begins beside these current parts of the storage. It writes nothing."""
        self._database = database
        self._other_files = other_files
        self._snapshots = snapshots
        self._rows = rows
        self._history = history
        self._draft: _Draft | None = None
        self._copied_chunks = 0
        self._duplicates: deque[range] = deque()
        """The IDs of the chunks that are both in the draft and in the current database."""
        self._batches: deque[Batch] | None = None
        """The new history waits in memory, because --history-bytes bounds it."""

    @property
    def has_draft(self) -> bool:
        return self._draft is not None

    def replace_rows(self) -> Rows:
        # Nothing can free space while a merge lacks it, so the draft must not take that space.
        self._database.checkpoint()
        database = self._other_files.create_draft()
        self._draft = _Draft(database, self._rows.create_successor(database))
        return self._draft.rows

    def add_history(self, changes: Sequence[Change]) -> None:
        if self._batches is None:
            self._batches = deque()
        self._history.stage(self._batches, changes)

    def flush(self, received: Snapshot) -> None:
        """Writes the new rows if enough have accumulated, and copies some chunks of `received`."""
        if self._draft is not None:
            self._draft.rows.flush_bulk()
            self._copy_chunks(self._draft.database, received)

    @property
    def has_duplicates(self) -> bool:
        return bool(self._duplicates)

    def delete_duplicates(self) -> None:
        """Deletes some of the chunks that the draft has from the current database."""
        with self._database.transaction() as connection:
            delete_rows(connection, "snapshot_chunk", "id", self._duplicates[0])
        self._duplicates.popleft()

    def discard(self) -> None:
        if self._draft is not None:
            self._draft.rows.discard()

    def complete_draft(self, received: Snapshot, hard_state: HardState) -> SqliteRevisions:
        """Makes the draft a whole and durable database with an empty log, and returns its rows."""
        assert self._draft is not None
        draft, rows = self._draft
        if draft.is_closed:
            return rows
        rows.flush_due()
        while self._copied_chunks < received.chunks:
            self._copy_chunks(draft, received)
        if self._batches is None:
            # The history stays, and the log from which a start would complete it does not.
            self._rows.flush_due()
            self._rows.write_slice()
        with draft.transaction() as connection:
            insert_rows(connection, "identity", self._database.query("SELECT * FROM identity"))
            connection.execute(INSERT_HARD_STATE, hard_state_row(hard_state))
            self._snapshots.mark_complete(connection, received)
            if self._batches is None:
                for span in self._history.tables.spans():
                    for table, column in _HISTORY_TABLES:
                        self._copy(connection, table, column, span)
            self.write(connection, rows)
        rows.written()
        draft.close()
        return rows

    def write(self, connection: sqlite3.Connection, rows: SqliteRevisions) -> None:
        """Writes the new history, and what `flush_due` has left of `rows`, in a transaction."""
        is_complete = rows.write(connection)
        assert is_complete
        if self._batches is not None:
            self._history.tables.overwrite(connection, self._batches)

    def installed(self) -> None:
        """Updates the key history, once the current database has the result of `write`."""
        if self._batches is not None:
            self._history.overwritten()

    def _copy_chunks(self, draft: Database, received: Snapshot) -> None:
        keys = received.keys[self._copied_chunks :][:COPIED_CHUNKS]
        if not keys:
            return
        with draft.transaction() as connection:
            for key in keys:
                self._copy(connection, "snapshot_chunk", "id", (key, key))
        self._copied_chunks += len(keys)
        self._duplicates.append(keys)
        draft.checkpoint()

    def _copy(
        self, connection: sqlite3.Connection, table: str, column: str, bounds: tuple[int, int]
    ) -> None:
        """Copies a range of a table from the current database, with its checksums."""
        sql = f"SELECT * FROM {table} WHERE {column} BETWEEN ? AND ?"
        insert_rows(connection, table, self._database.query(sql, bounds))
