"""This module stores the v3 store's rows and metadata in the tables `change` and `fact`.

A row is one change of one key. This module implements the Rows protocol of v3/mvcc/rows.py. Rows
and metadata are buffered in memory and written, a few hundred at a time, in the transaction of a
log append, so they cost no fsync of their own. Whatever a crash loses is still in the log and is
applied again. The metadata records the index to replay from, and which rows that index covers.

One write can create very many rows. They are written in slices, in the order of their numbers, and
the metadata goes with the last slice. After a crash, rows beyond what the metadata covers are
truncated, even in the middle of a write, because the replay creates them again.

Rows that a compaction has dropped are also deleted in slices, in the order in which they were
dropped, and only together with the metadata. Every committed transaction therefore leaves a state
onto which the log can be replayed: a key's deletion row is never removed before its older rows.

Values are often read soon after they were written, and the same ones are read repeatedly. A cache
of at most `cache_bytes` holds the most recently used ones in two generations. When the young
generation has filled half of the cache, it replaces the old one.

While the storage thread is working, other threads get only what is in memory, and `Busy` for the
rest. They change nothing here, and they never wait for a disk that may hang.
"""

import sqlite3
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import islice
from operator import itemgetter
from time import monotonic
from typing import Final
from zlib import crc32

from msgspec import structs

from vard_http.storage import row_batches
from vard_http.storage.database import PAGE_SIZE, Database
from vard_http.storage.errors import StorageFull, damaged
from vard_http.storage.key_history import SqliteKeyHistory
from vard_http.storage.worker import Worker
from vard_http.v3.mvcc.key_history import Change, changes_for_dropped_row
from vard_http.v3.mvcc.rows import Busy, MetadataValue, Row

# Pending rows are written with the next log append once they reach this count or size.
FLUSH_THRESHOLD_ROWS: Final = 512
FLUSH_THRESHOLD_BYTES: Final = 1 << 20

# One slice writes this many rows and bytes, which takes about 20 ms. A larger row is written alone.
SLICE_ROWS: Final = 4096
SLICE_BYTES: Final = 4 << 20

# With a large backlog, a slice grows to these fractions of it. Otherwise rows could arrive faster
# than they are written.
_BACKLOG_ROWS_DIVISOR: Final = 32
_BACKLOG_BYTES_DIVISOR: Final = 4

# A slice stops deleting after this time or size, because writes and heartbeats wait for it.
DELETE_SLICE_SECONDS: Final = 0.02
DELETE_SLICE_BYTES: Final = 1 << 20

# A scan reads at most this many batches (see row_batches.py) and bytes per query.
_PAGE_BATCHES: Final = 64
_PAGE_BYTES: Final = 256 << 10

_PENDING_ROWS_PER_BATCH: Final = 4
"""In the page size of a scan, this many pending rows count as one batch."""

_NO_END: Final = (1 << 63) - 1
"""This is above every row number."""

_CACHE_ENTRY_OVERHEAD_BYTES: Final = 150
"""Python needs this much memory for a cached value, in addition to the value's bytes."""

_ROW_OVERHEAD_BYTES: Final = 50
"""A row takes this much on disk in addition to its KeyValue."""


class SqliteRevisions:
    """Implements the Rows protocol on SQLite, with a write buffer and a value cache."""

    def __init__(
        self,
        database: Database,
        cache_bytes: int,
        worker: Worker,
        history: SqliteKeyHistory | None = None,
    ) -> None:
        """Opens the tables. `worker` is the storage thread, which shares the database.

        `history` receives the changes that compactions drop, and is written together with the rows.
        """
        self._database = database
        self._history = history or SqliteKeyHistory(database, worker)
        self._worker = worker
        self._cache_bytes = cache_bytes
        self._reset()

    def _reset(self) -> None:
        """Empties all buffers and caches, and reads the totals from the table."""
        self._rows: dict[int, Row] = {}
        """These are the pending rows, in order. Their numbers are above all written ones."""
        self._pending_bytes = 0
        self._slice: list[Row] = []
        """These are the pending rows that the open transaction writes."""
        self._dropped: dict[int, Row] = {}
        """This maps each row awaiting deletion to the row that superseded it, without its value."""
        self._deleting: dict[int, int] = {}
        """This maps each row that the open transaction deletes to the size of its KeyValue."""
        self._history_flush_requested = False
        self._pending_metadata: dict[str, MetadataValue] = {}
        self._young: dict[int, bytes] = {}
        self._young_bytes = 0
        self._old: dict[int, bytes] = {}
        self.size = 0
        self._last = 0
        """This is the highest number of any row, pending or written."""
        self._measure()

    def _measure(self) -> None:
        self.size, self._last = row_batches.measure(self._database)
        self._last_batch: dict[int, Row] = {}
        """This caches the batch that `row` read last, since its neighbors are often read next."""

    # Rows.

    @property
    def pending_drops(self) -> int:
        return len(self._dropped)

    def add(self, rows: Sequence[Row]) -> None:
        pending = self._rows
        size = 0
        for row in rows:
            self._last = row.number
            pending[row.number] = row
            size += len(row.kv)
        self._pending_bytes += size
        self.size += size

    def kv(self, number: int) -> bytes:
        """Returns a row's KeyValue. Raises StorageError if the row is damaged or unreadable."""
        row = self._rows.get(number)
        if row is not None:
            return row.kv
        kv = self._young.get(number)
        if kv is not None:
            return kv
        kv = self._old.get(number)
        if kv is not None and self._worker.is_busy_in_other_thread:
            # The storage thread may be changing the cache, so the value is not promoted.
            return kv
        if kv is None:
            kv = self.row(number).kv
        self._old.pop(number, None)
        self._add_to_cache([(number, kv)])
        return kv

    def row(self, number: int) -> Row:
        pending = self._rows.get(number)
        if pending is not None:
            return pending
        self._require_database()
        if number not in self._last_batch:
            batch = row_batches.read(self._database, number, 1)
            self._last_batch = {row.number: row for row in batch}
        return self._last_batch[number]

    def _require_database(self) -> None:
        """Raises Busy if another thread is using the database."""
        if self._worker.is_busy_in_other_thread:
            raise Busy

    def first_of(self, revision: int) -> int:
        self._require_database()
        last_written = 0
        first_pending = next(iter(self._rows.values()), None)
        # The table is searched only if the revision can start before the first pending row.
        if first_pending is None or (first_pending.revision, first_pending.position) > (
            revision,
            0,
        ):
            last_written = self._database.query("SELECT max(number) FROM change")[0][0] or 0
            low = 1
            high = last_written + 1
            while low < high:
                middle = (low + high) // 2
                row = self._select(middle, _NO_END, 1)[0]
                if row.revision < revision:
                    low = row.number + 1
                else:
                    high = middle
            if low <= last_written:
                return low
        matching = (row.number for row in self._rows.values() if row.revision >= revision)
        return next(matching, max(self._rows, default=last_written) + 1)

    def read(self, number: int) -> Iterator[Row]:
        last = self._last
        # The page size starts small and doubles, because many callers read only a few rows.
        batch_count = 1
        while rows := self._page(number, last, batch_count):
            # Filter before the caller can pause: once a row is deleted, it leaves `_dropped`.
            yield from [row for row in rows if row.number not in self._dropped]
            number = rows[-1].number + 1
            batch_count = min(_PAGE_BATCHES, batch_count * 2)

    def _page(self, number: int, last: int, batch_count: int) -> list[Row]:
        """Returns the next rows from `number` up to `last`, from the table or from the buffer.

        The source is chosen for each page, because pending rows may be written between two pages.
        """
        # Pending rows need this too, because the storage thread removes them as it writes them.
        self._require_database()
        first_pending = next(iter(self._rows), _NO_END)
        if number < first_pending:
            rows = self._select(number, min(first_pending, last + 1), batch_count)
            if rows:
                return rows
        candidates = map(self._rows.get, range(max(number, first_pending), last + 1))
        pending = (row for row in candidates if row is not None)
        return list(islice(pending, _PENDING_ROWS_PER_BATCH * batch_count))

    def drop(self, freed: Mapping[int, Row]) -> None:
        self._require_database()
        for number, successor in freed.items():
            self._dropped[number] = structs.replace(successor, kv=b"")
            self._young.pop(number, None)
            self._old.pop(number, None)

    def _select(self, first: int, end: int, batch_count: int) -> list[Row]:
        """Returns the written rows with first <= number < end, from at most that many batches."""
        if batch_count > 1:
            batch_count = row_batches.count_within(self._database, first, batch_count, _PAGE_BYTES)
        return [
            row
            for row in row_batches.read(self._database, first, batch_count)
            if first <= row.number < end
        ]

    def _add_to_cache(self, kvs: Sequence[tuple[int, bytes]]) -> int:
        """Adds (number, KeyValue) pairs to the young generation, and returns the values' size.

        None of the numbers may be in the young generation already.
        """
        size = sum(map(len, map(itemgetter(1), kvs)))
        memory = size + len(kvs) * _CACHE_ENTRY_OVERHEAD_BYTES
        if self._young_bytes + memory > self._cache_bytes // 2:
            half = len(kvs) // 2
            if half:
                # Bisect, so that the generation is filled before it is replaced.
                return self._add_to_cache(kvs[:half]) + self._add_to_cache(kvs[half:])
            self._old = self._young
            self._young = {}
            self._young_bytes = 0
        self._young_bytes += memory
        self._young.update(kvs)
        return size

    # Metadata.

    def set_metadata(self, name: str, value: MetadataValue) -> None:
        self._pending_metadata[name] = value

    def metadata(self) -> dict[str, bytes]:
        """Returns the metadata on disk, with the pending updates applied."""
        metadata: dict[str, bytes] = {}
        for name, value, crc in self._database.query("SELECT * FROM fact"):
            if crc != _metadata_checksum(name, value):
                raise damaged(self._database.path, f"the metadata {name!r} fails its checksum")
            metadata[name] = value
        for name, pending in self._pending_metadata.items():
            metadata.pop(name, None)
            value = _resolve(pending)
            if value is not None:
                metadata[name] = value
        return metadata

    def truncate(self, number: int) -> None:
        rows = row_batches.read(self._database, number, 1)
        if rows:
            with self._database.transaction() as connection:
                connection.execute("DELETE FROM change WHERE number >= ?", (number,))
                # The batch that contains `number` may also contain earlier rows, which stay.
                row_batches.insert(connection, [row for row in rows if row.number < number])
            self._measure()

    def clear(self) -> None:
        with self._database.transaction() as connection:
            connection.execute("DELETE FROM change")
            connection.execute("DELETE FROM fact")
        self._reset()

    # Writing.

    def flush_excess(self) -> None:
        # On a full disk the rest stays in memory, because a half-restored store could not be read.
        with suppress(StorageFull):
            while self.due:
                self.write_slice()
                if self._database.checkpoint_due:
                    self._database.checkpoint()

    def write_slice(self) -> None:
        """Writes a slice of the pending data in its own transaction, without a log append."""
        with self._database.transaction(self.slice_bytes) as connection:
            if self._history.should_unpack:
                self._history.unpack(connection)
            self.write(connection)
        self.written()

    @property
    def due(self) -> bool:
        """Returns whether enough is pending to be written with the next log append."""
        pending_count = len(self._rows) + len(self._pending_metadata)
        if pending_count >= FLUSH_THRESHOLD_ROWS or self._pending_bytes >= FLUSH_THRESHOLD_BYTES:
            return True
        return self._history.due

    @property
    def needs_own_write(self) -> bool:
        """Returns whether `write_slice` should run instead of waiting for a log append."""
        exceeds_slice = len(self._rows) > SLICE_ROWS or self._pending_bytes > SLICE_BYTES
        # A request for a flush lapses once the history has nothing pending.
        self._history_flush_requested = self._history_flush_requested and self._history.has_pending
        return (
            exceeds_slice
            or self._history_flush_requested
            or self._history.needs_own_write
            or self._history.should_unpack
        )

    def request_history_flush(self) -> bool:
        """Requests that the key history is written soon. Returns whether all of it is on disk."""
        self._history_flush_requested = self._history.has_pending
        return not (self._history_flush_requested or self._dropped)

    @property
    def slice_bytes(self) -> int:
        """Returns an estimate of the bytes that the next `write` takes on disk."""
        rows = min(len(self._rows), SLICE_ROWS)
        return min(self._pending_bytes, SLICE_BYTES) + rows * _ROW_OVERHEAD_BYTES

    def write(self, connection: sqlite3.Connection) -> None:
        """Writes the pending data, or a slice of it, in the caller's transaction.

        Everything stays pending until `written`, so a write that was rolled back can be retried.
        """
        self._deleting = {}
        fits_one_slice = len(self._rows) <= SLICE_ROWS and self._pending_bytes <= SLICE_BYTES
        self._slice = list(self._rows.values() if fits_one_slice else self._next_slice())
        row_batches.insert(connection, self._slice)
        self._history.write(connection)
        if len(self._slice) < len(self._rows):
            # Deletions and metadata assume that all rows are on disk. They go with the last slice.
            return
        if self._dropped:
            self._history.insert(connection, self._delete(connection))
        for name, pending in self._pending_metadata.items():
            value = _resolve(pending)
            if value is None:
                connection.execute("DELETE FROM fact WHERE name = ?", (name,))
            else:
                row = (name, value, _metadata_checksum(name, value))
                connection.execute("INSERT OR REPLACE INTO fact VALUES (?, ?, ?)", row)

    def _delete(self, connection: sqlite3.Connection) -> list[Change]:
        """Deletes a slice of the dropped rows, and returns their records for the key history.

        Each affected batch is deleted as a whole, and its surviving rows are inserted again.
        """
        changes: list[Change] = []
        batches: list[list[Row]] = []
        survivors: dict[int, Row] = {}
        size = 0
        deadline = monotonic() + DELETE_SLICE_SECONDS
        for number, successor in islice(self._dropped.items(), SLICE_ROWS):
            if number not in survivors:
                batch = row_batches.read(self._database, number, 1)
                batches.append(batch)
                connection.execute("DELETE FROM change WHERE number = ?", (batch[-1].number,))
                survivors.update({row.number: row for row in batch})
            old = survivors.pop(number)
            self._deleting[number] = len(old.kv)
            if self._history.is_enabled and not old.deleted:
                changes += changes_for_dropped_row(successor, old)
            size += len(old.kv)
            if size >= DELETE_SLICE_BYTES or monotonic() >= deadline:
                break
        runs = [[row for row in batch if row.number in survivors] for batch in batches]
        row_batches.insert(connection, *runs)
        self._database.count_written(len(batches) * PAGE_SIZE)
        return changes

    def _next_slice(self) -> Iterator[Row]:
        """Yields the leading pending rows that fit into one slice, and at least one."""
        max_rows = max(SLICE_ROWS, len(self._rows) // _BACKLOG_ROWS_DIVISOR)
        max_bytes = max(SLICE_BYTES, self._pending_bytes // _BACKLOG_BYTES_DIVISOR)
        size = 0
        for row in islice(self._rows.values(), max_rows):
            if size and size + len(row.kv) > max_bytes:
                return
            size += len(row.kv)
            yield row

    def written(self) -> None:
        """Updates the buffers after the transaction of `write` has been committed."""
        self._pending_bytes -= self._add_to_cache([(row.number, row.kv) for row in self._slice])
        for row in self._slice:
            del self._rows[row.number]
        self._slice = []
        for number, size in self._deleting.items():
            del self._dropped[number]
            self.size -= size
        self._deleting = {}
        # The metadata was written only if this was the last slice.
        if not self._rows:
            self._pending_metadata = {}


def _resolve(value: MetadataValue) -> bytes | None:
    return value() if callable(value) else value


def _metadata_checksum(name: str, value: bytes) -> int:
    return crc32(value, crc32(name.encode()))
