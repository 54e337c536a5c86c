"""This module stores the Raft log in the table `log`: it appends, truncates, compacts and reads.

Each row is a batch: the entries `first` to `last` of one append, or of a part of a large one.
"""

import sqlite3
from collections.abc import Sequence

import msgspec

from vard_http.raft.log import batches
from vard_http.raft.messages import Entry, HardState, SnapshotMeta
from vard_http.storage import codec
from vard_http.storage.database import Database
from vard_http.storage.durable import INSERT_HARD_STATE, hard_state_row, read_hard_state
from vard_http.storage.errors import damaged
from vard_http.storage.revisions import SqliteRevisions

BATCH_BYTES = 1 << 20
"""A larger append is split into rows of this size. A single larger entry gets its own row.

SQLite limits a row to 1e9 bytes. Compaction drops whole rows, so this is also its slice size.
"""

_SELECT = "SELECT last, first, entries, crc FROM log"
_INSERT_BATCH = "INSERT INTO log VALUES (?, ?, ?, ?)"


def _batch_row(entries: Sequence[Entry]) -> tuple[int, int, bytes, int]:
    """Returns the parameters of `_INSERT_BATCH`."""
    first = entries[0].index
    last = entries[-1].index
    data = codec.encode(entries)
    return last, first, data, codec.blob_checksum(first, last, data)


class LogTable:
    """Reads and writes the log and the hard state, and tracks the last and the commit index."""

    def __init__(self, database: Database, revisions: SqliteRevisions, base: int) -> None:
        """Opens the log. If it is empty, it continues after `base`, the snapshot's last index.

        The pending rows of `revisions` are written in the transactions of the log's appends.
        """
        self._database = database
        self._revisions = revisions
        last: int | None = database.query("SELECT max(last) FROM log")[0][0]
        self.last_index = max(base, last or 0)
        self.commit_index = read_hard_state(database).commit

    def append(self, entries: Sequence[Entry], hard_state: HardState | None) -> int:
        """Persists entries and hard state atomically, and returns the entries' size in bytes.

        The entries replace the log from the first one's index on. Raises ValueError, and writes
        nothing, if that would leave a gap, replace a committed entry or commit a missing one.
        """
        last = self.last_index
        if entries:
            first = entries[0].index
            last = entries[-1].index
            if not self.commit_index < first <= self.last_index + 1:
                raise ValueError(
                    f"entries from {first} on cannot follow a log that ends at "
                    f"{self.last_index} and is committed up to {self.commit_index}"
                )
            if last - first + 1 != len(entries):
                raise ValueError(f"{len(entries)} entries from {first} to {last}")
        if hard_state is not None and hard_state.commit > last:
            raise ValueError(f"commit index {hard_state.commit} is beyond the log's end, {last}")
        rows = []
        size = 0
        for batch in batches(entries, BATCH_BYTES):
            row = _batch_row(batch)
            rows.append(row)
            _, _, data, _ = row
            size += len(data)
        revisions_due = self._revisions.due
        if len(rows) == 1 and first > self.last_index and hard_state is None and not revisions_due:
            # This is the fast path: a single INSERT needs no explicit transaction.
            self._database.write(_INSERT_BATCH, rows[0], size)
        else:
            revisions_size = self._revisions.slice_bytes if revisions_due else 0
            with self._database.transaction(size + revisions_size) as connection:
                if entries and first <= self.last_index:
                    self._truncate(connection, first)
                connection.executemany(_INSERT_BATCH, rows)
                if hard_state is not None:
                    connection.execute(INSERT_HARD_STATE, hard_state_row(hard_state))
                if revisions_due:
                    self._revisions.write(connection)
            if revisions_due:
                self._revisions.written()
        self.last_index = last
        if hard_state is not None:
            self.commit_index = hard_state.commit
        return size

    def _truncate(self, connection: sqlite3.Connection, index: int) -> None:
        """Deletes the entries from `index` on. A batch that straddles `index` keeps its head."""
        rows = self._database.query(f"{_SELECT} WHERE last >= ? AND first < ?", (index, index))
        connection.execute("DELETE FROM log WHERE last >= ?", (index,))
        for last, first, data, crc in rows:
            head = self._decode(last, first, data, crc)[: index - first]
            connection.execute(_INSERT_BATCH, _batch_row(head))

    def entries_within(self, size: int, up_to_index: int, limit: int) -> int:
        """Returns how many entries ending at `up_to_index` fit into `size` bytes, up to `limit`."""
        rows = self._database.query(
            "SELECT first, length(entries) FROM log WHERE first <= ? ORDER BY last DESC LIMIT ?",
            (up_to_index, limit),
        )
        count = 0
        for first, length in rows:
            size -= length
            if size < 0:
                break
            count = up_to_index - first + 1
        return min(count, limit)

    def compact(self, up_to_index: int, limit: int) -> bool:
        """Deletes batches that end at or before `up_to_index`, and returns whether more remain.

        It deletes at most `limit` entries and BATCH_BYTES, but at least one batch. A batch that
        straddles `up_to_index` stays.
        """
        rows = self._database.query(
            "SELECT last, first, length(entries) FROM log WHERE last <= ? ORDER BY last LIMIT ?",
            (up_to_index, limit + 1),
        )
        count = 0
        size = 0
        end = None
        for last, first, length in rows:
            count += last - first + 1
            size += length
            if end is not None and (count > limit or size > BATCH_BYTES):
                break
            end = last
        if end is None:
            return False
        with self._database.transaction() as connection:
            connection.execute("DELETE FROM log WHERE last <= ?", (end,))
        return bool(end != rows[-1][0])

    def replace_by(
        self, connection: sqlite3.Connection, meta: SnapshotMeta, hard_state: HardState | None
    ) -> int:
        """Deletes the entries that an installed snapshot replaces, and returns the new last index.

        It runs in the caller's transaction. Entries after the snapshot stay if the log contains the
        snapshot's last entry, and are deleted otherwise (Raft thesis, section 5.3).
        """
        if self._term_at(meta.index) == meta.term:
            connection.execute("DELETE FROM log WHERE last <= ?", (meta.index,))
            end = max(self.last_index, meta.index)
        else:
            connection.execute("DELETE FROM log")
            end = meta.index
        if hard_state is not None:
            if hard_state.commit > end:
                raise ValueError(f"commit index {hard_state.commit} is beyond the log's end, {end}")
            connection.execute(INSERT_HARD_STATE, hard_state_row(hard_state))
        elif self.commit_index > end:
            raise ValueError(f"the snapshot at {end} would drop committed entries")
        return end

    def _term_at(self, index: int) -> int | None:
        """Returns the term of the entry at `index`, or None if the log does not contain it."""
        rows = self._database.query(f"{_SELECT} WHERE last >= ? AND first <= ?", (index, index))
        for last, first, data, crc in rows:
            entry: Entry = self._decode(last, first, data, crc)[index - first]
            return entry.term
        return None

    def read(self) -> list[Entry]:
        """Returns all entries. Raises StorageError if one is missing or damaged."""
        entries: list[Entry] = []
        rows = self._database.query(f"{_SELECT} ORDER BY last")
        for last, first, data, crc in rows:
            if entries and first != entries[-1].index + 1:
                raise self._damaged(f"entry {entries[-1].index + 1} is missing")
            entries += self._decode(last, first, data, crc)
        return entries

    def _decode(self, last: int, first: int, data: bytes, crc: int) -> list[Entry]:
        """Verifies a row and returns its entries. Raises StorageError."""
        if codec.blob_checksum(first, last, data) != crc:
            raise self._damaged(f"entries {first} to {last} fail their checksum")
        try:
            entries = codec.decode_entries(data)
        except (msgspec.DecodeError, RecursionError) as error:
            raise self._damaged(f"entries {first} to {last} are unreadable ({error})") from error
        if [entry.index for entry in entries] != list(range(first, last + 1)):
            raise self._damaged(f"entries {first} to {last} have the wrong indexes")
        return entries

    def _damaged(self, what: str) -> Exception:
        return damaged(self._database.path, what)
