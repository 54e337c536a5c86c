"""The latest changes of keys, in the table `history` (see v3/mvcc/key_history.py).

Changes wait in memory, encoded, until some hundred are written with an append of the log, which
saves a sync, or until the member is idle. Those that a crash loses are still in the log, and are
recorded again. Under load they are written as one value in `history_packed`, a tenth of the work,
and become rows when there is time. Both tables are read and cut in spans, each what one write has
added, so neither needs an index on disk. Texts are texts there, for other tools; keys and values
that are not UTF-8 are blobs.

Changes of excluded keys and purged changes are neither written nor returned. Those that the tables
already hold stay there, unread, until `scrub` or the retention limits remove them.

What a transaction changes in memory is undone if it rolls back, so a write can be repeated.
"""

import sqlite3
from bisect import bisect_left
from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from itertools import filterfalse
from operator import attrgetter
from time import monotonic
from typing import Final
from zlib import crc32

import msgspec

from vard_http.storage.database import Database, insert_rows
from vard_http.storage.errors import StorageFull, damaged
from vard_http.storage.worker import Worker
from vard_http.v3.mvcc.key_history import DEFAULT_EXCLUDED_PREFIXES, V2, Change, Purge, Span
from vard_http.v3.mvcc.rows import Busy

HISTORY_BYTES: Final = 64 << 20
HISTORY_AGE_NANOSECONDS: Final = 30 * 24 * 3600 * 10**9

_BATCH_CHANGES: Final = 512
_BATCH_BYTES: Final = 1 << 20
_BATCHES_PER_WRITE: Final = 4
"""Packs that are written at once."""

_ROW_OVERHEAD_BYTES: Final = 60
"""What a change takes on disk beside its key, value and author."""

_ROW_SIZE_SQL: Final = (
    "length(CAST(key AS BLOB)) + ifnull(length(CAST(before AS BLOB)), 0) + length(by)"
    f" + {_ROW_OVERHEAD_BYTES}"
)

IDLE_SECONDS: Final = 1.0
"""After so long without a write there is time."""

_UNPACK_PAUSE_FRACTION: Final = 0.09
"""Of that time, between two values that become rows in some 3 ms each: reads want the rest."""

_encode_into: Final = msgspec.msgpack.Encoder().encode_into
_decode: Final = msgspec.msgpack.Decoder(list[Change]).decode

_Column = str | bytes | None


class _StoredSpan(msgspec.Struct, gc=False):
    """A span that is on disk: its last number, its bytes, and the time of its last change."""

    last: int
    size: int
    at: int


class _Batch(msgspec.Struct, gc=False):
    """Changes that become one value: MessagePack's head of an array, then each of them."""

    data: bytearray = msgspec.field(default_factory=lambda: bytearray(b"\xdd\0\0\0\0"))
    count: int = 0
    at: int = 0

    def add(self, change: Change) -> bool:
        """Whether it is full now. Encoding costs least while the change is fresh."""
        _encode_into(change, self.data, -1)
        self.at = change.at
        self.count += 1
        return self.count >= _BATCH_CHANGES or len(self.data) >= _BATCH_BYTES


def _encode_batches(changes: Iterable[Change]) -> Iterator[_Batch]:
    pack = _Batch()
    for change in changes:
        if pack.add(change):
            yield pack
            pack = _Batch()
    yield pack


class SqliteKeyHistory:
    """See mvcc.history.Changes."""

    excluded: tuple[bytes, ...] = DEFAULT_EXCLUDED_PREFIXES
    """Prefixes of the keys of which nothing is kept."""
    purges: Sequence[Purge] = ()
    _last_idle_check: tuple[int, int] | None = None
    """Where writing and adding stood at the last `check_idle`."""
    _idle = False

    def __init__(self, database: Database, worker: Worker) -> None:
        """`worker` is whose thread uses the database beside this one."""
        self._database = database
        self._worker = worker
        self._pending: deque[Iterator[_Batch]] = deque()
        self._open_batch = _Batch()
        """The latest changes; those that are `_waiting` came before."""
        self._has_leftover = False
        self._max_bytes, self._max_age = HISTORY_BYTES, HISTORY_AGE_NANOSECONDS
        self.is_enabled = True
        self._load_spans()

    def _load_spans(self) -> None:
        rows = list(self._row_spans())
        packed = self._database.query("SELECT last, length(changes), at FROM history_packed")
        self._packed_count = len(packed)
        self._last_write_time = monotonic()
        self._spans = deque(_StoredSpan(*span) for span in sorted([*rows, *packed]))
        self.size = sum(span.size for span in self._spans)
        self._first = 1
        self._next = self._spans[-1].last + 1 if self._spans else 1

    def _row_spans(self) -> Iterator[tuple[int, int, int]]:
        """Cut the rows into spans of bounded size. GROUP BY would sort them with their values."""
        query, last = self._database.query, 0
        while first := query("SELECT min(number) FROM history WHERE number > ?", (last,))[0][0]:
            window = (first, first + _BATCH_CHANGES - 1)
            source = "FROM history WHERE number BETWEEN ? AND ?"
            totals = f"SELECT max(number), sum({_ROW_SIZE_SQL}), max(at) {source}"
            last, size, at = query(totals, window)[0]
            if size <= _BATCH_BYTES:
                yield last, size, at
                continue
            size = 0
            for number, more, at in query(f"SELECT number, {_ROW_SIZE_SQL}, at {source}", window):
                size += more
                if size >= _BATCH_BYTES or number == last:
                    yield number, size, at
                    size = 0

    def set_limits(self, size: int, age: int) -> None:
        """Keep so many bytes of changes, and none older than the last one by `age` nanoseconds.

        0 of either keeps none.
        """
        self._max_bytes, self._max_age = size if age else 0, age
        self.is_enabled = self._max_bytes > 0
        if not self.is_enabled and self._spans:
            with suppress(StorageFull):  # none is returned, and the next start deletes them
                self.replace(())

    def set_excluded(self, prefixes: Iterable[bytes]) -> None:
        """Sets the prefixes of the keys whose changes are not recorded."""
        self.excluded = tuple(prefixes)

    def set_purges(self, purges: Sequence[Purge]) -> None:
        self.purges = purges

    def _is_hidden(self, change: Change) -> bool:
        """Whether a change is of an excluded key, or was purged."""
        if change.key.startswith(self.excluded):
            return True
        return bool(self.purges) and any(purge.covers(change) for purge in self.purges)

    def _visible(self, changes: Iterable[Change]) -> Iterator[Change]:
        return filterfalse(self._is_hidden, changes)

    @property
    def latest(self) -> int:
        return self._spans[-1].at if self._spans else 0

    def add(self, change: Change) -> None:
        if not change.key.startswith(self.excluded) and self._open_batch.add(change):
            self._close_batch()

    def add_all(self, changes: Iterator[Change]) -> None:
        changes = self._visible(changes)
        if any(
            map(self._open_batch.add, changes)
        ):  # what does not fit is encoded when it is written
            self._close_batch()
            self._pending.append(_encode_batches(changes))

    def _close_batch(self) -> None:
        self._pending.append(iter((self._open_batch,)))
        self._open_batch = _Batch()

    def resume(self, index: int) -> int:
        for span in reversed(self.spans()):
            changes = self._stored(span)
            last = max((change.revision for change in changes if change.api == V2), default=0)
            if last >= index:
                whole = [one for one in changes if one.api != V2 or one.revision < last]
                # Without room the last write's changes stay as they are, perhaps incomplete.
                with suppress(StorageFull):
                    self._rewrite(span, whole)
                    return last - 1
            if last:
                return last
        return 0

    def scrub(self, span: Span) -> None:
        """Delete the excluded and the purged changes of a span from the tables.

        A span that has expired, or that `replace` has done away with, is ignored.
        """
        if self._position(span) is None:
            return
        changes = self._stored(span)
        if len(visible := list(self._visible(changes))) < len(changes):
            self._rewrite(span, visible)

    def _position(self, span: Span) -> int | None:
        """Return where in `_spans` a span is; None if there is no such span."""
        at = bisect_left(self._spans, span[1], key=attrgetter("last"))
        if at == len(self._spans):
            return None
        first = self._spans[at - 1].last + 1 if at else self._first
        return at if (first, self._spans[at].last) == span else None

    def _rewrite(self, span: Span, changes: Sequence[Change]) -> None:
        """Replace the changes of a span by some of them, which become rows."""
        size = sum(len(one.key) + len(one.before or b"") + _ROW_OVERHEAD_BYTES for one in changes)
        with self._database.transaction(size) as connection:
            self._delete(connection, span)
            _write_rows(connection, span[1] - len(changes) + 1, changes)
        at = self._position(span)
        assert at is not None
        self.size += size - self._spans[at].size
        self._spans[at].size = size

    def spans(self) -> Sequence[Span]:
        found, first = [], self._first
        for span in self._spans if self.is_enabled else ():
            found.append((first, span.last))
            first = span.last + 1
        return found

    def read(self, span: Span, api: int = 0, first: bytes = b"", end: bytes = b"") -> list[Change]:
        if not api:
            return list(self._visible(reversed(self._stored(span))))
        where = "number BETWEEN ? AND ? AND api = ?"
        where += " AND CAST(key AS BLOB) >= ? AND CAST(key AS BLOB) < ? ORDER BY number DESC"
        rows = self._select(where, (*span, api, first, end))
        packed = reversed(self._unpacked(span))
        wanted = (one for one in packed if one.api == api and first <= one.key < end)
        return list(self._visible((*wanted, *rows)))

    def _stored(self, span: Span) -> list[Change]:
        """All changes of a span in their order, the hidden ones included."""
        rows = self._select("number BETWEEN ? AND ? ORDER BY number", span)
        return rows + self._unpacked(span)

    def _unpacked(self, span: Span) -> list[Change]:
        """Those of a span that are no rows yet, in their order."""
        if not self._packed_count:
            return []
        found: list[Change] = []
        sql = "SELECT last, changes, crc FROM history_packed WHERE last BETWEEN ? AND ?"
        for last, changes, crc in self._database.query(f"{sql} ORDER BY last", span):
            if crc != crc32(changes, last & 0xFFFFFFFF):
                raise damaged(self._database.path, f"its history up to {last} is not whole")
            found += _decode(changes)
        return found

    def _select(self, where: str, values: Sequence[object]) -> list[Change]:
        if self._worker.is_busy_in_other_thread:
            raise Busy
        rows = self._database.query(f"SELECT * FROM history WHERE {where}", values)
        found = []
        for number, api, revision, at, by, action, key, since, before, crc in rows:
            change = Change(
                api, revision, at, by, action, _from_column(key), since, _from_column(before)
            )
            if crc != _checksum(number, change):
                raise damaged(self._database.path, f"change {number} of its history is not whole")
            found.append(change)
        return found

    def replace(self, changes: Iterable[Sequence[Change]]) -> None:
        with self._database.transaction() as connection:
            connection.execute("DELETE FROM history")
            connection.execute("DELETE FROM history_packed")
        self._pending.clear()
        self._open_batch = _Batch()
        self._has_leftover = False
        self._load_spans()
        for some in changes if self.is_enabled else ():
            self._pending.extend(iter((pack,)) for pack in _encode_batches(self._visible(some)))
            # On a full disk they wait in memory: history must not keep a member from catching up.
            with suppress(StorageFull):
                if self._database.checkpoint_due:
                    self._database.checkpoint()
                while self._pending:
                    with self._database.transaction() as connection:
                        self.write(connection)

    # Writing.

    @property
    def has_pending(self) -> bool:
        """Whether anything waits to be written."""
        return bool(self._pending or self._open_batch.count)

    @property
    def due(self) -> bool:
        """Whether enough waits to be written."""
        return bool(self._pending)

    @property
    def needs_own_write(self) -> bool:
        """Whether more waits than an append writes, or no append comes to write it."""
        return self._has_leftover or len(self._pending) > _BATCHES_PER_WRITE or self._idle

    def check_idle(self) -> None:
        """Have what waits written if nothing was added or written since the last call."""
        now = (self._next, self._open_batch.count) if self.is_enabled and self.has_pending else None
        self._idle = now is not None and now == self._last_idle_check
        self._last_idle_check = now

    def write(self, connection: sqlite3.Connection) -> None:
        """Write what waits, or a slice of it, in the caller's transaction."""
        left, self._idle = _BATCHES_PER_WRITE, False
        if not self._pending and self._open_batch.count:
            self._close_batch()
        while left and self._pending:
            if (pack := next(self._pending[0], None)) is None:
                self._pending.popleft()
            else:
                self._database.on_rollback(partial(self._pending.appendleft, iter((pack,))))
                self._insert(connection, pack)
                left -= 1
        self._has_leftover = bool(self._pending)

    def insert(self, connection: sqlite3.Connection, changes: Iterable[Change]) -> None:
        """Write these in the caller's transaction, and delete what there is no room for."""
        for pack in _encode_batches(self._visible(changes)):
            self._insert(connection, pack)

    def _insert(self, connection: sqlite3.Connection, pack: _Batch) -> None:
        if not pack.count:
            return
        last, data = self._next + pack.count - 1, pack.data
        data[1:5] = pack.count.to_bytes(4)  # the length in the array's head
        row = (last, pack.at, data, crc32(data, last & 0xFFFFFFFF))
        connection.execute("INSERT INTO history_packed VALUES (?, ?, ?, ?)", row)
        self._database.count_written(len(data))
        self._restore_counters_on_rollback()
        self._next, self._last_write_time = last + 1, monotonic()
        self._packed_count += 1
        self.size += len(data)
        self._spans.append(_StoredSpan(last, len(data), pack.at))
        self._database.on_rollback(self._spans.pop)
        self._expire(connection, pack.at - self._max_age)

    def _expire(self, connection: sqlite3.Connection, oldest: int) -> None:
        """Delete the spans that end before the time `oldest`, and those beyond the size limit."""
        last = 0
        while self._spans and (self.size > self._max_bytes or self._spans[0].at < oldest):
            span = self._spans.popleft()
            self._database.on_rollback(partial(self._spans.appendleft, span))
            self.size -= span.size
            last = span.last
        if last:
            self._delete(connection, (self._first, last))
            self._first = last + 1

    def _restore_counters_on_rollback(self) -> None:
        counters = self._first, self._next, self._packed_count, self.size

        def restore() -> None:
            self._first, self._next, self._packed_count, self.size = counters

        self._database.on_rollback(restore)

    def _delete(self, connection: sqlite3.Connection, span: Span) -> None:
        self._restore_counters_on_rollback()
        connection.execute("DELETE FROM history WHERE number BETWEEN ? AND ?", span)
        sql = "DELETE FROM history_packed WHERE last BETWEEN ? AND ?"
        self._packed_count -= connection.execute(sql, span).rowcount

    @property
    def should_unpack(self) -> bool:
        """Whether `unpack` has something to do, and nothing else comes."""
        return self._packed_count > 0 and monotonic() - self._last_write_time > IDLE_SECONDS

    def unpack(self, connection: sqlite3.Connection) -> None:
        """Make rows of the oldest that are none."""
        last = connection.execute("SELECT min(last) FROM history_packed").fetchone()[0]
        changes = self._unpacked((last, last))
        self._delete(connection, (last, last))
        self._last_write_time = monotonic() - IDLE_SECONDS * (1 - _UNPACK_PAUSE_FRACTION)
        _write_rows(connection, last - len(changes) + 1, changes)
        self._database.count_written(
            sum(len(one.before or b"") + _ROW_OVERHEAD_BYTES for one in changes)
        )


def _write_rows(connection: sqlite3.Connection, first: int, changes: Sequence[Change]) -> None:
    rows = []
    for number, change in enumerate(changes, first):
        *head, key, since, before = msgspec.structs.astuple(change)
        rows.append(
            (number, *head, _to_column(key), since, _to_column(before), _checksum(number, change))
        )
    insert_rows(connection, "history", rows)


def _checksum(number: int, change: Change) -> int:
    fields = f"{number} {change.api} {change.revision} {change.at} {change.since} {change.action}"
    return crc32(change.before or b"", crc32(change.key, crc32((fields + change.by).encode())))


def _to_column(value: bytes | None) -> _Column:
    try:
        return None if value is None else value.decode()
    except UnicodeDecodeError:
        return value


def _from_column(value: _Column) -> bytes:
    return value.encode() if isinstance(value, str) else value  # type: ignore[return-value]
