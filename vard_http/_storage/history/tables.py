"""Reads and writes the two tables of the key history.

Each batch is first written as one blob to the table `history_packed`, which is a tenth of the work
of inserting rows. When the member is idle, the blobs are unpacked into rows of the table `history`.
There, keys and values are stored as text for the benefit of other tools, or as blobs if they are
not UTF-8. Both tables are read and expired in spans, each of which is one batch, so neither needs
an index on disk. They also hold the changes of v3 keys that version 0.6 or older has compacted.

The tables hold an unbroken series of the latest changes, because only the oldest spans are deleted.
A series whose earlier changes may be elsewhere, such as a copy of the leader's, is not numbered
from 1. So the first row shows whether anything has been lost.

If a transaction rolls back, its changes to the state in memory are undone, so it can be retried.

A backup reads while the storage thread writes. A batch only moves from memory to `history_packed`
and on to `history`, so a reader that looks in this order always finds it.
"""

import sqlite3
from bisect import bisect_left
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from operator import attrgetter
from typing import Final
from zlib import crc32

import msgspec

from vard_http._statemachine.key_history import (
    Change,
    Span,
)
from vard_http._storage.database import Database
from vard_http._storage.errors import damaged
from vard_http._storage.history.buffer import BATCH_BYTES, BATCH_CHANGES, ROW_OVERHEAD_BYTES, Batch
from vard_http._storage.sql import insert_rows
from vard_http._undo.moments import TimedChange, latest_time
from vard_http._util import clocks

_SPANS_PER_EXPIRY: Final = 4
"""At most this many spans are deleted at a time, which is more than one write adds."""

_ROW_SIZE_SQL: Final = (
    "length(CAST(key AS BLOB)) + ifnull(length(CAST(before AS BLOB)), 0) + length(by)"
    f" + {ROW_OVERHEAD_BYTES}"
)

IDLE_SECONDS: Final = 1.0
"""Unpacking starts when no batch has been written for this long."""

_UNPACK_PAUSE_FACTOR: Final = 30
"""Unpacking competes with reads, so it pauses this many times as long as its last batch took."""

_CRC_SEED_MASK: Final = 0xFFFFFFFF

_decode: Final = msgspec.msgpack.Decoder(list[Change]).decode

type _Column = str | bytes | None


class _StoredSpan(msgspec.Struct, gc=False):
    """Describes a span on disk: its last number, its size, and a time after all its changes."""

    last: int
    size: int
    at: int


class HistoryTables:
    """The tables `history` and `history_packed`, with a list of their spans in memory."""

    def __init__(self, database: Database) -> None:
        self._database = database
        self._uncommitted: dict[int, bytearray] = {}
        """The batches of the open transaction, by their last number."""
        self.load_spans()

    def attach(self, database: Database) -> None:
        """Continues in `database`. Unless that has the same changes, `load_spans` must follow."""
        self._database = database

    def load_spans(self) -> None:
        """Initializes the state that mirrors the tables."""
        unpacked = [
            (last, size, max(at, latest_time(self._time_of_row(last))))
            for last, size, at in self._row_spans()
        ]
        packed = self._database.query("SELECT last, length(changes), at FROM history_packed")
        self._packed_count = len(packed)
        self._last_write_time = clocks.monotonic()
        self.stored_spans = deque(_StoredSpan(*span) for span in sorted([*unpacked, *packed]))
        self.size = sum(span.size for span in self.stored_spans)
        self._first = 1
        """The oldest span starts at this number."""
        self.next = self.stored_spans[-1].last + 1 if self.stored_spans else 1
        """The next change that is written gets this number."""
        self.lost_until: int | None = None
        """No change after this time is missing. It is None while that time is unknown."""
        self.began_empty = not self.stored_spans

    def _time_of_row(self, number: int) -> int:
        ((at,),) = self._database.query("SELECT at FROM history WHERE number = ?", (number,))
        return int(at)

    def _row_spans(self) -> Iterator[tuple[int, int, int]]:
        """Divides the table `history` into spans of bounded size, as _StoredSpan fields.

        GROUP BY is not used because it would sort the rows together with their values.
        """
        query = self._database.query
        source = "FROM history WHERE number BETWEEN ? AND ?"
        totals_sql = f"SELECT max(number), sum({_ROW_SIZE_SQL}), max(at) {source}"
        sizes_sql = f"SELECT number, {_ROW_SIZE_SQL}, at {source}"
        last = 0
        while first := query("SELECT min(number) FROM history WHERE number > ?", (last,))[0][0]:
            window = (first, first + BATCH_CHANGES - 1)
            last, size, at = query(totals_sql, window)[0]
            if size <= BATCH_BYTES:
                yield last, size, at
                continue
            # The window has large values, so it is divided by size.
            size = 0
            highest = 0
            for number, row_size, at in query(sizes_sql, window):
                size += row_size
                highest = max(highest, at)
                if size >= BATCH_BYTES or number == last:
                    yield number, size, highest
                    size = highest = 0

    @property
    def latest(self) -> int:
        return self.stored_spans[-1].at if self.stored_spans else 0

    def last_time(self, until: int) -> int:
        earlier = [position for position, span in enumerate(self.stored_spans) if span.at <= until]
        count = earlier[-1] + 1 if earlier else 0
        times = [self.stored_spans[count - 1].at if count else 0]
        for following in self.spans()[count : count + 1]:
            times += (change.at for change in self.stored(following) if change.at <= until)
        return max(times)

    def first_recorded(self) -> Change | None:
        """Returns the change with the number 1, even if it is hidden, or None if that is gone."""
        packed = self._read_packed((1, self.stored_spans[0].last)) if self.stored_spans else []
        if packed and len(packed) == self.stored_spans[0].last:
            return packed[0]
        return next(iter(self._select("number = 1", ())), None)

    def skip_first_number(self) -> None:
        """Notes that there have been changes before those that empty tables will get."""
        if not self.stored_spans:
            self.next = max(self.next, 2)

    def position(self, span: Span) -> int | None:
        """Returns the index of a span in `stored_spans`, or None if there is no such span."""
        _, last = span
        index = bisect_left(self.stored_spans, last, key=attrgetter("last"))
        if index == len(self.stored_spans):
            return None
        first = self.stored_spans[index - 1].last + 1 if index else self._first
        return index if (first, self.stored_spans[index].last) == span else None

    def rewrite(self, span: Span, changes: Sequence[Change], keeps_first: bool = False) -> None:
        """Replaces the changes of a span with a subset of them, which is written unpacked.

        They get the span's last numbers. With `keeps_first`, the number 1 stays in use.
        """
        _, last = span
        first = last - len(changes) + 1
        if keeps_first and self.position(span) == 0 and self.first_recorded():
            first = 1
        size = sum(
            len(change.key) + len(change.before or b"") + ROW_OVERHEAD_BYTES for change in changes
        )
        with self._database.transaction(size) as connection:
            self._delete(connection, span)
            _write_rows(connection, first, changes)
        index = self.position(span)
        assert index is not None
        self.size += size - self.stored_spans[index].size
        self.stored_spans[index].size = size

    def spans(self) -> Sequence[Span]:
        spans = []
        first = self._first
        for span in self.stored_spans.copy():
            spans.append((first, span.last))
            first = span.last + 1
        return spans

    def matching(self, span: Span, api: int, first: bytes, end: bytes) -> list[Change]:
        """Returns a span's changes of one API with first <= key < end, newest first."""
        where = "number BETWEEN ? AND ? AND api = ?"
        where += " AND CAST(key AS BLOB) >= ? AND CAST(key AS BLOB) < ? ORDER BY number DESC"
        packed = self._read_packed(span)[::-1]
        rows = self._select(where, (*_before(packed, span), api, first, end))
        newer = (change for change in packed if change.api == api and first <= change.key < end)
        return [*newer, *rows]

    def oldest_span(self) -> list[Change]:
        return self.stored((self._first, self.stored_spans[0].last)) if self.stored_spans else []

    def spans_since(self, time_ns: int) -> Iterator[Span]:
        """Yields the spans that have changes of that time or later."""
        first = self._first
        for span in self.stored_spans.copy():
            if span.at >= time_ns:
                yield first, span.last
            first = span.last + 1

    def times(self, span: Span, api: int) -> list[TimedChange]:
        """Returns the times of a span's writes of one API in order, including the hidden ones."""
        packed = self._read_packed(span)
        sql = "SELECT revision, at FROM history WHERE number BETWEEN ? AND ? AND api = ?"
        times = set(self._database.read(sql, (*_before(packed, span), api)))
        times.update((change.revision, change.at) for change in packed if change.api == api)
        return [TimedChange(*each) for each in sorted(times)]

    def stored(self, span: Span) -> list[Change]:
        """Returns all changes of a span in order, including the hidden ones."""
        packed = self._read_packed(span)
        rows = self._select("number BETWEEN ? AND ? ORDER BY number", _before(packed, span))
        return rows + packed

    def _read_packed(self, span: Span) -> list[Change]:
        """Returns the changes of a span that are still in `history_packed`, in order."""
        _, span_end = span
        if (uncommitted := self._uncommitted.get(span_end)) is not None:
            return _decode(uncommitted)
        changes: list[Change] = []
        sql = "SELECT last, changes, crc FROM history_packed WHERE last BETWEEN ? AND ?"
        for last, data, crc in self._database.read(f"{sql} ORDER BY last", span):
            if crc != _batch_checksum(last, data):
                raise damaged(self._database.path, f"its history up to {last} fails its checksum")
            changes += _decode(data)
        return changes

    def _select(self, where: str, values: Sequence[object]) -> list[Change]:
        """Returns the matching changes of the table `history`."""
        rows = self._database.read(f"SELECT * FROM history WHERE {where}", values)
        changes = []
        for number, api, revision, at, by, action, key, since, before, crc, *expiry in rows:
            change = Change(
                api,
                revision,
                at,
                by,
                action,
                _from_column(key),
                since,
                _from_column(before),
                *expiry,
            )
            if crc != _checksum(number, change):
                cause = f"change {number} of its history fails its checksum"
                raise damaged(self._database.path, cause)
            changes.append(change)
        return changes

    def overwrite(self, connection: sqlite3.Connection, batches: Iterable[Batch]) -> None:
        """Replaces all changes in the caller's transaction. `load_spans` must follow it."""
        connection.execute("DELETE FROM history")
        connection.execute("DELETE FROM history_packed")
        last = 1
        for batch in batches:
            last += batch.count
            self._insert_packed(connection, batch, last)

    def insert(self, connection: sqlite3.Connection, batch: Batch) -> None:
        """Appends a batch, which must not be empty, in the caller's transaction."""
        last = self.next + batch.count - 1
        data = batch.data
        self._insert_packed(connection, batch, last)
        self._uncommitted[last] = data
        self._database.on_commit(self._uncommitted.clear)
        self._database.on_rollback(self._uncommitted.clear)
        self._restore_counters_on_rollback()
        self.next = last + 1
        self._last_write_time = clocks.monotonic()
        self._packed_count += 1
        self.size += len(data)
        self.stored_spans.append(_StoredSpan(last, len(data), batch.end_time))
        self._database.on_rollback(self.stored_spans.pop)

    def _insert_packed(self, connection: sqlite3.Connection, batch: Batch, last: int) -> None:
        data = batch.finish()
        row = (last, batch.end_time, data, _batch_checksum(last, data))
        connection.execute("INSERT INTO history_packed VALUES (?, ?, ?, ?)", row)
        self._database.count_written(len(data))

    def expire(self, connection: sqlite3.Connection, is_expired: Callable[[], bool]) -> None:
        """Deletes a few of the oldest spans, as long as `is_expired` says so."""
        self._restore_counters_on_rollback()
        last = 0
        for _ in range(_SPANS_PER_EXPIRY):
            if not is_expired():
                break
            span = self.stored_spans.popleft()
            self._database.on_rollback(partial(self.stored_spans.appendleft, span))
            self.size -= span.size
            last = span.last
            self.lost_until = max(self.lost_until or 0, span.at)
        if last:
            self._delete(connection, (self._first, last))
            self._first = last + 1

    def _restore_counters_on_rollback(self) -> None:
        counters = (self._first, self.next, self._packed_count, self.size)

        def restore() -> None:
            self._first, self.next, self._packed_count, self.size = counters

        self._database.on_rollback(restore)

    def _delete(self, connection: sqlite3.Connection, span: Span) -> None:
        self._restore_counters_on_rollback()
        connection.execute("DELETE FROM history WHERE number BETWEEN ? AND ?", span)
        sql = "DELETE FROM history_packed WHERE last BETWEEN ? AND ?"
        self._packed_count -= connection.execute(sql, span).rowcount

    @property
    def should_unpack(self) -> bool:
        """Returns whether there is a packed batch and the history has been idle long enough."""
        return self._packed_count > 0 and clocks.monotonic() - self._last_write_time > IDLE_SECONDS

    def unpack(self, connection: sqlite3.Connection) -> None:
        """Converts the oldest packed batch into rows of the table `history`."""
        started = clocks.monotonic()
        last = connection.execute("SELECT min(last) FROM history_packed").fetchone()[0]
        changes = self._read_packed((last, last))
        self._delete(connection, (last, last))
        _write_rows(connection, last - len(changes) + 1, changes)
        size = sum(len(change.before or b"") + ROW_OVERHEAD_BYTES for change in changes)
        self._database.count_written(size)
        # Backdate the last write, so that `should_unpack` is true again after the pause.
        now = clocks.monotonic()
        pause = min(IDLE_SECONDS, _UNPACK_PAUSE_FACTOR * (now - started))
        self._last_write_time = now + pause - IDLE_SECONDS


def _before(packed: Sequence[Change], span: Span) -> Span:
    """Returns `span` without the `packed` changes at its end, which may be rows too by now."""
    first, last = span
    return first, last - len(packed)


def _write_rows(connection: sqlite3.Connection, first: int, changes: Sequence[Change]) -> None:
    """Inserts `changes` into the table `history`, numbered from `first`."""
    rows = []
    for number, change in enumerate(changes, first):
        *leading, key, since, before, expires, directory_expires = msgspec.structs.astuple(change)
        crc = _checksum(number, change)
        old = (_to_column(key), since, _to_column(before))
        rows.append((number, *leading, *old, crc, expires, directory_expires))
    insert_rows(connection, "history", rows)


def _batch_checksum(last: int, data: bytes | bytearray) -> int:
    """Returns the checksum of a row of `history_packed`. The row's key is the CRC's seed."""
    return crc32(data, last & _CRC_SEED_MASK)


def _checksum(number: int, change: Change) -> int:
    """Returns the checksum of a row of `history`."""
    fields = f"{number} {change.api} {change.revision} {change.at} {change.since} {change.action}"
    if change.expires or change.directory_expires:  # Rows from before 0.9 have neither.
        fields += f" {change.expires} {change.directory_expires} "
    crc = crc32((fields + change.by).encode())
    crc = crc32(change.key, crc)
    return crc32(change.before or b"", crc)


def _to_column(value: bytes | None) -> _Column:
    """Returns a key or value as text if it is valid UTF-8, and unchanged otherwise."""
    try:
        return None if value is None else value.decode()
    except UnicodeDecodeError:
        return value


def _from_column(value: _Column) -> bytes:
    """Reverses `_to_column`. NULL, which only `before` can be, stays None."""
    return value.encode() if isinstance(value, str) else value  # type: ignore[return-value]
