"""The Rows protocol of _statemachine/mvcc/keys/rows.py: the v3 store's rows and metadata.

A row is one change of one key. Rows and metadata are buffered in memory and written, a few hundred
at a time, in the transaction of a log append, so they cost no fsync of their own. Whatever a crash
loses is still in the log and is applied again. The metadata, in the table `fact`, records the index
to replay from, and which rows that index covers.

One write can create very many rows. They are written in slices, in the order of their numbers, and
the metadata goes with the last slice. After a crash, rows beyond what the metadata covers are
truncated, even in the middle of a write, because the replay creates them again.

Dropped rows are also deleted in slices, in the order in which they were dropped, and only together
with the metadata. Every committed transaction therefore leaves a state onto which the log can be
replayed: a key's deletion row is never removed before its older rows.

A running member applies entries before its own log has them. From the first call of `release` on,
changes are therefore *held*: readers see them, but no transaction writes them before the next call.

Any thread may read at any time, also while the storage thread writes. A row leaves the buffer only
after its transaction is committed, so a reader that looks in the buffer first always finds it. The
event loop may also call `add` and `set_metadata` during a write, if their changes are held. All
other methods need exclusive use of the storage.
"""

import math
import sqlite3
from bisect import bisect_left
from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import chain, islice
from operator import attrgetter
from typing import Final
from zlib import crc32

from msgspec.structs import astuple

from vard_http._statemachine.mvcc.keys.rows import (
    MetadataValue,
    Row,
    Segment,
    StoredRow,
    StoredRows,
)
from vard_http._statemachine.mvcc.keys.stamps import count_fitting
from vard_http._storage.bulk import BulkDatabase
from vard_http._storage.database import Database
from vard_http._storage.errors import StorageFull, damaged
from vard_http._storage.generations import ROW_NUMBERS, Generations
from vard_http._storage.history.store import SqliteKeyHistory
from vard_http._storage.row_table import RowTable
from vard_http._storage.sql import delete_rows, insert_rows
from vard_http._storage.stored_index import segments_of
from vard_http._storage.value_cache import ValueCache
from vard_http._storage.values import LargeValues, NewValue
from vard_http._util import clocks, threads

# Pending rows are written with the next log append once they reach this count or size.
FLUSH_THRESHOLD_ROWS: Final = 512
FLUSH_THRESHOLD_BYTES: Final = 1 << 20

# One slice writes this many rows and bytes, which takes about 20 ms. A larger row is written alone.
SLICE_ROWS: Final = 4096
SLICE_BYTES: Final = 8 << 20

# With a large backlog, a slice grows to these fractions of it. Otherwise rows could arrive faster
# than they are written.
_BACKLOG_ROWS_DIVISOR: Final = 32
_BACKLOG_BYTES_DIVISOR: Final = 4

DELETE_SLICE_SECONDS: Final = 0.004
"""A slice stops deleting after this time, because writes and heartbeats wait for it."""

_FULL_SLICE_PAUSE_SECONDS: Final = 0.016
"""After a shorter pause since the last slice, the next one is shorter in proportion.

A busy member or a slow disk makes long pauses, and needs full slices to keep up.
"""

# A slice of deletions looks at the clock after this many rows or bytes, and has at most this many
# such steps.
DELETE_STEP_ROWS: Final = 128
_DELETE_STEP_BYTES: Final = 4 << 20
DELETE_SLICE_STEPS: Final = 32

# A scan reads at most this many batches per query, and this many bytes of values for each batch.
_PAGE_BATCHES: Final = 32
_PAGE_BYTES_PER_BATCH: Final = 16 << 10

_PENDING_ROWS_PER_BATCH: Final = 4
"""In the page size of a scan, this many pending rows count as one batch."""

_NO_END: Final = ROW_NUMBERS
"""This is above every row number."""

_number_of: Final = attrgetter("number")


class SqliteRevisions:
    """Implements the Rows protocol on SQLite, with a write buffer and a value cache."""

    def __init__(
        self,
        database: Database,
        cache_bytes: int,
        values: LargeValues | None = None,
        history: SqliteKeyHistory | None = None,
    ) -> None:
        """Opens the current generation. The arguments are those of `attach`."""
        self.attach(
            database, values or LargeValues(database), history or SqliteKeyHistory(database)
        )
        self._written_end = 0
        """The rows on disk end about here. It is only used to schedule the stored index."""
        self._cache_bytes = cache_bytes
        self._slice_factor = 1
        """Multiplies SLICE_BYTES on a slow disk. It must not fall between a flush and a `write`."""
        self._deleted_at = -math.inf
        self._truncating_from = _NO_END
        """While a full disk delays `truncate`, the rows on disk from this number on don't count."""
        self._holds_changes = False
        self._pending_lock = threads.Lock()
        """Keeps `add` from extending a list that `written` is replacing."""
        self._reset()

    def attach(self, database: Database, values: LargeValues, history: SqliteKeyHistory) -> None:
        """Continues in `database`, which must have all that these rows have written.

        The log shares `values`, and `history` is written with the rows.
        """
        self._database = database
        self._values = values
        self._history = history
        self.generations = Generations(database)
        self.generation = self.generations.current
        self._table = RowTable(database, values, self.generation)
        self._caches_writes = not isinstance(database, BulkDatabase)
        """No client reads from a database that is still being filled."""

    def create_successor(self, draft: Database) -> SqliteRevisions:
        """Returns the empty rows of `draft`, with the same limit on their cache."""
        return SqliteRevisions(draft, self._cache_bytes)

    def limit_cache(self, max_bytes: int) -> None:
        """Empties the cache, and lowers its size to `max_bytes` if it is larger."""
        self._cache_bytes = min(self._cache_bytes, max_bytes)
        self._cache = ValueCache(self._cache_bytes)

    def discard(self) -> None:
        self._database.is_discarded = True
        self._reset()

    def _reset(self) -> None:
        """Empties all buffers and the cache."""
        self._pending: list[Row] = []
        """These rows are not written yet. Their numbers are above all written ones.

        The list grows in place, but is replaced to remove rows, so a reader can hold on to it.
        """
        self._copied_rows: list[StoredRow] = []
        """The next `write` takes all of these, which have come from `add_stored`."""
        self._copied_values: list[NewValue] = []
        self._copied_bytes = 0
        self._released_rows = 0
        """This many of the pending rows may be written."""
        self._released_bytes = 0
        self._slice: list[Row] = []
        """The pending rows that the open transaction writes."""
        self._dropped: dict[int, int] = {}
        """Maps each row that awaits deletion to its size, in the order of the deletions."""
        self._released_drops = 0
        self.dropped_bytes = 0
        self._history_flush_requested = False
        self._pending_metadata: dict[str, MetadataValue] = {}
        self._held_metadata: dict[str, MetadataValue] = {}
        self._cache = ValueCache(self._cache_bytes)

    # Reading rows. Each method raises StorageError if a row is damaged or unreadable.

    def cached(self, number: int) -> bytes | None:
        pending = self._pending
        if pending and (index := number - pending[0].number) >= 0:
            # Only the rows of a copied store have gaps in their numbers.
            if index >= len(pending) or pending[index].number != number:
                index = bisect_left(pending, number, key=_number_of)
            if index < len(pending) and pending[index].number == number:
                return pending[index].kv
        return self._cache.get(number)

    def kv(self, number: int) -> bytes:
        kv = self.cached(number)
        if kv is None:
            (kv,) = self.kvs((number,))
            self.cache(number, kv)
        return kv

    def kvs(self, numbers: Sequence[int]) -> list[bytes]:
        pending = self._pending
        cache = self._cache
        if pending and numbers and max(numbers) >= pending[0].number:
            cached = [*map(self.cached, numbers)]
        else:
            cached = cache.peek_all(numbers)
        missing = [number for number, kv in zip(numbers, cached, strict=True) if kv is None]
        stored = self._table.kvs(missing, cache) if missing else {}
        return [kv or stored[number] for number, kv in zip(numbers, cached, strict=True)]

    def cache(self, number: int, kv: bytes) -> None:
        self._cache.add(((number, kv),))

    def row(self, number: int) -> Row:
        pending = self._pending
        if pending and number >= pending[0].number:
            return pending[bisect_left(pending, number, key=_number_of)]
        return self._table.whole_rows(self._table.get((number,)))[0]

    def read(self, number: int) -> Iterator[Row]:
        end = self._end()
        # The page size starts small and doubles, because many callers read only a few rows.
        batch_count = 1
        while page := self._page(number, end, batch_count):
            sizes = [row.size for row in page]
            page = page[: count_fitting(sizes, batch_count * _PAGE_BYTES_PER_BATCH)]
            yield from self._table.whole_rows(page)
            number = page[-1].number + 1
            batch_count = min(_PAGE_BATCHES, batch_count * 2)

    def read_stored(self, max_bytes: int) -> Iterator[StoredRows]:
        end = self._end()
        number = 0
        while page := self._page(number, end, _PAGE_BATCHES, caches=False):
            del page[count_fitting([row.size + len(row.by) for row in page], max_bytes) :]
            number = page[-1].number + 1
            yield StoredRows(page, self._table.values_of(page))

    def summaries(self, number: int) -> Iterator[StoredRow]:
        end = self._end()
        batch_count = 1
        while page := self._page(number, end, batch_count):
            yield from page
            number = page[-1].number + 1
            batch_count = min(_PAGE_BATCHES, batch_count * 2)

    def segments(self) -> Iterator[Segment]:
        self._written_end = min(self._truncating_from, self._table.end())
        stored = self._table.index.read(self._truncating_from)
        for segment in chain(stored, segments_of(self._pending)):
            yield segment.without(self._dropped)

    def verify(self) -> Iterator[bool]:
        """Reads the rows that the stored index has saved the start from reading, in slices."""
        return (True for _ in self._table.checked_pages(0, self._table.index.end))

    def _end(self) -> int:
        """Returns a number above all existing rows, and not above those that are added later."""
        pending = self._pending
        return pending[-1].number + 1 if pending else min(self._truncating_from, self._table.end())

    def _page(
        self, number: int, end: int, batch_count: int, *, caches: bool = True
    ) -> list[StoredRow]:
        """Returns the next rows from `number` to before `end` that are not dropped."""
        while True:
            # Both are taken before the query. The storage thread may commit in between, after which
            # it removes the rows that it has written or deleted from the originals.
            pending = self._pending
            dropped = self._dropped.copy()
            first_pending = pending[0].number if pending else _NO_END
            disk_end = min(first_pending, self._truncating_from)
            rows = self._table.page(number, batch_count, caches=caches) if number < disk_end else []
            del rows[bisect_left(rows, disk_end, key=_number_of) :]
            if not rows:
                start = bisect_left(pending, number, key=_number_of)
                stop = start + _PENDING_ROWS_PER_BATCH * batch_count
                rows = [StoredRow(*astuple(row)) for row in pending[start:stop]]
            del rows[bisect_left(rows, end, key=_number_of) :]
            visible = [row for row in rows if row.number not in dropped] if dropped else rows
            if visible or not rows:
                return visible
            number = rows[-1].number + 1

    # Changing rows and metadata.

    def add(self, rows: Sequence[Row]) -> None:
        with self._pending_lock:
            self._pending += rows
        if not self._holds_changes:
            self._release_rows()

    def add_stored(self, stored: StoredRows) -> None:
        self._copied_values += self._table.adopt(stored)
        self._copied_rows += stored.rows
        self._copied_bytes += sum([row.size for row in stored.rows])

    def release(self) -> None:
        """Lets the changes so far be written, and holds all later ones until the next call.

        The log must have their entries by the next transaction, or get them in it.
        """
        if not self._holds_changes:
            self._holds_changes = True
            # Metadata from before the first call can be a function too, so it is resolved below.
            self._held_metadata = self._pending_metadata
            self._pending_metadata = {}
        self._release_rows()
        if self._held_metadata:
            # A function would otherwise be called in the storage thread, on a later state.
            for name, value in self._held_metadata.items():
                self._pending_metadata[name] = _resolve(value)
            self._held_metadata = {}
        self._history.buffer.release()

    def _release_rows(self) -> None:
        for row in self._pending[self._released_rows :]:
            self._released_bytes += len(row.kv)
        self._released_rows = len(self._pending)
        self._released_drops = len(self._dropped)

    @property
    def unwritten_rows(self) -> int:
        return len(self._pending)

    @property
    def pending_drops(self) -> int:
        return len(self._dropped)

    def drop(self, sizes: dict[int, int]) -> None:
        self._dropped.update(sizes)
        self.dropped_bytes += sum(sizes.values())
        if not self._holds_changes:
            self._release_rows()

    def set_metadata(self, name: str, value: MetadataValue) -> None:
        if self._holds_changes:
            self._held_metadata[name] = value
        else:
            self._pending_metadata[name] = value

    def metadata(self) -> dict[str, bytes]:
        """Returns the metadata on disk, with the pending updates applied."""
        metadata: dict[str, bytes] = {}
        prefix = self.generation.prefix
        names_end = self.generation.names_end
        for name, value, crc in self._database.query("SELECT * FROM fact"):
            if crc != metadata_checksum(name, value):
                raise damaged(self._database.path, f"the metadata {name!r} fails its checksum")
            if prefix <= name < names_end:
                metadata[name.removeprefix(prefix)] = value
        for name, pending in (self._pending_metadata | self._held_metadata).items():
            metadata.pop(name, None)
            value = _resolve(pending)
            if value is not None:
                metadata[name] = value
        return metadata

    def truncate(self, number: int) -> None:
        kept = bisect_left(self._pending, number, key=_number_of)
        released = self._released_rows
        self._released_bytes -= _bytes_of(self._pending[kept:released])
        self._released_rows = min(kept, released)
        self._pending = self._pending[:kept]
        self._truncating_from = min(number, self._truncating_from)
        # A store has to load even on a full disk. Its new rows then stay in memory.
        with suppress(StorageFull):
            self._finish_truncating()

    def _is_truncating(self) -> bool:
        return self._truncating_from != _NO_END

    def _finish_truncating(self) -> None:
        if self._is_truncating():
            for _ in self._table.truncate(self._truncating_from):
                self._cache = ValueCache(self._cache_bytes)
                self._checkpoint_if_due()
            self._truncating_from = _NO_END

    def clear(self) -> None:
        # Without metadata no row counts, so a crash during the truncation leaves an empty store.
        with self._database.transaction() as connection:
            names = (self.generation.prefix, self.generation.names_end)
            connection.execute("DELETE FROM fact WHERE name >= ? AND name < ?", names)
        self._reset()
        self.truncate(0)

    # Writing.

    def flush_excess(self) -> None:
        # On a full disk the rest stays in memory, because a half-restored store could not be read.
        with suppress(StorageFull):
            self.flush_due()

    def flush_bulk(self) -> None:
        """Works like `flush_due` in larger transactions, for rows that nobody reads yet."""
        count = self._released_rows + len(self._copied_rows) + len(self._pending_metadata)
        size = self._released_bytes + self._copied_bytes
        if 2 * max(count / SLICE_ROWS, size / SLICE_BYTES) >= self._slice_factor:
            self.flush_due()

    def flush_due(self) -> None:
        """Writes until a single `write` can take all that is still pending."""
        while self._copied_rows or self.due or self._exceeds_slice() or self._is_truncating():
            self.write_slice()
            self._checkpoint_if_due()

    def _checkpoint_if_due(self) -> None:
        if self._database.checkpoint_due:
            self._database.checkpoint()

    def write_slice(self) -> None:
        """Writes a slice of the pending data in its own transaction, without a log append."""
        self._finish_truncating()
        with self._database.transaction() as connection:
            if self._history.tables.should_unpack:
                self._history.tables.unpack(connection)
            self.write(connection)
        self.written()

    @property
    def due(self) -> bool:
        """Returns whether enough is pending to be written with the next log append."""
        if self._is_truncating():
            return False
        pending_count = self._released_rows + len(self._pending_metadata)
        if pending_count >= FLUSH_THRESHOLD_ROWS or self._released_bytes >= FLUSH_THRESHOLD_BYTES:
            return True
        return self._history.buffer.due

    @property
    def is_history_due(self) -> bool:
        """Returns whether the key history may have more than one `write` can take."""
        return self._history.buffer.due

    @property
    def needs_own_write(self) -> bool:
        """Returns whether `write_slice` should run instead of waiting for a log append."""
        if self._history_flush_requested:
            # The request lapses once the history has nothing pending.
            self._history_flush_requested = self._history.buffer.has_pending
        return (
            self._truncating_from != _NO_END  # Every cycle asks, and a property costs a call.
            or self._exceeds_slice()
            or (self._history_flush_requested and self._history.buffer.has_released)
            or self._history.needs_own_write
            or self._history.tables.should_unpack
        )

    def _exceeds_slice(self) -> bool:
        max_bytes = SLICE_BYTES * self._slice_factor
        return self._released_rows > SLICE_ROWS or self._released_bytes > max_bytes

    def request_history_flush(self) -> bool:
        """Requests that the key history is written soon. Returns whether all of it is on disk."""
        self._history_flush_requested = self._history.buffer.has_pending
        return not self._history_flush_requested

    def write(self, connection: sqlite3.Connection) -> bool:
        """Writes the released data, or a slice of it, in the caller's transaction.

        Returns whether that was all of it. Everything stays pending until `written`, so a write
        that was rolled back can be retried.
        """
        released = self._released_rows
        self._slice = (
            list(self._next_slice()) if self._exceeds_slice() else self._pending[:released]
        )
        if self._copied_rows:
            self._table.insert_adopted(connection, self._copied_rows, self._copied_values)
        self._table.insert(connection, self._slice)
        self._history.write(connection)
        if len(self._slice) < released:
            # The metadata assumes that all rows are on disk, so it goes with the last slice.
            return False
        deleted = []
        replaced = []
        prefix = self.generation.prefix
        for own_name, pending in self._pending_metadata.items():
            name = prefix + own_name
            deleted.append(name)
            value = _resolve(pending)
            if value is not None:
                replaced.append((name, value, metadata_checksum(name, value)))
        delete_rows(connection, "fact", "name", deleted)
        insert_rows(connection, "fact", replaced)
        return True

    def _next_slice(self) -> Iterator[Row]:
        """Yields the leading released rows that fit into one slice, and at least one."""
        released = self._released_rows
        # A large deletion adds more than SLICE_ROWS between two slices.
        max_rows = max(
            SLICE_ROWS, min(released // 2, 2 * SLICE_ROWS), released // _BACKLOG_ROWS_DIVISOR
        )
        max_bytes = max(
            SLICE_BYTES * self._slice_factor, self._released_bytes // _BACKLOG_BYTES_DIVISOR
        )
        size = 0
        for row in islice(self._pending, min(max_rows, released)):
            if size and size + len(row.kv) > max_bytes:
                return
            size += len(row.kv)
            yield row

    def written(self) -> None:
        """Updates the buffers after the transaction of `write` has been committed."""
        written = self._slice
        self._slice = []
        self._slice_factor = int(self._database.slow_disk_factor)
        if self._caches_writes:
            self._cache.add([(row.number, row.kv) for row in written])
            self._table.committed()
        if self._copied_rows:
            self._written_end = self._copied_rows[-1].number + 1
            self._copied_rows = []
            self._copied_values = []
            self._copied_bytes = 0
        if written:
            self._written_end = written[-1].number + 1
        with self._pending_lock:
            self._pending = self._pending[len(written) :]
        self._released_rows -= len(written)
        self._released_bytes -= _bytes_of(written)
        # The metadata was written only if this was the last slice.
        if not self._released_rows:
            self._pending_metadata = {}

    # Background work.

    @property
    def has_cleanup(self) -> bool:
        """Returns whether `clean_up` has anything to do."""
        return bool(self._dropped or self.generations.garbage) or self._table.has_old_rows

    def clean_up(self, *, is_urgent: bool = False) -> None:
        """Deletes a slice of garbage generations or dropped rows, or migrates one of old rows.

        An urgent slice is one large step, which delays writes more, but costs far less per row.
        """
        if self.generations.garbage:
            self.delete_garbage()
            return
        self._finish_truncating()
        if self._table.has_old_rows:
            self._table.migrate()
            return
        with self._database.transaction() as connection:
            # Like the metadata, deletions have to wait until all rows are on disk.
            deleted = self._delete(connection, is_urgent) if self.write(connection) else []
        self.written()
        self._released_drops -= len(deleted)
        for number in deleted:
            self.dropped_bytes -= self._dropped.pop(number)

    def delete_garbage(self) -> None:
        """Deletes a slice of the generations that an earlier version has left, if there are any."""
        if not self.generations.garbage:
            return
        database = self._database
        generation = self.generations.garbage[0]
        sql = "SELECT name FROM fact WHERE name >= ? AND name < ? LIMIT ?"
        if names := database.query(sql, (generation.prefix, generation.names_end, SLICE_ROWS)):
            with database.transaction() as connection:
                delete_rows(connection, "fact", "name", [name for (name,) in names])
        elif not RowTable(database, self._values, generation).delete_slice():
            self.generations.remove(generation)

    @property
    def index_due(self) -> bool:
        if self._is_truncating() or self._table.has_old_rows:
            return False
        return self._table.index.is_due(self._written_end)

    def build_index_slice(self) -> None:
        if self.index_due:
            self._table.index.build_slice(self._written_end)

    def erase_deleted_keys(self, number: int) -> int | None:
        return self._table.index.erase_deleted(number)

    def _delete(self, connection: sqlite3.Connection, is_urgent: bool) -> list[int]:
        """Deletes a slice of the dropped rows, and returns their numbers."""
        limit = min(self._released_drops, DELETE_STEP_ROWS * DELETE_SLICE_STEPS)
        numbers = list(islice(self._dropped, limit))
        started_at = clocks.monotonic()
        fraction = min(1.0, (started_at - self._deleted_at) / _FULL_SLICE_PAUSE_SECONDS)
        step_rows = len(numbers) if is_urgent else DELETE_STEP_ROWS
        count = 0
        while step := numbers[count : count + step_rows]:
            sizes = [self._dropped[number] for number in step]
            step = step[: count_fitting(sizes, _DELETE_STEP_BYTES)]
            self._table.delete(connection, step)
            count += len(step)
            self._deleted_at = clocks.monotonic()
            if self._deleted_at - started_at >= fraction * DELETE_SLICE_SECONDS:
                break
        return numbers[:count]


def _bytes_of(rows: Sequence[Row]) -> int:
    return sum([len(row.kv) for row in rows])


def _resolve(value: MetadataValue) -> bytes | None:
    return value() if callable(value) else value


def metadata_checksum(name: str, value: bytes) -> int:
    return crc32(value, crc32(name.encode()))
