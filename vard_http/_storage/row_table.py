"""Stores the v3 rows in the table `row_batch`, about a page of them per table row.

SQLite's cost is per table row, so batching writes and reads small rows at a quarter of the cost. A
batch is a MessagePack array of StoredRow. A row is in the first batch whose ID is not below the
row's number. A large value is not part of its batch (values.py), so batches can be scanned and
rewritten without touching it.

In the table, each ID is raised by the base of its generation (generations.py).

Rows that an earlier version wrote are in the table `change` (old_rows.py). `migrate` moves them
here, highest numbers first, so the old table always holds the lowest ones. A reader looks there
first: a row that it does not find has been moved already.

A row is the stored form of one change of one v3 key (_statemachine/mvcc/keys/rows.py).
"""

import sqlite3
import struct
from bisect import bisect_left
from collections.abc import Iterator, Sequence
from itertools import pairwise
from operator import attrgetter
from typing import Final

import msgspec
from google_crc32c import value as crc32c
from msgspec.structs import astuple

from vard_http._statemachine.mvcc.keys.keyvalue import locate_value, with_value
from vard_http._statemachine.mvcc.keys.rows import Row, StoredRow, StoredRows
from vard_http._statemachine.mvcc.keys.stamps import count_fitting
from vard_http._storage import codec, values
from vard_http._storage.blobs import BlobTable, id_list
from vard_http._storage.database import Database
from vard_http._storage.drafts import PAGE_SIZE
from vard_http._storage.errors import damaged
from vard_http._storage.generations import Generation
from vard_http._storage.legacy import old_rows
from vard_http._storage.sql import Query
from vard_http._storage.stored_index import StoredIndex
from vard_http._storage.value_cache import ValueCache
from vard_http._storage.values import LargeValues, NewValue

MAX_BATCH_BYTES: Final = PAGE_SIZE - 100
"""A batch fits into one page with SQLite's headers, unless it is a single row with a huge key."""

_ROW_OVERHEAD_BYTES: Final = 27
"""A row takes this much in a batch in addition to its KeyValue and its client."""

_LARGE_VALUE_WEIGHT_BYTES: Final = 500
"""A large value counts as this much in its batch.

Reading one row decodes its whole batch, so the rows of large values must not be packed too densely.
"""

# One step of `migrate` or `truncate` handles at most this many batches and bytes, in about 10 ms.
STEP_BATCHES = 64
_STEP_BYTES: Final = 512 << 10

REFERENCE_CACHE_BYTES = 32 << 20
"""Holds the references of 70,000 to 140,000 rows. Each saves its reader one of two lookups."""

_REFERENCE: Final = struct.Struct("<QI")
"""A cached reference is a StoredRow's `value_id` and `value_offset`, followed by its `kv`."""

_SCAN_BATCHES: Final = 128

_SCATTERED_BATCHES: Final = 8
"""A read of this many batches is likely part of a list, which will need their other rows too."""

_DISCARD_BYTES: Final = 4 << 20
"""One step of `delete_slice` frees about this much, in at most twice STEP_BATCHES."""

# In these conditions, ?1 and ?2 are the base and the end of the generation.
_BATCHES_OF_ROWS: Final = (
    "id IN (SELECT (SELECT min(id) FROM row_batch WHERE id >= wanted.value + ?1 AND id < ?2)"
    " FROM json_each(?3) AS wanted)"
)
_IDS_FROM: Final = "SELECT id FROM row_batch WHERE id >= ?1 + ?3 AND id < ?2 ORDER BY id"
_FIRST_BATCHES: Final = f"id IN ({_IDS_FROM} LIMIT ?4)"
_LAST_BATCHES: Final = f"id IN ({_IDS_FROM} DESC LIMIT ?4)"

_WITHOUT_REFERENCE: Final = slice(len(Row.__struct_fields__))
"""A row that contains its value is stored with only these fields of a StoredRow."""

_decode: Final = msgspec.msgpack.Decoder(list[StoredRow]).decode
_number_of: Final = attrgetter("number")


class RowTable:
    """Reads and writes the rows on disk. Reads see what is committed, and work in any thread."""

    def __init__(
        self, database: Database, large_values: LargeValues, generation: Generation
    ) -> None:
        self._base = generation.base
        self._bounds = (generation.base, generation.end)
        self._database = database
        self._values = large_values
        self._batches = BlobTable("row_batch", database.path)
        self._references = ValueCache(REFERENCE_CACHE_BYTES)
        self._inserted: list[tuple[int, bytes]] = []
        """The references that the last `insert` has written."""
        self.has_old_rows = not generation.id and old_rows.exist(database.query)
        """True until `migrate` has nothing left to do."""
        self.index = StoredIndex(database, generation, self.scan)

    # Reading. Each method raises StorageError for damaged or missing data.

    def page(self, number: int, batch_count: int, *, caches: bool = True) -> list[StoredRow]:
        """Returns rows from `number` on, from about `batch_count` batches, or none at the end."""
        cache = self._references
        rows = self._page(number, batch_count)
        if caches:
            cache.add(_references_of(rows))
        return rows

    def scan(self, number: int, end: int) -> Iterator[StoredRow]:
        """Yields the rows from `number` to before `end`, without caching anything."""
        for rows in self.checked_pages(number, end):
            yield from rows

    def checked_pages(self, number: int, end: int) -> Iterator[list[StoredRow]]:
        """Works like `scan` in slices, between which writes may happen."""
        while number < end:
            self._check_order(number)
            rows = self._page(number, _SCAN_BATCHES)
            if not rows:
                return
            number = rows[-1].number + 1
            yield rows[: bisect_left(rows, end, key=_number_of)]

    def _check_order(self, number: int) -> None:
        """Detects a page that another has overwritten, whose rows a search would silently miss.

        It looks further than `checked_pages` advances, so that it sees both ends of such a page.
        """
        start = self._base + number
        ids = "SELECT id FROM row_batch WHERE id >= ? ORDER BY id LIMIT ?"
        sql = f"SELECT json_group_array(id) FROM ({ids})"
        ((listed,),) = self._database.read(sql, (start, 2 * _SCAN_BATCHES))
        if any(low >= high for low, high in pairwise([start - 1, *msgspec.json.decode(listed)])):
            raise damaged(self._database.path, f"the v3 rows after {number} are out of order")

    def _page(self, number: int, batch_count: int) -> list[StoredRow]:
        read = self._database.read
        if self.has_old_rows:
            old = old_rows.read(read, self._database.path, number, batch_count, _STEP_BYTES)
            if old:
                return [StoredRow(*astuple(row)) for row in old if row.number >= number]
        # A batch keeps its ID when rows are deleted, so the first one may end before `number`.
        while batches := self._select(read, _FIRST_BATCHES, (number, batch_count)):
            rows = [row for _, batch in batches for row in batch if row.number >= number]
            if rows:
                return rows
            last_id, _ = batches[-1]
            number = last_id + 1
        return []

    def end(self) -> int:
        """Returns a number above all stored rows, and not above any that will be stored."""
        sql = (
            "SELECT max(ifnull((SELECT max(id) FROM row_batch WHERE id < ?2) - ?1, 0),"
            " ifnull((SELECT max(number) FROM change WHERE ?1 = 0), 0))"
        )
        highest: int = self._database.read(sql, self._bounds)[0][0]
        return highest + 1

    def get(self, numbers: Sequence[int], neighbors: ValueCache | None = None) -> list[StoredRow]:
        """Returns the rows with these numbers, in the same order.

        The other small rows of their batches may be added to `neighbors`.
        """
        found = self._get_old(numbers) if self.has_old_rows else {}
        wanted = [number for number in numbers if number not in found]
        batches = self._select(self._database.read, _BATCHES_OF_ROWS, (id_list(wanted),))
        if neighbors is not None and len(batches) >= _SCATTERED_BATCHES:
            _cache_small_rows(batches, neighbors)
        ids = [id for id, _ in batches]
        for number in wanted:
            position = bisect_left(ids, number)
            batch = batches[position][1] if position < len(ids) else []
            index = bisect_left(batch, number, key=_number_of)
            if index == len(batch) or batch[index].number != number:
                raise damaged(self._database.path, f"the v3 row {number} is missing")
            found[number] = batch[index]
        return [found[number] for number in numbers]

    def _get_old(self, numbers: Sequence[int]) -> dict[int, StoredRow]:
        """Returns those of the rows that are still in the old table, and their neighbors."""
        database = self._database
        found: dict[int, StoredRow] = {}
        for number in sorted(numbers):
            if number not in found:
                batch = old_rows.read(database.read, database.path, number, 1, 0)
                if not batch:
                    break
                found.update((row.number, StoredRow(*astuple(row))) for row in batch)
        return found

    def kvs(self, numbers: Sequence[int], small_rows: ValueCache) -> dict[int, bytes]:
        """Returns the KeyValues of rows, by number.

        Those without a large value are added to `small_rows`, because each has cost a whole page.
        """
        # A truncation replaces the cache, so that what is read before it cannot be cached after it.
        cache = self._references
        cached = zip(numbers, cache.peek_all(numbers), strict=True)
        references = {number: reference for number, reference in cached if reference}
        kvs = {}
        if len(references) < len(numbers):
            rows = self.get([number for number in numbers if number not in references], small_rows)
            kvs = {row.number: row.kv for row in rows if not row.value_id}
            small_rows.add(kvs.items())
            read = _references_of(rows)
            cache.add(read)
            references.update(read)
        fields = [*map(_REFERENCE.unpack_from, references.values())]
        large = self._values.get(self._database.read, [value_id for value_id, _ in fields])
        start = _REFERENCE.size
        for (number, reference), (value_id, offset) in zip(references.items(), fields, strict=True):
            kvs[number] = with_value(reference[start:], offset, large[value_id])
        return kvs

    def values_of(self, rows: Sequence[StoredRow]) -> dict[int, bytes]:
        """Returns the large values of rows, by ID."""
        return self._values.get(self._database.read, _value_ids(rows))

    def whole_rows(self, rows: Sequence[StoredRow]) -> list[Row]:
        """Returns rows with their large values."""
        large = self.values_of(rows)
        whole = []
        for row in rows:
            kv = row.kv
            if row.value_id:
                kv = with_value(kv, row.value_offset, large[row.value_id])
            whole.append(
                Row(row.number, row.revision, row.position, row.deleted, kv, row.at, row.by)
            )
        return whole

    def verify_batch(self, id: int) -> None:
        """Raises StorageError if the table row with this ID is damaged."""
        self._select(self._database.query, "id = ?3", (id,))

    def _select(
        self, query: Query, where: str, parameters: Sequence[object]
    ) -> list[tuple[int, list[StoredRow]]]:
        """Returns the IDs and the rows of the matching batches, in order."""
        blobs = self._batches.select(query, where, (*self._bounds, *parameters))
        try:
            return [(id - self._base, _decode(blobs[id])) for id in sorted(blobs)]
        except (msgspec.DecodeError, UnicodeDecodeError) as error:
            # A misdirected page of the table `value` has the same columns and valid checksums.
            raise damaged(self._database.path, f"v3 rows are unreadable ({error})") from error

    # Writing.

    def insert(self, connection: sqlite3.Connection, rows: Sequence[Row]) -> None:
        """Writes rows that are in order, and between which no stored row belongs."""
        self._inserted = _references_of(self._insert_rows(connection, rows))

    def adopt(self, copied: StoredRows) -> list[NewValue]:
        """Gives the values of another member's rows IDs of this database, and returns them."""
        new_values = []
        for row in copied.rows:
            if row.value_id:
                value = self._values.create(copied.values[row.value_id])
                row.value_id, _, _ = value
                new_values.append(value)
        return new_values

    def insert_adopted(
        self, connection: sqlite3.Connection, rows: Sequence[StoredRow], large: Sequence[NewValue]
    ) -> None:
        """Works like `insert` for rows and values that have passed through `adopt`."""
        self._values.insert(connection, large)
        self._insert_rows(connection, rows)

    def _insert_rows(
        self, connection: sqlite3.Connection, rows: Sequence[Row | StoredRow]
    ) -> list[StoredRow]:
        """Writes rows in batches, and returns those whose values are stored separately."""
        new_values: list[NewValue] = []
        claimed: list[int] = []
        separated: list[StoredRow] = []
        batches: list[tuple[int, int, bytes]] = []
        batch: list[object] = []
        batch_bytes = 0
        previous = 0
        large_bytes = values.LARGE_VALUE_BYTES
        for row in rows:
            if len(row.kv) >= large_bytes and not row.deleted:
                row = self._separate_value(row, new_values, claimed)
            size = len(row.kv) + len(row.by) + _ROW_OVERHEAD_BYTES
            record: object = row
            if type(row) is StoredRow and row.value_id:
                separated.append(row)
                size += _LARGE_VALUE_WEIGHT_BYTES
            else:
                record = astuple(row)[_WITHOUT_REFERENCE]
            if batch and batch_bytes + size > MAX_BATCH_BYTES:
                batches.append(_blob_of(previous, batch))
                batch = []
                batch_bytes = 0
            batch.append(record)
            batch_bytes += size
            previous = row.number
        if batch:
            batches.append(_blob_of(previous, batch))
        self._values.insert(connection, new_values)
        self._values.share(connection, claimed)
        self._insert_batches(connection, batches)
        return separated

    def committed(self) -> None:
        """Caches the references of the last `insert`, whose transaction has been committed."""
        self._references.add(self._inserted)

    def _separate_value(
        self, row: Row | StoredRow, new_values: list[NewValue], claimed: list[int]
    ) -> Row | StoredRow:
        """Returns a row with a reference in place of its value, if that is large.

        A large value is added to `claimed` if the log has stored it, and else to `new_values`.
        """
        kv = row.kv
        field_start, start, end = locate_value(kv)
        if end - start < values.LARGE_VALUE_BYTES:
            return row  # It is the key that is large.
        value_id = self._values.claim(kv, start, end)
        if value_id is None:
            new_values.append(self._values.create(kv[start:end]))
            value_id, _, _ = new_values[-1]
        else:
            claimed.append(value_id)
        rest = kv[:field_start] + kv[end:]
        reference = (value_id, field_start, end - field_start)
        return StoredRow(
            row.number, row.revision, row.position, False, rest, row.at, row.by, *reference
        )

    def _insert_batches(
        self, connection: sqlite3.Connection, batches: Sequence[tuple[int, int, bytes]]
    ) -> None:
        base = self._base
        self._batches.insert(connection, [(base + id, crc, data) for id, crc, data in batches])
        self._database.count_rows_written([len(data) for _, _, data in batches])

    def _delete_batches(
        self, connection: sqlite3.Connection, batches: Sequence[tuple[int, list[StoredRow]]]
    ) -> None:
        self._batches.delete(connection, [self._base + id for id, _ in batches])
        self._database.count_pages(len(batches))

    def delete(self, connection: sqlite3.Connection, numbers: Sequence[int]) -> None:
        """Deletes rows. There must be no old rows left."""
        batches = self._select(self._database.query, _BATCHES_OF_ROWS, (id_list(numbers),))
        unwanted = set(numbers)
        survivors = {
            id: [row for row in batch if row.number not in unwanted] for id, batch in batches
        }
        deleted = [row for _, batch in batches for row in batch if row.number in unwanted]
        self._delete_batches(connection, batches)
        self.index.record_deleted(connection, numbers)
        self._insert_batches(
            connection, [_blob_of(id, batch) for id, batch in survivors.items() if batch]
        )
        self._values.release(connection, _value_ids(deleted))

    def truncate(self, number: int) -> Iterator[None]:
        """Deletes the rows from `number` on, highest first. It yields after each transaction."""
        database = self._database
        while self.index.truncate_slice(number):
            yield
        if self.has_old_rows and not number:
            with database.transaction() as connection:
                connection.execute("DELETE FROM change")
            self.has_old_rows = False
        while self.has_old_rows and old_rows.read(database.query, database.path, number, 1, 0):
            self.migrate()
            yield
        while batches := self._select(database.query, _LAST_BATCHES, (number, STEP_BATCHES)):
            rows = [row for _, batch in batches for row in batch]
            # The lowest batch may also hold earlier rows, which stay.
            cut = bisect_left(rows, number, key=_number_of)
            with database.transaction() as connection:
                self._delete_batches(connection, batches)
                if cut:
                    self._insert_batches(connection, [_blob_of(rows[cut - 1].number, rows[:cut])])
                self._values.release(connection, _value_ids(rows[cut:]))
            self._references = ValueCache(REFERENCE_CACHE_BYTES)
            yield

    def delete_slice(self) -> bool:
        """Deletes a slice of a discarded generation, and returns whether it found anything."""
        database = self._database
        if self.index.truncate_slice(0):
            return True
        if self.has_old_rows:
            oldest = "SELECT number FROM change ORDER BY number LIMIT ?"
            with database.transaction(STEP_BATCHES * PAGE_SIZE) as connection:
                connection.execute(
                    f"DELETE FROM change WHERE number IN ({oldest})", (STEP_BATCHES,)
                )
            self.has_old_rows = old_rows.exist(database.query)
            return True
        batches = self._select(database.query, _FIRST_BATCHES, (0, 2 * STEP_BATCHES))
        sizes = [sum([row.size for row in batch]) for _, batch in batches]
        del batches[count_fitting(sizes, _DISCARD_BYTES) :]
        if batches:
            rows = [row for _, batch in batches for row in batch]
            with database.transaction() as connection:
                self._delete_batches(connection, batches)
                self._values.release(connection, _value_ids(rows))
        return bool(batches)

    def migrate(self) -> None:
        """Moves the last few old rows to the current tables, in one transaction."""
        database = self._database
        rows = old_rows.read_last(database.query, database.path, STEP_BATCHES, _STEP_BYTES)
        if rows:
            with database.transaction() as connection:
                # Deleting first lets the new rows reuse the pages, so the file does not grow.
                connection.execute("DELETE FROM change WHERE number >= ?", (rows[0].number,))
                self.insert(connection, rows)
        self.has_old_rows = old_rows.exist(database.query)


def _cache_small_rows(batches: Sequence[tuple[int, list[StoredRow]]], cache: ValueCache) -> None:
    """Caches all rows of `batches` whose values are not stored separately.

    This saves a list of keys that were written in random order from reading a batch for each key.
    That only pays if the cache can hold all rows from the first batch to the last.
    """
    first_id, _ = batches[0]
    last_id, _ = batches[-1]
    row_bytes = sum([len(batch[0].kv) for _, batch in batches]) // len(batches)
    if cache.could_hold(last_id - first_id, row_bytes):
        cache.add(
            [(row.number, row.kv) for _, batch in batches for row in batch if not row.value_id]
        )


def _references_of(rows: Sequence[StoredRow]) -> list[tuple[int, bytes]]:
    """Returns the number and the cache entry of each row that has a large value."""
    return [
        (row.number, _REFERENCE.pack(row.value_id, row.value_offset) + row.kv)
        for row in rows
        if row.value_id
    ]


def _value_ids(rows: Sequence[StoredRow]) -> list[int]:
    return [row.value_id for row in rows if row.value_id]


def _blob_of(id: int, batch: Sequence[object]) -> tuple[int, int, bytes]:
    """Returns a batch in the form that `BlobTable.insert` takes."""
    data = codec.encode(batch)
    return id, crc32c(data), data
