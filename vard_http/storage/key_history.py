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
from vard_http.v3.mvcc.key_history import EXCLUDED, V2, Change, Purge, Span
from vard_http.v3.mvcc.rows import Busy

HISTORY_BYTES: Final = 64 << 20
HISTORY_AGE: Final = 30 * 24 * 3600 * 10**9

_DUE_ROWS: Final = 512
_DUE_BYTES: Final = 1 << 20
_SLICE: Final = 4
"""Packs that are written at once."""

_ROW_BYTES: Final = 60
"""What a change takes on disk beside its key, value and author."""

_ROW_SIZE: Final = (
    "length(CAST(key AS BLOB)) + ifnull(length(CAST(before AS BLOB)), 0) + length(by)"
    f" + {_ROW_BYTES}"
)

IDLE_SECONDS: Final = 1.0
"""After so long without a write there is time."""

_REST: Final = 0.09
"""Of that time, between two values that become rows in some 3 ms each: reads want the rest."""

_encode_into: Final = msgspec.msgpack.Encoder().encode_into
_decode: Final = msgspec.msgpack.Decoder(list[Change]).decode

_Shown = str | bytes | None


class _Written(msgspec.Struct, gc=False):
    """A span that is on disk: its last number, its bytes, and the time of its last change."""

    last: int
    size: int
    at: int


class _Pack(msgspec.Struct, gc=False):
    """Changes that become one value: MessagePack's head of an array, then each of them."""

    data: bytearray = msgspec.field(default_factory=lambda: bytearray(b"\xdd\0\0\0\0"))
    count: int = 0
    at: int = 0

    def add(self, change: Change) -> bool:
        """Whether it is full now. Encoding costs least while the change is fresh."""
        _encode_into(change, self.data, -1)
        self.at = change.at
        self.count += 1
        return self.count >= _DUE_ROWS or len(self.data) >= _DUE_BYTES


def _packs(changes: Iterable[Change]) -> Iterator[_Pack]:
    pack = _Pack()
    for change in changes:
        if pack.add(change):
            yield pack
            pack = _Pack()
    yield pack


class KeptHistory:
    """See mvcc.history.Changes."""

    excluded: tuple[bytes, ...] = EXCLUDED
    """Prefixes of the keys of which nothing is kept."""
    purges: Sequence[Purge] = ()
    _waited: tuple[int, int] | None = None
    """Where writing and adding stood at the last `check_idle`."""
    _idle = False

    def __init__(self, database: Database, worker: Worker) -> None:
        """`worker` is whose thread uses the database beside this one."""
        self._database = database
        self._worker = worker
        self._waiting: deque[Iterator[_Pack]] = deque()
        self._open = _Pack()
        """The latest changes; those that are `_waiting` came before."""
        self._behind = False
        self._most_bytes, self._most_age = HISTORY_BYTES, HISTORY_AGE
        self.wanted = True
        self._measure()

    def _measure(self) -> None:
        rows = list(self._row_spans())
        packed = self._database.query("SELECT last, length(changes), at FROM history_packed")
        self._packed = len(packed)
        self._wrote = monotonic()
        self._spans = deque(_Written(*span) for span in sorted([*rows, *packed]))
        self.size = sum(span.size for span in self._spans)
        self._first = 1
        self._next = self._spans[-1].last + 1 if self._spans else 1

    def _row_spans(self) -> Iterator[tuple[int, int, int]]:
        """Cut the rows into spans of bounded size. GROUP BY would sort them with their values."""
        query, last = self._database.query, 0
        while first := query("SELECT min(number) FROM history WHERE number > ?", (last,))[0][0]:
            window = (first, first + _DUE_ROWS - 1)
            source = "FROM history WHERE number BETWEEN ? AND ?"
            totals = f"SELECT max(number), sum({_ROW_SIZE}), max(at) {source}"
            last, size, at = query(totals, window)[0]
            if size <= _DUE_BYTES:
                yield last, size, at
                continue
            size = 0
            for number, more, at in query(f"SELECT number, {_ROW_SIZE}, at {source}", window):
                size += more
                if size >= _DUE_BYTES or number == last:
                    yield number, size, at
                    size = 0

    def keep(self, size: int, age: int) -> None:
        """Keep so many bytes of changes, and none older than the last one by `age` nanoseconds.

        0 of either keeps none.
        """
        self._most_bytes, self._most_age = size if age else 0, age
        self.wanted = self._most_bytes > 0
        if not self.wanted and self._spans:
            with suppress(StorageFull):  # none is returned, and the next start deletes them
                self.replace(())

    def _hides(self, change: Change) -> bool:
        """Whether a change is of an excluded key, or was purged."""
        if change.key.startswith(self.excluded):
            return True
        return bool(self.purges) and any(purge.covers(change) for purge in self.purges)

    def _visible(self, changes: Iterable[Change]) -> Iterator[Change]:
        return filterfalse(self._hides, changes)

    @property
    def latest(self) -> int:
        return self._spans[-1].at if self._spans else 0

    def add(self, change: Change) -> None:
        if not change.key.startswith(self.excluded) and self._open.add(change):
            self._close()

    def add_all(self, changes: Iterator[Change]) -> None:
        changes = self._visible(changes)
        if any(map(self._open.add, changes)):  # what does not fit is encoded when it is written
            self._close()
            self._waiting.append(_packs(changes))

    def _close(self) -> None:
        self._waiting.append(iter((self._open,)))
        self._open = _Pack()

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
        size = sum(len(one.key) + len(one.before or b"") + _ROW_BYTES for one in changes)
        with self._database.transaction(size) as connection:
            self._delete(connection, span)
            _write_rows(connection, span[1] - len(changes) + 1, changes)
        at = self._position(span)
        assert at is not None
        self.size += size - self._spans[at].size
        self._spans[at].size = size

    def spans(self) -> Sequence[Span]:
        found, first = [], self._first
        for span in self._spans if self.wanted else ():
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
        if not self._packed:
            return []
        found: list[Change] = []
        sql = "SELECT last, changes, crc FROM history_packed WHERE last BETWEEN ? AND ?"
        for last, changes, crc in self._database.query(f"{sql} ORDER BY last", span):
            if crc != crc32(changes, last & 0xFFFFFFFF):
                raise damaged(self._database.path, f"its history up to {last} is not whole")
            found += _decode(changes)
        return found

    def _select(self, where: str, values: Sequence[object]) -> list[Change]:
        if self._worker.is_elsewhere:
            raise Busy
        rows = self._database.query(f"SELECT * FROM history WHERE {where}", values)
        found = []
        for number, api, revision, at, by, action, key, since, before, crc in rows:
            change = Change(api, revision, at, by, action, _raw(key), since, _raw(before))
            if crc != _checksum(number, change):
                raise damaged(self._database.path, f"change {number} of its history is not whole")
            found.append(change)
        return found

    def replace(self, changes: Iterable[Sequence[Change]]) -> None:
        with self._database.transaction() as connection:
            connection.execute("DELETE FROM history")
            connection.execute("DELETE FROM history_packed")
        self._waiting.clear()
        self._open = _Pack()
        self._behind = False
        self._measure()
        for some in changes if self.wanted else ():
            self._waiting.extend(iter((pack,)) for pack in _packs(self._visible(some)))
            # On a full disk they wait in memory: history must not keep a member from catching up.
            with suppress(StorageFull):
                if self._database.checkpoint_due:
                    self._database.checkpoint()
                while self._waiting:
                    with self._database.transaction() as connection:
                        self.write(connection)

    # Writing.

    @property
    def waits(self) -> bool:
        """Whether anything waits to be written."""
        return bool(self._waiting or self._open.count)

    @property
    def due(self) -> bool:
        """Whether enough waits to be written."""
        return bool(self._waiting)

    @property
    def crowded(self) -> bool:
        """Whether more waits than an append writes, or no append comes to write it."""
        return self._behind or len(self._waiting) > _SLICE or self._idle

    def check_idle(self) -> None:
        """Have what waits written if nothing was added or written since the last call."""
        now = (self._next, self._open.count) if self.wanted and self.waits else None
        self._idle = now is not None and now == self._waited
        self._waited = now

    def write(self, connection: sqlite3.Connection) -> None:
        """Write what waits, or a slice of it, in the caller's transaction."""
        left, self._idle = _SLICE, False
        if not self._waiting and self._open.count:
            self._close()
        while left and self._waiting:
            if (pack := next(self._waiting[0], None)) is None:
                self._waiting.popleft()
            else:
                self._database.on_rollback(partial(self._waiting.appendleft, iter((pack,))))
                self._insert(connection, pack)
                left -= 1
        self._behind = bool(self._waiting)

    def insert(self, connection: sqlite3.Connection, changes: Iterable[Change]) -> None:
        """Write these in the caller's transaction, and delete what there is no room for."""
        for pack in _packs(self._visible(changes)):
            self._insert(connection, pack)

    def _insert(self, connection: sqlite3.Connection, pack: _Pack) -> None:
        if not pack.count:
            return
        last, data = self._next + pack.count - 1, pack.data
        data[1:5] = pack.count.to_bytes(4)  # the length in the array's head
        row = (last, pack.at, data, crc32(data, last & 0xFFFFFFFF))
        connection.execute("INSERT INTO history_packed VALUES (?, ?, ?, ?)", row)
        self._database.count(len(data))
        self._restore_counters_on_rollback()
        self._next, self._wrote = last + 1, monotonic()
        self._packed += 1
        self.size += len(data)
        self._spans.append(_Written(last, len(data), pack.at))
        self._database.on_rollback(self._spans.pop)
        self._expire(connection, pack.at - self._most_age)

    def _expire(self, connection: sqlite3.Connection, oldest: int) -> None:
        """Delete the spans that end before the time `oldest`, and those beyond the size limit."""
        last = 0
        while self._spans and (self.size > self._most_bytes or self._spans[0].at < oldest):
            span = self._spans.popleft()
            self._database.on_rollback(partial(self._spans.appendleft, span))
            self.size -= span.size
            last = span.last
        if last:
            self._delete(connection, (self._first, last))
            self._first = last + 1

    def _restore_counters_on_rollback(self) -> None:
        counters = self._first, self._next, self._packed, self.size

        def restore() -> None:
            self._first, self._next, self._packed, self.size = counters

        self._database.on_rollback(restore)

    def _delete(self, connection: sqlite3.Connection, span: Span) -> None:
        self._restore_counters_on_rollback()
        connection.execute("DELETE FROM history WHERE number BETWEEN ? AND ?", span)
        sql = "DELETE FROM history_packed WHERE last BETWEEN ? AND ?"
        self._packed -= connection.execute(sql, span).rowcount

    @property
    def has_time(self) -> bool:
        """Whether `unpack` has something to do, and nothing else comes."""
        return self._packed > 0 and monotonic() - self._wrote > IDLE_SECONDS

    def unpack(self, connection: sqlite3.Connection) -> None:
        """Make rows of the oldest that are none."""
        last = connection.execute("SELECT min(last) FROM history_packed").fetchone()[0]
        changes = self._unpacked((last, last))
        self._delete(connection, (last, last))
        self._wrote = monotonic() - IDLE_SECONDS * (1 - _REST)
        _write_rows(connection, last - len(changes) + 1, changes)
        self._database.count(sum(len(one.before or b"") + _ROW_BYTES for one in changes))


def _write_rows(connection: sqlite3.Connection, first: int, changes: Sequence[Change]) -> None:
    rows = []
    for number, change in enumerate(changes, first):
        *head, key, since, before = msgspec.structs.astuple(change)
        rows.append((number, *head, _shown(key), since, _shown(before), _checksum(number, change)))
    insert_rows(connection, "history", rows)


def _checksum(number: int, change: Change) -> int:
    fields = f"{number} {change.api} {change.revision} {change.at} {change.since} {change.action}"
    return crc32(change.before or b"", crc32(change.key, crc32((fields + change.by).encode())))


def _shown(value: bytes | None) -> _Shown:
    try:
        return None if value is None else value.decode()
    except UnicodeDecodeError:
        return value


def _raw(value: _Shown) -> bytes:
    return value.encode() if isinstance(value, str) else value  # type: ignore[return-value]
