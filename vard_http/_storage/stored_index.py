"""Stores what the key index needs of the older rows, so that a start does not have to read them.

A segment describes all rows in a range of numbers, and its head lists those that have been deleted
since. Both have the range's last number as their ID. A head changes in the transaction that deletes
the rows, so the index is exact after any crash.

It is derived data. A range whose segment is missing or damaged is read from the rows instead, and
gets a new segment in the background. So does one that has lost half of its rows.
"""

import sqlite3
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Final

import msgspec
from google_crc32c import value as crc32c

from vard_http._statemachine.mvcc.keys.rows import RowSummary, Segment
from vard_http._storage import codec
from vard_http._storage.blobs import BlobTable, id_list
from vard_http._storage.database import Database
from vard_http._storage.errors import StorageDamaged
from vard_http._storage.generations import ROW_NUMBERS, Generation
from vard_http._util.logger import Logger

log = Logger("storage")

# A segment ends after this many rows, which take about 10 ms, or this many bytes of them.
SEGMENT_ROWS = 2048
_SEGMENT_BYTES: Final = 4 << 20

RECENT_ROWS = 100_000
"""These get no segment: a start reads them in half a second, and most are compacted soon."""

_SEGMENTS_PER_SLICE: Final = 32

_TABLES: Final = ("index_head", "index_segment")

_HEADS_OF_ROWS: Final = (
    "id IN (SELECT (SELECT min(id) FROM index_head WHERE id >= wanted.value + ?1 AND id < ?2)"
    " FROM json_each(?3) AS wanted)"
)

Scan = Callable[[int, int], Iterator[RowSummary]]
"""Yields the stored rows from a first number to before an end."""


class _Head(msgspec.Struct, array_like=True):
    first: int
    last: int
    count: int
    deleted: list[int] = []
    """Holds row numbers minus `first`."""


_decode_head: Final = msgspec.msgpack.Decoder(_Head).decode
_decode_segment: Final = msgspec.msgpack.Decoder(Segment).decode
_UNREADABLE: Final = (StorageDamaged, msgspec.DecodeError)


class StoredIndex:
    """Manages one generation's segments. Its state in memory stays valid after a rollback."""

    def __init__(self, database: Database, generation: Generation, scan: Scan) -> None:
        self._database = database
        self._base = generation.base
        self._scan = scan
        self._heads = BlobTable("index_head", database.path)
        self._segments = BlobTable("index_segment", database.path)
        sql = "SELECT ifnull(max(id) + 1, ?1) FROM index_head WHERE id >= ?1 AND id < ?2"
        self.end: int = database.query(sql, (self._base, generation.end))[0][0] - self._base
        """No segment has rows from this number on."""
        self._complete_to = 0
        """Intact segments cover all numbers below this one."""
        self._searched_to = 0
        """The rows between the last segment and this number are too few for another one."""
        self._damaged: set[int] = set()

    def read(self, end: int) -> Iterator[Segment]:
        """Describes the stored rows below `end`, whether or not they have segments."""
        number = 0
        for last in self._lasts(0, end):
            try:
                head = _decode_head(self._get(self._heads, last))
                segment = _decode_segment(self._get(self._segments, last))
            except _UNREADABLE:
                self._damaged.add(last)
                continue
            yield from segments_of(self._scan(number, head.first))
            yield segment.without({head.first + offset for offset in head.deleted})
            number = last + 1
        if self._damaged:
            log.warning("the stored index is damaged: rebuilding it", segments=len(self._damaged))
        yield from segments_of(self._scan(number, end))

    def _lasts(self, first: int, end: int, limit: int = -1) -> list[int]:
        sql = "SELECT id FROM index_head WHERE id >= ? AND id < ? ORDER BY id LIMIT ?"
        rows = self._database.query(sql, (self._base + first, self._base + end, limit))
        return [id - self._base for (id,) in rows]

    def _get(self, table: BlobTable, last: int) -> bytes:
        id = self._base + last
        return table.get(self._database.query, (id,))[id]

    def _intact_head(self, last: int) -> _Head | None:
        try:
            return None if last in self._damaged else _decode_head(self._get(self._heads, last))
        except _UNREADABLE:
            return None

    # Building.

    def is_due(self, rows_end: int) -> bool:
        """Returns whether `build_slice` has work, if the stored rows end at this number."""
        has_gap = self._complete_to < self.end
        return has_gap or rows_end - RECENT_ROWS >= self._searched_to + SEGMENT_ROWS

    def build_slice(self, rows_end: int) -> None:
        """Looks for the first range without a segment, and writes at most one."""
        lasts = self._lasts(self._complete_to, ROW_NUMBERS, _SEGMENTS_PER_SLICE)
        for last in lasts:
            head = self._intact_head(last)
            if head is None:
                self._drop([last])
                return
            if head.first > self._complete_to:
                self._fill_gap_before(head)
                return
            self._complete_to = last + 1
        if not lasts:
            self.end = self._complete_to
            rows, is_full = _take_segment(self._scan(self._complete_to, rows_end - RECENT_ROWS))
            if is_full:
                self._write(rows, rows[-1].number)
            self._searched_to = self._complete_to if is_full else rows_end - RECENT_ROWS

    def _fill_gap_before(self, head: _Head) -> None:
        rows, is_full = _take_segment(self._scan(self._complete_to, head.first))
        if is_full:
            self._write(rows, rows[-1].number)
        elif len(rows) + head.count - len(head.deleted) <= SEGMENT_ROWS:
            self._drop([head.last])  # Joining neighbors keeps segments from becoming ever smaller.
        else:
            self._write(rows, head.first - 1)

    def _write(self, rows: Sequence[RowSummary], last: int) -> None:
        first = self._complete_to
        id, crc, data = self._blob(last, Segment.of(rows))
        self.end = max(self.end, last + 1)
        with self._database.transaction(len(data)) as connection:
            # A segment may have lost its head.
            sql = "DELETE FROM index_segment WHERE id BETWEEN ? AND ?"
            connection.execute(sql, (self._base + first, id))
            self._segments.insert(connection, [(id, crc, data)])
            self._heads.insert(connection, [self._blob(last, _Head(first, last, len(rows)))])
        self._complete_to = last + 1
        self._damaged.discard(last)

    def _blob(self, last: int, content: _Head | Segment) -> tuple[int, int, bytes]:
        data = codec.encode(content)
        return self._base + last, crc32c(data), data

    # Deleting.

    def record_deleted(self, connection: sqlite3.Connection, numbers: Sequence[int]) -> None:
        """Marks rows as deleted in their segments, and drops segments that are mostly deleted.

        It must be part of the transaction that deletes these rows.
        """
        numbers = sorted(number for number in numbers if number < self.end)
        if not numbers:
            return
        query = self._database.query
        parameters = (self._base, self._base + ROW_NUMBERS, id_list(numbers))
        try:
            blobs = self._heads.select(query, _HEADS_OF_ROWS, parameters)
            heads = [*map(_decode_head, blobs.values())]
        except _UNREADABLE:
            ids = query(f"SELECT id FROM index_head WHERE {_HEADS_OF_ROWS}", parameters)
            self._delete(connection, [id - self._base for (id,) in ids], 0)
            return
        updated = []
        for head in heads:
            own = numbers[bisect_left(numbers, head.first) : bisect_right(numbers, head.last)]
            head.deleted += [number - head.first for number in own]
            if 2 * len(head.deleted) > head.count:
                self._delete(connection, [head.last], head.first)
            elif own:
                updated.append(self._blob(head.last, head))
        self._heads.delete(connection, [id for id, _, _ in updated])
        self._heads.insert(connection, updated)
        self._database.count_pages(len(updated))

    def truncate_slice(self, number: int) -> bool:
        """Deletes some segments that reach `number`, and returns whether it found any."""
        for table in _TABLES:
            sql = f"SELECT id - ?1 FROM {table} WHERE id >= ?1 + ?2 AND id < ?1 + ?3 LIMIT ?4"
            parameters = (self._base, number, ROW_NUMBERS, _SEGMENTS_PER_SLICE)
            if rows := self._database.query(sql, parameters):
                self._complete_to = 0
                self._drop([last for (last,) in rows])
                return True
        return False

    def erase_deleted(self, number: int) -> int | None:
        """Deletes a slice of the segments, from `number` on, that hold keys of deleted rows.

        Returns the number to continue from, or None at the end.
        """
        sql = "SELECT id FROM index_segment WHERE id >= ? AND id < ? ORDER BY id LIMIT ?"
        parameters = (self._base + number, self._base + ROW_NUMBERS, _SEGMENTS_PER_SLICE)
        lasts: list[int] = [id - self._base for (id,) in self._database.query(sql, parameters)]
        heads = zip(lasts, map(self._intact_head, lasts), strict=True)
        if outdated := [last for last, head in heads if head is None or head.deleted]:
            self._complete_to = 0
            self._drop(outdated)
        return lasts[-1] + 1 if lasts else None

    def _drop(self, lasts: Sequence[int]) -> None:
        """Deletes segments beyond `_complete_to`, in a transaction of its own."""
        with self._database.transaction() as connection:
            self._delete(connection, lasts, self._complete_to)

    def _delete(self, connection: sqlite3.Connection, lasts: Sequence[int], first: int) -> None:
        """Deletes segments, none of which starts before `first`."""
        self._complete_to = min(self._complete_to, first)
        ids = [self._base + last for last in lasts]
        self._heads.delete(connection, ids)
        self._segments.delete(connection, ids)
        self._database.count_pages(len(_TABLES) * len(ids))


def segments_of(rows: Iterable[RowSummary]) -> Iterator[Segment]:
    remaining = iter(rows)
    while taken := _take_segment(remaining)[0]:
        yield Segment.of(taken)


def _take_segment(rows: Iterator[RowSummary]) -> tuple[list[RowSummary], bool]:
    """Returns the rows of the next segment, and whether they fill it."""
    taken = []
    size = 0
    for row in rows:
        taken.append(row)
        size += len(row.kv)
        if len(taken) >= SEGMENT_ROWS or size >= _SEGMENT_BYTES:
            return taken, True
    return taken, False
