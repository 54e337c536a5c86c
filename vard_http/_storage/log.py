"""Stores the Raft log in SQLite's table `log`: it appends, truncates, compacts and reads.

`LogTable.append` runs in one transaction, whose commit is an fsync of SQLite's write-ahead log,
because database.py sets `journal_mode=WAL` and `synchronous=FULL`. Only then does this member count
toward a majority. `_statemachine/v2/keyspace.py` comes next: it applies a committed entry of v2.

Each row is a batch of entries, in the format of log_batches.py.
"""

import io
import sqlite3
from collections.abc import Iterator, Sequence
from functools import partial
from itertools import groupby
from operator import attrgetter

import msgspec
from msgspec.structs import astuple

from vard_http._statemachine.mvcc.keys.stamps import count_fitting
from vard_http._storage.codec import blob_checksum
from vard_http._storage.database import Database
from vard_http._storage.durable import INSERT_HARD_STATE, hard_state_row, read_hard_state
from vard_http._storage.errors import damaged
from vard_http._storage.log_batches import (
    Append,
    Batch,
    decode,
    encode_plain,
    put_back,
    references_of,
)
from vard_http._storage.revisions import SqliteRevisions
from vard_http._storage.sql import as_parameter
from vard_http._storage.values import LargeValues, Offer
from vard_http.raft.log import find_batch_end
from vard_http.raft.messages import Entry, HardState, SnapshotMeta

BATCH_BYTES = 1 << 20
"""A larger append is split into rows of this size. A single larger entry gets its own row.

SQLite limits a row to 1e9 bytes. Compaction drops whole rows, so this is also its slice size.
"""

_STARTUP_BATCHES_PER_READ = 8

# Only this much of the log before the snapshot is loaded. A leader sends the rest from the disk.
STARTUP_BYTES = 2 << 20
_MAX_STARTUP_ENTRIES = 5000

_MAX_BATCHES_PER_READ = 512

_SELECT = "SELECT last, first, entries, crc, value_bytes, value_references FROM log"
_INSERT_PLAIN_BATCH = "INSERT INTO log VALUES (?, ?, ?, ?, 0, x'')"
_SIZE = "length(entries) + value_bytes"

_DELETION_COST = "length(entries) + value_bytes / 8"
"""Most large values belong to a row as well, so deleting their entry leaves them alone."""


class LogTable:
    """Reads and writes the log and the hard state, and tracks the last and the commit index."""

    def __init__(
        self, database: Database, revisions: SqliteRevisions, large_values: LargeValues, base: int
    ) -> None:
        """Opens the log. If it is empty, it continues after `base`, the snapshot's last index.

        The pending rows of `revisions` are written in the transactions of the log's appends.
        """
        self._database = database
        self.revisions = revisions
        self._values = large_values
        last: int | None = database.query("SELECT max(last) FROM log")[0][0]
        self.last_index = max(base, last or 0)
        self.commit_index = read_hard_state(database).commit
        self.find_first_index()

    def find_first_index(self) -> None:
        """Updates `first_index` after entries have been deleted from the start of the log."""
        rows = self._database.query("SELECT first FROM log ORDER BY last LIMIT 1")
        self.first_index: int = rows[0][0] if rows else self.last_index + 1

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
        is_plain = entries and first > self.last_index and hard_state is None
        if is_plain and not self.revisions.due and (data := encode_plain(entries, BATCH_BYTES)):
            # This is the fast path: a single INSERT needs no explicit transaction.
            size = len(data)
            row = (last, first, as_parameter(data), blob_checksum(first, last, data))
            self._database.write(_INSERT_PLAIN_BATCH, row, size)
        else:
            size = self._append_in_transaction(entries, hard_state)
        self.last_index = last
        if hard_state is not None:
            self.commit_index = hard_state.commit
        return size

    def _append_in_transaction(self, entries: Sequence[Entry], hard_state: HardState | None) -> int:
        append = Append(entries, self._values, BATCH_BYTES)
        size = sum([len(batch.entries) for batch in append.batches])
        revisions_due = self.revisions.due
        with self._database.transaction(size) as connection:
            if entries and entries[0].index <= self.last_index:
                self._truncate(connection, entries[0].index)
            append.write(connection)
            # The entries may be applied already, and their rows then follow in this transaction.
            append.offer_values()
            if append.values:
                first = entries[0].index
                self._database.on_rollback(partial(self._values.withdraw, lambda i: i >= first))
            if hard_state is not None:
                connection.execute(INSERT_HARD_STATE, hard_state_row(hard_state))
            if revisions_due:
                self.revisions.write(connection)
        if revisions_due:
            self.revisions.written()
        return size + sum([batch.value_bytes for batch in append.batches])

    def _truncate(self, connection: sqlite3.Connection, index: int) -> None:
        """Deletes the entries from `index` on. A batch that straddles `index` keeps its head."""
        rows = self._database.query(f"{_SELECT} WHERE last >= ? AND first < ?", (index, index))
        head = self._whole_entries([*map(Batch._make, rows)])
        self._delete(connection, index, self.last_index)
        kept = [entry for entry in head if entry.index < index]
        Append(kept, self._values, BATCH_BYTES).write(connection)

    def _delete(self, connection: sqlite3.Connection, low: int, high: int) -> None:
        """Deletes the batches that end between these indexes, and releases their values."""
        where = "WHERE last BETWEEN ? AND ?"
        references = []
        for batches in self._batches_with_values(low, high):
            references += references_of(self._database.path, batches)
        if references:
            indexes = {reference.index for reference in references}
            self._values.withdraw(indexes.__contains__)
            self._values.release(connection, [reference.id for reference in references])
        connection.execute(f"DELETE FROM log {where}", (low, high))

    def entries_within(self, size: int, up_to_index: int, limit: int) -> int:
        """Returns how many entries ending at `up_to_index` fit into `size` bytes, up to `limit`."""
        where = "last > ?1 - ?2 AND first <= ?1"
        count = 0
        for first, length in reversed(self._pairs(f"first, {_SIZE}", where, (up_to_index, limit))):
            size -= length
            if size < 0:
                break
            count = up_to_index - first + 1
        return min(count, limit)

    def compact(self, up_to_index: int, limit: int) -> bool:
        """Deletes batches that end at or before `up_to_index`, and returns whether more remain.

        It deletes at most `limit` entries and BATCH_BYTES, or more bytes on a slow disk, but at
        least one batch. A batch that straddles `up_to_index` stays.
        """
        where = "last <= min(?1, max(?2, (SELECT min(last) FROM log)))"
        bounds = (up_to_index, self.first_index + limit - 1)
        rows = self._pairs(f"last, {_DELETION_COST}", where, bounds)
        if not rows:
            return False
        max_bytes = int(BATCH_BYTES * self._database.slow_disk_factor)
        end, _ = rows[count_fitting([cost for _, cost in rows], max_bytes) - 1]
        with self._database.transaction() as connection:
            self._delete(connection, 0, end)
        self.find_first_index()
        sql = "SELECT 1 FROM log WHERE last <= ? LIMIT 1"
        return bool(self._database.query(sql, (up_to_index,)))

    def _pairs(self, columns: str, where: str, parameters: Sequence[int]) -> list[list[int]]:
        """Returns two numbers of each matching batch, in ascending order.

        They arrive as one result row. For each further one, this thread would have to win the GIL
        back from a busy event loop, while writes wait.
        """
        sql = f"SELECT json_group_array(json_array({columns})) FROM log WHERE {where}"
        ((pairs,),) = self._database.query(sql, parameters)
        return sorted(msgspec.json.decode(pairs))

    def _batches_with_values(self, low: int, high: int) -> Iterator[list[Batch]]:
        """Yields the batches with large values that end between these indexes, in parts.

        A part has about BATCH_BYTES, because a whole log can exceed SQLite's limit for one result.
        """
        where = "last BETWEEN ? AND ? AND value_bytes"
        size = 0
        for last, length in self._pairs("last, length(entries)", where, (low, high)):
            size += length
            if size >= BATCH_BYTES:
                yield self._batches(where, (low, last))
                low = last + 1
                size = 0
        if size:
            yield self._batches(where, (low, high))

    def _batches(self, where: str, parameters: Sequence[int]) -> list[Batch]:
        """Returns the matching batches. Like `_pairs`, it reads them as one result row."""
        numbers = "last, first, length(entries), crc, value_bytes, length(value_references)"
        ((layout, joined),) = self._database.query(
            f"SELECT json_group_array(json_array({numbers})),"
            f" CAST(group_concat(entries || value_references, '') AS BLOB) FROM log WHERE {where}",
            parameters,
        )
        read = io.BytesIO(joined or b"").read
        return [
            Batch(last, first, read(size), crc, value_bytes, read(references_size))
            for last, first, size, crc, value_bytes, references_size in msgspec.json.decode(layout)
        ]

    def replace_by(
        self, connection: sqlite3.Connection, meta: SnapshotMeta, hard_state: HardState | None
    ) -> int:
        """Deletes the entries that an installed snapshot replaces, and returns the new last index.

        It runs in the caller's transaction. Entries after the snapshot stay if the log contains the
        snapshot's last entry, and are deleted otherwise (Raft thesis, section 5.3).
        """
        if self.term_at(meta.index) == meta.term:
            self._delete(connection, 0, meta.index)
            end = max(self.last_index, meta.index)
        else:
            self._delete(connection, 0, self.last_index)
            end = meta.index
        if hard_state is not None:
            if hard_state.commit > end:
                raise ValueError(f"commit index {hard_state.commit} is beyond the log's end, {end}")
            connection.execute(INSERT_HARD_STATE, hard_state_row(hard_state))
        elif self.commit_index > end:
            raise ValueError(f"the snapshot at {end} would drop committed entries")
        return end

    def term_at(self, index: int) -> int | None:
        """Returns the term of the entry at `index`, or None if the log does not contain it."""
        # A condition on `first`, which has no index, would make SQLite scan the rest of the log.
        rows = self._database.query(f"{_SELECT} WHERE last >= ? ORDER BY last LIMIT 1", (index,))
        for batch in map(Batch._make, rows):
            if batch.first <= index:
                return decode(self._database.path, batch)[index - batch.first].term
        return None

    def read(self, snapshot_index: int) -> list[Entry]:
        """Returns the entries. Raises StorageError if one is missing or damaged.

        Those after `snapshot_index` may be applied again, so their values are offered to the rows.
        The result starts at most STARTUP_BYTES before that index.
        """
        before = self.entries_within(STARTUP_BYTES, snapshot_index, _MAX_STARTUP_ENTRIES)
        start = snapshot_index - before + 1 if snapshot_index else 0
        self._values.withdraw(lambda _: True)
        entries: list[Entry] = []
        for batch in self._batches_from(start):
            if entries and batch.first != entries[-1].index + 1:
                raise self._damaged(f"entry {entries[-1].index + 1} is missing")
            entries += self._whole_entries([batch], offer_after=snapshot_index)
        return entries

    def _batches_from(self, index: int) -> Iterator[Batch]:
        """Yields the batches from `index` on. Reading all at once would double the log's memory."""
        sql = f"{_SELECT} WHERE last >= ? ORDER BY last LIMIT {_STARTUP_BATCHES_PER_READ}"
        while batches := [*map(Batch._make, self._database.query(sql, (index,)))]:
            yield from batches
            index = batches[-1].last + 1

    def entries(self, first: int, max_bytes: int) -> list[Entry]:
        """Returns about `max_bytes` of entries from `first` on. Raises StorageError."""
        source = "WHERE last >= ? ORDER BY last LIMIT ?"
        query = self._database.query
        sizes = query(f"SELECT {_SIZE} FROM log {source}", (first, _MAX_BATCHES_PER_READ))
        count = count_fitting([size for (size,) in sizes], max_bytes)
        rows = query(f"{_SELECT} {source}", (first, count))
        stored = self._whole_entries([*map(Batch._make, rows)])
        entries = [entry for entry in stored if entry.index >= first]
        if not entries or entries[-1].index != first + len(entries) - 1:
            raise self._damaged(f"entries from {first} on are missing")
        return entries[: find_batch_end(entries, 0, max_bytes)]

    def batch(self, last: int) -> list[Entry]:
        """Returns the entries of the table row that ends at `last`. Raises StorageError."""
        rows = self._database.query(f"{_SELECT} WHERE last = ?", (last,))
        return self._whole_entries([*map(Batch._make, rows)])

    def _whole_entries(self, rows: Sequence[Batch], offer_after: int | None = None) -> list[Entry]:
        """Returns the entries of batches with their large values. Raises StorageError.

        It offers the values of the entries after the index `offer_after`, unless a row has them.
        """
        entries = [entry for batch in rows for entry in decode(self._database.path, batch)]
        references = references_of(self._database.path, rows)
        if not references:
            return entries
        ids = [reference.id for reference in references]
        stored = self._values.get(self._database.query, ids)
        positions = {entry.index: position for position, entry in enumerate(entries)}
        for index, group in groupby(references, attrgetter("index")):
            entry = entries[positions[index]]
            data = put_back(entry.data, [(each.offset, stored[each.id]) for each in group])
            entries[positions[index]] = Entry(index, entry.term, entry.kind, data)
        if offer_after is not None:
            shared = self._values.shared_among(ids)
            offers = []
            for index, start, id in map(astuple, references):
                if index > offer_after and id not in shared:
                    data = entries[positions[index]].data
                    offers.append(Offer(index, id, data, start, start + len(stored[id])))
            self._values.offer(offers)
        return entries

    def _damaged(self, what: str) -> Exception:
        return damaged(self._database.path, what)
