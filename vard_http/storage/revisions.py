"""What the v3 API's store keeps, in the tables `change` and `fact` (see v3/mvcc/revisions.py).

Rows and facts wait in memory until they are written with an append of the log, some hundred at a
time: that costs no sync of its own. What is not written when a process dies is still in the log,
and is applied again; a fact says from where, and which rows that covers.

One write can make very many rows. They are written in slices, in the order of their numbers; facts
and deletions go with the last slice. So the rows that are beyond the facts after a crash, be it in
the middle of a write, are to be cut off: they will be made again.

Rows that a compaction has dropped are deleted in slices, too, in the order in which they were
dropped, and only together with the facts. So every committed transaction leaves a state that the
log can be replayed onto: no deletion of a key goes before the older rows of that key.

Values are often read soon after they were written, and the same ones again and again. So those that
were written or read last stay in memory, `cache_bytes` of them at most, in two generations: when
the young one has filled half of that, it takes the place of the old one.

While the storage's thread is at work, another one gets what is in memory, and `Busy` for all else:
it changes nothing here, and does not wait for a disk that may hang.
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

FLUSH_THRESHOLD_ROWS: Final = 512
FLUSH_THRESHOLD_BYTES: Final = 1 << 20
"""When so many rows wait, or bytes of them, they are written."""

SLICE_ROWS: Final = 4096
SLICE_BYTES: Final = 4 << 20
"""At most so many are written at once, or one row: some 20 ms."""

DELETE_SLICE_SECONDS: Final = 0.02
DELETE_SLICE_BYTES: Final = 1 << 20
"""A slice deletes no more rows after so long, or so many bytes: writes and heartbeats wait."""

_PAGE_BATCHES: Final = 64
_PAGE_BYTES: Final = 256 << 10
"""So many packs (packs.py) are read at once; fewer if they have more bytes."""

_NO_END: Final = (1 << 63) - 1

_CACHE_ENTRY_OVERHEAD_BYTES: Final = 150
"""Bytes that Python takes for a cached value beside its own."""

_ROW_OVERHEAD_BYTES: Final = 50
"""What a row takes on disk beside its KeyValue."""


class SqliteRevisions:
    """See mvcc.rows.Rows."""

    def __init__(
        self,
        database: Database,
        cache_bytes: int,
        worker: Worker,
        history: SqliteKeyHistory | None = None,
    ) -> None:
        """`worker` is whose thread uses the database beside this one.

        `history` gets what compactions drop, and is written with the rows.
        """
        self._database = database
        self._history = history or SqliteKeyHistory(database, worker)
        self._worker = worker
        self._rows: dict[int, Row] = {}
        """Those that wait, in the order of their numbers, which are higher than all written."""
        self._pending_bytes = 0
        self._slice: list[Row] = []
        """Those that are being written."""
        self._dropped: dict[int, Row] = {}
        """Those that are to be deleted with the next writes, each with the row that followed on it,
        without what that holds; nobody reads them any more."""
        self._deleting: dict[int, int] = {}
        """Those that are being deleted, each with the bytes of its KeyValue."""
        self._history_flush_requested = False
        """Whether somebody waits for the history to be on disk."""
        self._pending_metadata: dict[str, MetadataValue] = {}
        self._young: dict[int, bytes] = {}
        self._young_bytes = 0
        self._old: dict[int, bytes] = {}
        self._cache_bytes = cache_bytes
        self.size = 0
        self._last = 0
        """The highest number of all rows."""
        self._measure()

    def _measure(self) -> None:
        self.size, self._last = row_batches.measure(self._database)
        self._last_batch: dict[int, Row] = {}
        """The last one that was read for a single row: neighbours are often asked for next."""

    # Rows.

    @property
    def pending_drops(self) -> int:
        return len(self._dropped)

    def add(self, rows: Sequence[Row]) -> None:
        waiting, size = self._rows, 0
        for row in rows:
            self._last = row.number
            waiting[row.number] = row
            size += len(row.kv)
        self._pending_bytes += size
        self.size += size

    def kv(self, number: int) -> bytes:
        """Raises StorageError if the row is damaged or cannot be read."""
        if (row := self._rows.get(number)) is not None:
            return row.kv
        if (kv := self._young.get(number)) is not None:
            return kv
        kv = self._old.get(number)
        if kv is not None and self._worker.is_busy_in_other_thread:
            return kv
        if kv is None:
            kv = self.row(number).kv
        self._old.pop(number, None)
        self._add_to_cache([(number, kv)])
        return kv

    def row(self, number: int) -> Row:
        if (row := self._rows.get(number)) is not None:
            return row
        self._require_database()
        if number not in self._last_batch:
            self._last_batch = {
                row.number: row for row in row_batches.read(self._database, number, 1)
            }
        return self._last_batch[number]

    def _require_database(self) -> None:
        """Raises Busy unless the database is the caller's."""
        if self._worker.is_busy_in_other_thread:
            raise Busy

    def first_of(self, revision: int) -> int:
        self._require_database()
        last, first = 0, next(iter(self._rows.values()), None)
        if first is None or (first.revision, first.position) > (revision, 0):
            last = self._database.query("SELECT max(number) FROM change")[0][0] or 0
            low, high = 1, last + 1
            while low < high:
                middle = (low + high) // 2
                row = self._select(middle, _NO_END, 1)[0]
                if row.revision < revision:
                    low = row.number + 1
                else:
                    high = middle
            if low <= last:
                return low
        waiting = (row.number for row in self._rows.values() if row.revision >= revision)
        return next(waiting, max(self._rows, default=last) + 1)

    def read(self, number: int) -> Iterator[Row]:
        last, most = self._last, 1
        while rows := self._page(number, last, most):
            # Filtered before the caller can pause: once deleted, a row is not among the dropped.
            yield from [row for row in rows if row.number not in self._dropped]
            number = rows[-1].number + 1
            most = min(_PAGE_BATCHES, most * 2)

    def _page(self, number: int, last: int, most: int) -> list[Row]:
        """The next rows from `number` to `last`: those that wait may be written between pages."""
        # also for those that wait: the thread takes them away as it writes them
        self._require_database()
        first = next(iter(self._rows), _NO_END)
        if number < first and (rows := self._select(number, min(first, last + 1), most)):
            return rows
        # `most` counts packs; of the rows that wait, four count as one.
        waiting = map(self._rows.get, range(max(number, first), last + 1))
        return list(islice((row for row in waiting if row is not None), 4 * most))

    def drop(self, freed: Mapping[int, Row]) -> None:
        self._require_database()
        for number, later in freed.items():
            self._dropped[number] = structs.replace(later, kv=b"")
            self._young.pop(number, None)
            self._old.pop(number, None)

    def _select(self, first: int, end: int, most: int) -> list[Row]:
        """Those from number `first` to before `end`, out of `most` packs."""
        if most > 1:
            most = row_batches.count_within(self._database, first, most, _PAGE_BYTES)
        return [
            row
            for row in row_batches.read(self._database, first, most)
            if first <= row.number < end
        ]

    def _add_to_cache(self, kvs: Sequence[tuple[int, bytes]]) -> int:
        """Keep values by their numbers, which are not among the young ones; returns their bytes."""
        size = sum(map(len, map(itemgetter(1), kvs)))
        taken, half = size + len(kvs) * _CACHE_ENTRY_OVERHEAD_BYTES, len(kvs) // 2
        if self._young_bytes + taken > self._cache_bytes // 2:
            if half:
                return self._add_to_cache(kvs[:half]) + self._add_to_cache(kvs[half:])
            self._old, self._young, self._young_bytes = self._young, {}, 0
        self._young_bytes += taken
        self._young.update(kvs)
        return size

    # Facts.

    def set_metadata(self, name: str, value: MetadataValue) -> None:
        """Keep a value under a name; None: keep none."""
        self._pending_metadata[name] = value

    def metadata(self) -> dict[str, bytes]:
        """All that are kept, from the disk."""
        found: dict[str, bytes] = {}
        for name, value, crc in self._database.query("SELECT * FROM fact"):
            if crc != crc32(value, crc32(name.encode())):
                raise damaged(self._database.path, f"the fact {name!r} fails its checksum")
            found[name] = value
        for name, fact in self._pending_metadata.items():
            found.pop(name, None)
            if (value := _resolve(fact)) is not None:
                found[name] = value
        return found

    def truncate(self, number: int) -> None:
        if rows := row_batches.read(self._database, number, 1):
            with self._database.transaction() as connection:
                connection.execute("DELETE FROM change WHERE number >= ?", (number,))
                row_batches.insert(connection, [row for row in rows if row.number < number])
            self._measure()

    def clear(self) -> None:
        with self._database.transaction() as connection:
            connection.execute("DELETE FROM change")
            connection.execute("DELETE FROM fact")
        self.__init__(  # type: ignore[misc]  # nothing subclasses this
            self._database, self._cache_bytes, self._worker, self._history
        )

    # Writing.

    def flush_excess(self) -> None:
        # On a full disk the rest waits in memory: half a restored store could not be read.
        with suppress(StorageFull):
            while self.due:
                self.write_slice()
                if self._database.checkpoint_due:
                    self._database.checkpoint()

    def write_slice(self) -> None:
        """Write some of what waits by itself, without an append of the log."""
        with self._database.transaction(self.slice_bytes) as connection:
            if self._history.should_unpack:
                self._history.unpack(connection)
            self.write(connection)
        self.written()

    @property
    def due(self) -> bool:
        """Whether enough waits to be written."""
        waiting = len(self._rows) + len(self._pending_metadata)
        many = waiting >= FLUSH_THRESHOLD_ROWS or self._pending_bytes >= FLUSH_THRESHOLD_BYTES
        return many or self._history.due

    @property
    def needs_own_write(self) -> bool:
        """Whether more waits than is written at once."""
        many = len(self._rows) > SLICE_ROWS or self._pending_bytes > SLICE_BYTES
        self._history_flush_requested = self._history_flush_requested and self._history.has_pending
        return (
            many
            or self._history_flush_requested
            or self._history.needs_own_write
            or self._history.should_unpack
        )

    def request_history_flush(self) -> bool:
        """Have all changes of the past written soon; whether they are."""
        self._history_flush_requested = self._history.has_pending
        return not (self._history_flush_requested or self._dropped)

    @property
    def slice_bytes(self) -> int:
        """About what the next `write` takes on disk."""
        rows = min(len(self._rows), SLICE_ROWS)
        return min(self._pending_bytes, SLICE_BYTES) + rows * _ROW_OVERHEAD_BYTES

    def write(self, connection: sqlite3.Connection) -> None:
        """Write what waits, or a slice of it, in the caller's transaction.

        Nothing here changes before `written`, so a write that was rolled back can be repeated.
        """
        self._deleting = {}
        few = len(self._rows) <= SLICE_ROWS and self._pending_bytes <= SLICE_BYTES
        self._slice = list(self._rows.values() if few else self._next_slice())
        row_batches.insert(connection, self._slice)
        self._history.write(connection)
        if len(self._slice) < len(self._rows):
            return
        if self._dropped:
            self._history.insert(connection, self._delete(connection))
        for name, fact in self._pending_metadata.items():
            if (value := _resolve(fact)) is None:
                connection.execute("DELETE FROM fact WHERE name = ?", (name,))
            else:
                crc = crc32(value, crc32(name.encode()))
                connection.execute(
                    "INSERT OR REPLACE INTO fact VALUES (?, ?, ?)", (name, value, crc)
                )

    def _delete(self, connection: sqlite3.Connection) -> list[Change]:
        """Delete the first of the dropped rows; return what the history of keys keeps of them."""
        changes: list[Change] = []
        opened: list[list[Row]] = []
        left: dict[int, Row] = {}
        size, deadline = 0, monotonic() + DELETE_SLICE_SECONDS
        for number, later in islice(self._dropped.items(), SLICE_ROWS):
            if number not in left:
                opened.append(rows := row_batches.read(self._database, number, 1))
                connection.execute("DELETE FROM change WHERE number = ?", (rows[-1].number,))
                left.update({row.number: row for row in rows})
            old = left.pop(number)
            self._deleting[number] = len(old.kv)
            if self._history.is_enabled and not old.deleted:
                changes += changes_for_dropped_row(later, old)
            size += len(old.kv)
            if size >= DELETE_SLICE_BYTES or monotonic() >= deadline:
                break
        row_batches.insert(
            connection, *([row for row in rows if row.number in left] for rows in opened)
        )
        self._database.count_written(len(opened) * PAGE_SIZE)
        return changes

    def _next_slice(self) -> Iterator[Row]:
        # More where much waits: else rows could come faster than they are written.
        most = max(SLICE_BYTES, self._pending_bytes // 4)
        size = 0
        for row in islice(self._rows.values(), max(SLICE_ROWS, len(self._rows) // 32)):
            size += len(row.kv)
            if size > most and size > len(row.kv):
                return
            yield row

    def written(self) -> None:
        """Take note that what `write` wrote is durable."""
        self._pending_bytes -= self._add_to_cache([(row.number, row.kv) for row in self._slice])
        for row in self._slice:
            del self._rows[row.number]
        self._slice = []
        for number, size in self._deleting.items():
            del self._dropped[number]
            self.size -= size
        self._deleting = {}
        if not self._rows:
            self._pending_metadata = {}


def _resolve(fact: MetadataValue) -> bytes | None:
    return fact() if callable(fact) else fact
