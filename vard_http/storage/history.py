"""The latest changes of keys, in the table `history` (see mvcc/history.py).

They wait, encoded, until some hundred are written with an append of the log: no sync is theirs.
What a crash takes is in the log still, and is told again. Under load they are written as one value
in `history_packed`, a tenth of the work, and become rows when there is time. Both tables are read
and cut in spans, each what one write has added, so neither needs an index on disk. Texts are texts
there, for who looks with other tools; keys and values that are not UTF-8 are blobs.
"""

import sqlite3
from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from time import monotonic
from typing import Final
from zlib import crc32

import msgspec

from vard_http.mvcc.history import V2, Change, Span
from vard_http.mvcc.rows import Busy
from vard_http.storage.database import Database, insert_rows
from vard_http.storage.errors import damaged
from vard_http.storage.worker import Worker

HISTORY_BYTES: Final = 64 << 20
HISTORY_AGE: Final = 30 * 24 * 3600 * 10**9

_DUE_ROWS: Final = 512
_DUE_BYTES: Final = 1 << 20
_SLICE: Final = 4
"""Packs that are written at once."""

_ROW_BYTES: Final = 60
"""What a change takes on disk beside its key, value and author."""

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
        sql = (
            "SELECT max(number), sum(length(CAST(key AS BLOB))"
            " + ifnull(length(CAST(before AS BLOB)), 0) + length(by) + ?), max(at)"
            " FROM history GROUP BY number / ? ORDER BY 1"
        )
        rows = self._database.query(sql, (_ROW_BYTES, _DUE_ROWS))
        packed = self._database.query("SELECT last, length(changes), at FROM history_packed")
        self._packed = len(packed)
        self._wrote = monotonic()
        self._spans = deque(_Written(*span) for span in sorted([*rows, *packed]))
        self.size = sum(span.size for span in self._spans)
        self._first = 1
        self._next = self._spans[-1].last + 1 if self._spans else 1

    def keep(self, size: int, age: int) -> None:
        """Keep so many bytes of changes, and none older than the last one by `age` nanoseconds.

        0 of either keeps none.
        """
        self._most_bytes, self._most_age = size if age else 0, age
        self.wanted = self._most_bytes > 0
        if not self.wanted and self._spans:
            self.replace(())

    @property
    def latest(self) -> int:
        return self._spans[-1].at if self._spans else 0

    def add(self, change: Change) -> None:
        if self._open.add(change):
            self._close()

    def add_all(self, changes: Iterator[Change]) -> None:
        if any(map(self._open.add, changes)):  # what does not fit is encoded when it is written
            self._close()
            self._waiting.append(_packs(changes))

    def _close(self) -> None:
        self._waiting.append(iter((self._open,)))
        self._open = _Pack()

    def resume(self, index: int) -> int:
        for span in reversed(self.spans()):
            changes = self.read(span)[::-1]
            last = max((change.revision for change in changes if change.api == V2), default=0)
            if last >= index:
                whole = [one for one in changes if one.api != V2 or one.revision < last]
                with self._database.transaction() as connection:
                    self._delete(connection, span)
                    _write_rows(connection, span[0], whole)
                return last - 1
            if last:
                return last
        return 0

    def spans(self) -> Sequence[Span]:
        found, first = [], self._first
        for span in self._spans:
            found.append((first, span.last))
            first = span.last + 1
        return found

    def read(self, span: Span, api: int = 0, first: bytes = b"", end: bytes = b"") -> list[Change]:
        where, values = "number BETWEEN ? AND ?", (*span, api, first, end)
        if not api:
            rows = self._select(f"{where} ORDER BY number DESC", span)
            return [*reversed(self._unpacked(span)), *rows]
        where += " AND api = ? AND CAST(key AS BLOB) >= ? AND CAST(key AS BLOB) < ?"
        rows = self._select(f"{where} ORDER BY number DESC", values)
        packed = reversed(self._unpacked(span))
        return [*(one for one in packed if one.api == api and first <= one.key < end), *rows]

    def first(self, api: int) -> Change | None:
        if found := self._select("api = ? ORDER BY number LIMIT 1", (api,)):
            return found[0]
        spans = self.spans() if self._packed else ()
        return next((one for span in spans for one in self._unpacked(span) if one.api == api), None)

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
        self._measure()
        for some in changes if self.wanted else ():
            with self._database.transaction() as connection:
                self.insert(connection, some)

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
        """Whether more waits than is written at once."""
        return self._behind or len(self._waiting) > _SLICE

    def write(self, connection: sqlite3.Connection) -> None:
        """Write what waits, or a slice of it, in the caller's transaction."""
        left = _SLICE
        if not self._waiting:
            self._close()
        while left and self._waiting:
            if (pack := next(self._waiting[0], None)) is None:
                self._waiting.popleft()
            else:
                self._insert(connection, pack)
                left -= 1
        self._behind = bool(self._waiting)

    def insert(self, connection: sqlite3.Connection, changes: Iterable[Change]) -> None:
        """Write these in the caller's transaction, and delete what there is no room for."""
        for pack in _packs(changes):
            self._insert(connection, pack)

    def _insert(self, connection: sqlite3.Connection, pack: _Pack) -> None:
        if not pack.count:
            return
        self._next += pack.count
        self._wrote = monotonic()
        last, data = self._next - 1, pack.data
        data[1:5] = pack.count.to_bytes(4)
        row = (last, pack.at, data, crc32(data, last & 0xFFFFFFFF))
        connection.execute("INSERT INTO history_packed VALUES (?, ?, ?, ?)", row)
        self._database.count(len(data))
        self._packed += 1
        self.size += len(data)
        self._spans.append(_Written(last, len(data), pack.at))
        oldest, last = pack.at - self._most_age, 0
        while self._spans and (self.size > self._most_bytes or self._spans[0].at < oldest):
            span = self._spans.popleft()
            self.size -= span.size
            last = span.last
        if last:
            self._delete(connection, (self._first, last))
            self._first = last + 1

    def _delete(self, connection: sqlite3.Connection, span: Span) -> None:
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
        connection.execute("DELETE FROM history_packed WHERE last = ?", (last,))
        self._packed -= 1
        self._wrote = monotonic() - IDLE_SECONDS * (1 - _REST)
        _write_rows(connection, last - len(changes) + 1, changes)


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
