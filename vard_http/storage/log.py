"""The log in its table: append, truncate, compact, read back."""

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
"""Of an append that is larger each row takes so much, or one entry that is larger by itself.

SQLite's rows end at 1e9 bytes; and compaction, which drops whole rows, goes in slices of this size.
"""

_SELECT = "SELECT last, first, entries, crc FROM log"
_INSERT_BATCH = "INSERT INTO log VALUES (?, ?, ?, ?)"


def _batch_row(entries: Sequence[Entry]) -> tuple[int, int, bytes, int]:
    """The columns of `_INSERT_BATCH`."""
    first, last, data = entries[0].index, entries[-1].index, codec.encode(entries)
    return last, first, data, codec.blob_checksum(first, last, data)


class LogTable:
    """Rows are batches: the entries `first .. last` of one append, or of a part of it."""

    def __init__(self, database: Database, revisions: SqliteRevisions, base: int) -> None:
        """A log that continues after index `base`, the end of the snapshot, if it is empty.

        What `revisions` has waiting is written with the log's appends.
        """
        self._database = database
        self._revisions = revisions
        last: int | None = database.query("SELECT max(last) FROM log")[0][0]
        self.last_index = max(base, last or 0)
        self.commit_index = read_hard_state(database).commit

    def append(self, entries: Sequence[Entry], hard_state: HardState | None) -> int:
        """Make both durable at once; the entries replace all from the first one's index on.

        Returns how many bytes the entries take. Raises ValueError, and writes nothing, if that
        would leave a gap, replace a committed entry or commit one that is not there.
        """
        last = self.last_index
        if entries:
            first, last = entries[0].index, entries[-1].index
            if not self.commit_index < first <= self.last_index + 1:
                raise ValueError(
                    f"entries from {first} on cannot follow on a log that ends at "
                    f"{self.last_index} and is committed up to {self.commit_index}"
                )
            if last - first + 1 != len(entries):
                raise ValueError(f"{len(entries)} entries from {first} to {last}")
        if hard_state is not None and hard_state.commit > last:
            raise ValueError(f"commit index {hard_state.commit} is beyond the log's end, {last}")
        rows, size = [], 0
        for batch in batches(entries, BATCH_BYTES):
            rows.append(_batch_row(batch))
            size += len(rows[-1][2])
        due = self._revisions.due
        if len(rows) == 1 and first > self.last_index and hard_state is None and not due:
            self._database.write(_INSERT_BATCH, rows[0], size)
        else:
            with self._database.transaction(size + due * self._revisions.slice_bytes) as connection:
                if entries and first <= self.last_index:
                    self._truncate(connection, first)
                connection.executemany(_INSERT_BATCH, rows)
                if hard_state is not None:
                    connection.execute(INSERT_HARD_STATE, hard_state_row(hard_state))
                if due:
                    self._revisions.write(connection)
            if due:
                self._revisions.written()
        self.last_index = last
        if hard_state is not None:
            self.commit_index = hard_state.commit
        return size

    def _truncate(self, connection: sqlite3.Connection, index: int) -> None:
        """Drop the entries from `index` on; a batch that `index` divides keeps its head."""
        rows = self._database.query(f"{_SELECT} WHERE last >= ? AND first < ?", (index, index))
        connection.execute("DELETE FROM log WHERE last >= ?", (index,))
        for last, first, data, crc in rows:
            head = self._decode(last, first, data, crc)[: index - first]
            connection.execute(_INSERT_BATCH, _batch_row(head))

    def entries_within(self, size: int, up_to_index: int, limit: int) -> int:
        """How many entries, `limit` at most, end at `up_to_index` and take at most `size` bytes."""
        rows = self._database.query(
            "SELECT first, length(entries) FROM log WHERE first <= ? ORDER BY last DESC LIMIT ?",
            (up_to_index, limit),
        )
        found = 0
        for first, length in rows:
            size -= length
            if size < 0:
                break
            found = up_to_index - first + 1
        return min(found, limit)

    def compact(self, up_to_index: int, limit: int) -> bool:
        """Drop batches that end at or before `up_to_index`, at most `limit` entries if possible.

        Returns whether more remain. The batch that `up_to_index` divides stays.
        """
        rows = self._database.query(
            "SELECT last, first, length(entries) FROM log WHERE last <= ? ORDER BY last LIMIT ?",
            (up_to_index, limit + 1),
        )
        entries = size = 0
        end = None
        for last, first, length in rows:
            entries += last - first + 1
            size += length
            if end is not None and (entries > limit or size > BATCH_BYTES):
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
        """Drop what an installed snapshot covers, in the caller's transaction; returns the new end.

        What follows the snapshot stays if the log has the snapshot's last entry, and goes
        otherwise (thesis 5.3).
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
        rows = self._database.query(f"{_SELECT} WHERE last >= ? AND first <= ?", (index, index))
        for last, first, data, crc in rows:
            entry: Entry = self._decode(last, first, data, crc)[index - first]
            return entry.term
        return None

    def read(self) -> list[Entry]:
        """All entries; raises StorageError if one is missing or damaged."""
        entries: list[Entry] = []
        rows = self._database.query(f"{_SELECT} ORDER BY last")
        for last, first, data, crc in rows:
            if entries and first != entries[-1].index + 1:
                raise self._damaged(f"entry {entries[-1].index + 1} is missing")
            entries += self._decode(last, first, data, crc)
        return entries

    def _decode(self, last: int, first: int, data: bytes, crc: int) -> list[Entry]:
        if codec.blob_checksum(first, last, data) != crc:
            raise self._damaged(f"entries {first} to {last} fail their checksum")
        try:
            entries = codec.decode_entries(data)
        except (msgspec.DecodeError, RecursionError) as error:
            raise self._damaged(f"entries {first} to {last} are unreadable ({error})") from error
        if [entry.index for entry in entries] != list(range(first, last + 1)):
            raise self._damaged(f"entries {first} to {last} are not those")
        return entries

    def _damaged(self, what: str) -> Exception:
        return damaged(self._database.path, what)
