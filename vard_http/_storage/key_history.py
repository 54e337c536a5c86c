"""Stores v2's key history in SQLite: which key changed, when, and by which client.

mvcc/keys/key_history.py defines the records and the interface. The tables also hold the changes of
v3 keys that version 0.6 or older has compacted, until they expire.

Changes are encoded and buffered in memory. A few hundred are written together with a log append,
which saves an fsync, or on their own when the member is idle. Changes that a crash loses are still
in the log and are recorded again.

Each batch is first written as one blob to the table `history_packed`, which is a tenth of the work
of inserting rows. When the member is idle, the blobs are unpacked into rows of the table `history`.
There, keys and values are stored as text for the benefit of other tools, or as blobs if they are
not UTF-8. Both tables are read and expired in spans, each of which is one batch, so neither needs
an index on disk.

Changes of excluded keys (--history-exclude) and purged changes (`vardctl history purge`) are
neither written nor returned. Those that are already in the tables stay there, unread, until `scrub`
or the retention limits remove them.

The tables hold an unbroken series of the latest changes, because only the oldest spans are deleted.
A series whose earlier changes may be elsewhere, such as a copy of the leader's, is not numbered
from 1. So the first row shows whether anything has been lost.

Like the v3 rows, a running member's changes are held until `release` (revisions.py).

If a transaction rolls back, its changes to the state in memory are undone, so it can be retried.

A backup calls `spans` and `read` while the storage thread writes. A batch only moves from memory to
`history_packed` and on to `history`, so a reader that looks in this order always finds it.
"""

import math
import sqlite3
from bisect import bisect_left
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from functools import cache, partial
from itertools import filterfalse
from operator import attrgetter
from typing import Final, cast
from zlib import crc32

import msgspec

from vard_http._statemachine.key_history import (
    DEFAULT_EXCLUDED_PREFIXES,
    V3,
    Change,
    DeletionLimits,
    HistoryRules,
    Purge,
    Span,
)
from vard_http._statemachine.mvcc.keys.ages import FUTURE_NANOSECONDS
from vard_http._storage.database import Database
from vard_http._storage.errors import StorageFull, damaged
from vard_http._storage.sql import insert_rows
from vard_http._undo.moments import TimedChange, latest_time
from vard_http._util import clocks

# These are the default retention limits: 64 MiB and 30 days.
HISTORY_BYTES: Final = 64 << 20
HISTORY_AGE_NANOSECONDS: Final = 30 * 24 * 3600 * 10**9

# A batch is full when it has this many changes or bytes.
_BATCH_CHANGES: Final = 512
_BATCH_BYTES: Final = 1 << 20

_BATCHES_PER_WRITE: Final = 4

_SPANS_PER_EXPIRY: Final = 4
"""At most this many spans are deleted at a time, which is more than one write adds."""

_ROW_OVERHEAD_BYTES: Final = 60
"""A change takes this much on disk in addition to its key, value and client."""

_ROW_SIZE_SQL: Final = (
    "length(CAST(key AS BLOB)) + ifnull(length(CAST(before AS BLOB)), 0) + length(by)"
    f" + {_ROW_OVERHEAD_BYTES}"
)

IDLE_SECONDS: Final = 1.0
"""Unpacking starts when no batch has been written for this long."""

_UNPACK_PAUSE_FRACTION: Final = 0.09
"""Unpacking a batch takes about 3 ms. It then pauses this fraction of IDLE_SECONDS for reads."""

_ARRAY_HEADER: Final = b"\xdd\0\0\0\0"
"""This is MessagePack's "array 32" marker, followed by a length that is filled in later."""
_ARRAY_LENGTH: Final = slice(1, 5)

_CRC_SEED_MASK: Final = 0xFFFFFFFF

_encode: Final = msgspec.msgpack.Encoder().encode
_encode_into: Final = msgspec.msgpack.Encoder().encode_into
_decode: Final = msgspec.msgpack.Decoder(list[Change]).decode

_Column = str | bytes | None


class _StoredSpan(msgspec.Struct, gc=False):
    """Describes a span on disk: its last number, its size, and a time after all its changes."""

    last: int
    size: int
    at: int


class Batch(msgspec.Struct, gc=False):
    """Accumulates encoded changes as one MessagePack array. `at` is their highest time."""

    data: bytearray = msgspec.field(default_factory=lambda: bytearray(_ARRAY_HEADER))
    count: int = 0
    at: int = 0
    last_at: int = 0

    @property
    def end_time(self) -> int:
        """Returns a time by which all changes were made, even if the last one's clock was slow."""
        return max(self.at, latest_time(self.last_at))

    def add(self, change: Change) -> bool:
        """Appends a change and returns whether the batch is now full."""
        # The offset -1 appends.
        _encode_into(change, self.data, -1)
        self.last_at = change.at
        if change.at > self.at:  # This is several times faster than `max`.
            self.at = change.at
        self.count += 1
        return self.count >= _BATCH_CHANGES or len(self.data) >= _BATCH_BYTES

    def extend(self, changes: Sequence[Change]) -> None:
        """Appends changes that do not fill the batch, with one call of the encoder."""
        # The header of a MessagePack array has one byte for up to 15 items, and then three.
        self.data += _encode(changes)[1 if len(changes) <= 15 else 3 :]
        self.last_at = changes[-1].at
        for change in changes:
            if change.at > self.at:
                self.at = change.at
        self.count += len(changes)


def _encode_batches(changes: Iterable[Change]) -> Iterator[Batch]:
    """Yields `changes` in batches. The last batch may be empty."""
    batch = Batch()
    for change in changes:
        if batch.add(change):
            yield batch
            batch = Batch()
    yield batch


class SqliteKeyHistory:
    """Implements the KeyHistory protocol on the tables `history` and `history_packed`."""

    def __init__(self, database: Database) -> None:
        self._database = database
        self._row_bytes = 0
        """The history in the v3 rows has this size; see `share_limits`."""
        self._now = 0
        self.excluded: tuple[bytes, ...] = DEFAULT_EXCLUDED_PREFIXES
        """Changes of keys with these prefixes are not recorded."""
        self.purges: Sequence[Purge] = ()
        self._pending: deque[Iterator[Batch]] = deque()
        """These batches are waiting to be written. The iterators encode large inputs lazily."""
        self._open_batch = Batch()
        """Holds the latest changes, which follow those in `_pending`."""
        self._held: list[Change | Iterator[Change]] | None = None
        """The arguments of `add` and `add_all` since `release`, or None before its first call."""
        self._held_bytes = 0.0
        """About the size of those. It is infinite if one of them is an iterator."""
        self._uncommitted: dict[int, bytearray] = {}
        """The batches of the open transaction, by their last number."""
        self._has_leftover = False
        """True if the last `write` could not write all pending batches."""
        self._last_idle_check: tuple[int, int] | None = None
        """Records how far writing and adding had come at the last `check_idle`."""
        self._idle = False
        self._expiry_due = False
        """True if time or writes of v3 keys have pushed the oldest span beyond a limit."""
        self._max_bytes = HISTORY_BYTES
        self._max_age_ns = HISTORY_AGE_NANOSECONDS
        self.is_enabled = True
        self.max_rows = 0
        self.deletion_limits = DeletionLimits()
        self.deleted_bytes_that_fit: int | None = None
        """Lowers `deletion_limits` while the disk is short of space."""
        self.max_staged_bytes = math.inf
        """Limits the history of a received snapshot, which is in memory until it is installed."""
        self.replacements = 0
        """Counts the calls of `overwritten`, after which a reader's spans mean other changes."""
        self._load_spans()

    def _load_spans(self) -> None:
        """Initializes the state that mirrors the tables."""
        unpacked = [
            (last, size, max(at, latest_time(self._time_of_row(last))))
            for last, size, at in self._row_spans()
        ]
        packed = self._database.query("SELECT last, length(changes), at FROM history_packed")
        self._packed_count = len(packed)
        self._last_write_time = clocks.monotonic()
        self._spans = deque(_StoredSpan(*span) for span in sorted([*unpacked, *packed]))
        self.size = sum(span.size for span in self._spans)
        self._first = 1
        """The oldest span starts at this number."""
        self._next = self._spans[-1].last + 1 if self._spans else 1
        """The next change that is written gets this number."""
        self._lost_until: int | None = None
        """No change after this time is missing. It is None while that time is unknown."""
        self._began_empty = not self._spans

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
            window = (first, first + _BATCH_CHANGES - 1)
            last, size, at = query(totals_sql, window)[0]
            if size <= _BATCH_BYTES:
                yield last, size, at
                continue
            # The window has large values, so it is divided by size.
            size = 0
            highest = 0
            for number, row_size, at in query(sizes_sql, window):
                size += row_size
                highest = max(highest, at)
                if size >= _BATCH_BYTES or number == last:
                    yield number, size, highest
                    size = highest = 0

    def set_limits(self, size: int, age: int) -> None:
        """Retains at most `size` bytes, and no change that is older than `age` nanoseconds.

        If either limit is 0, the history is disabled and deleted.
        """
        self._max_bytes = size if age else 0
        self._max_age_ns = age
        self.is_enabled = self._max_bytes > 0
        if not self.is_enabled and self._spans:
            # On a full disk the changes stay, but are not returned. The next start deletes them.
            with suppress(StorageFull):
                self.replace(())

    def set_excluded(self, prefixes: Iterable[bytes]) -> None:
        """Sets the prefixes of the keys whose changes are not recorded."""
        self.excluded = tuple(prefixes)

    def set_purges(self, purges: Sequence[Purge]) -> None:
        self.purges = purges

    @property
    def rules(self) -> HistoryRules:
        row_bytes = self._max_bytes - min(self.size, self._max_bytes // 2)
        deletions = self.deletion_limits if self.is_enabled else DeletionLimits()
        if self.deleted_bytes_that_fit is not None:
            size = min(deletions.max_bytes, self.deleted_bytes_that_fit)
            deletions = msgspec.structs.replace(deletions, max_bytes=size)
        return HistoryRules(
            row_bytes, self._max_age_ns, self.excluded, self.purges, deletions, self.max_rows
        )

    def share_limits(self, row_bytes: int, now: int) -> None:
        self._row_bytes = row_bytes
        self._now = now
        if self._began_empty and self._lost_until is None:
            # `now` is held back after a jump, and changes may have been missed since then.
            self._lost_until = max(now, clocks.time_ns())

    @property
    def _table_limit_bytes(self) -> int:
        """Returns the tables' share of the limit: half of it, plus what the v3 rows leave."""
        return self._max_bytes - min(self._row_bytes, self._max_bytes // 2)

    def _is_expired(self, now: int) -> bool:
        """Returns whether the oldest span is beyond a limit at the time `now`."""
        if not self._spans:
            return False
        if self.size > self._table_limit_bytes:
            return True
        # A span with a time in the future is at least as old as the next one.
        times = (span.at for span in self._spans if span.at <= now + FUTURE_NANOSECONDS)
        return next(times, now) < now - self._max_age_ns

    @property
    def expired_before(self) -> int:
        """Returns the time before which changes are too old, in nanoseconds since 1970."""
        return self._now - self._max_age_ns

    def first_recorded(self) -> Change | None:
        """Returns the change with the number 1, even if it is hidden, or None if that is gone."""
        packed = self._read_packed((1, self._spans[0].last)) if self._spans else []
        if packed and len(packed) == self._spans[0].last:
            return packed[0]
        return next(iter(self._select("number = 1", ())), None)

    def complete_after(self) -> float:
        """Returns a time after which no change is missing or too old, or infinity if unknown."""
        if not self.is_enabled:
            return math.inf
        if any(map(self.age_check(), self._oldest_span()[:1])):
            return self.expired_before
        return math.inf if self._lost_until is None else max(self._lost_until, self.expired_before)

    def _oldest_span(self) -> list[Change]:
        return self._stored((self._first, self._spans[0].last)) if self._spans else []

    def age_check(self) -> Callable[[Change], bool]:
        """Returns a function that says whether a stored change is too old, without a read.

        A span is deleted only when all of its changes are. A v2 change is too old only if all
        earlier ones are, so that a slow clock leaves no hole in the series.
        """
        # Until the first sweep has reported the time, nothing is too old.
        first_retained = self._first_retained() if self._now else 0
        return self._age_check(lambda: first_retained)

    def _age_check(self, find_first_retained: Callable[[], float]) -> Callable[[Change], bool]:
        limit = self.expired_before
        first_retained = cache(find_first_retained)
        return lambda change: (
            latest_time(change.at) < limit
            and (change.api == V3 or change.revision < first_retained())
        )

    def _first_retained(self) -> float:
        """Returns the first v2 index whose change is not too old, or infinity."""
        recent = range(self.expired_before, self._now + FUTURE_NANOSECONDS)
        first = self._first
        for span in self._spans.copy():
            for change in self._stored((first, span.last)) if span.at >= recent.start else ():
                if change.api != V3 and latest_time(change.at) in recent:
                    return change.revision
            first = span.last + 1
        return math.inf

    def _is_excluded_or_purged(self, change: Change) -> bool:
        if change.key.startswith(self.excluded):
            return True
        return bool(self.purges) and any(purge.covers(change) for purge in self.purges)

    def _recordable(self, changes: Iterable[Change]) -> Iterator[Change]:
        return filterfalse(self._is_excluded_or_purged, changes)

    def _visible(self, changes: Iterable[Change]) -> Iterator[Change]:
        return filterfalse(self._age_check(self._first_retained), self._recordable(changes))

    @property
    def latest(self) -> int:
        return self._spans[-1].at if self._spans else 0

    def last_time(self, until: int) -> int:
        earlier = [position for position, span in enumerate(self._spans) if span.at <= until]
        count = earlier[-1] + 1 if earlier else 0
        times = [self._spans[count - 1].at if count else 0]
        for following in self.spans()[count : count + 1]:
            times += (change.at for change in self._stored(following) if change.at <= until)
        return max(times)

    def add(self, change: Change) -> None:
        if change.key.startswith(self.excluded):
            return
        if self._held is not None:
            self._held.append(change)
            self._held_bytes += len(change.key) + len(change.before or b"") + len(change.by)
        elif self._open_batch.add(change):
            self._close_batch()

    def add_all(self, changes: Iterator[Change]) -> None:
        if self._held is None:
            self._buffer_all(changes)
        else:
            self._held.append(changes)
            self._held_bytes = math.inf

    def release(self) -> None:
        """Lets the changes so far be written, and holds all later ones until the next call."""
        held = self._held
        self._held = []
        if not held:
            return
        batch = self._open_batch
        size = len(batch.data) + self._held_bytes + len(held) * _ROW_OVERHEAD_BYTES
        self._held_bytes = 0
        if size < _BATCH_BYTES and batch.count + len(held) < _BATCH_CHANGES:
            batch.extend(cast("list[Change]", held))
            return
        for each in held:
            if not isinstance(each, Change):
                self._buffer_all(each)
            elif self._open_batch.add(each):
                self._close_batch()

    def _buffer_all(self, changes: Iterator[Change]) -> None:
        changes = self._recordable(changes)
        # `any` stops when the open batch is full. The rest is encoded later, as it is written.
        if any(map(self._open_batch.add, changes)):
            self._close_batch()
            self._pending.append(_encode_batches(changes))

    def _close_batch(self) -> None:
        self._pending.append(iter((self._open_batch,)))
        self._open_batch = Batch()

    def resume(self, index: int) -> int:
        # Find the newest span that has a v2 change.
        for span in reversed(self.spans()):
            changes = self._stored(span)
            last = max((change.revision for change in changes if change.api != V3), default=0)
            if last >= index:
                complete = [
                    change for change in changes if change.api == V3 or change.revision < last
                ]
                # On a full disk they stay, and are stored twice. Readers allow for that.
                with suppress(StorageFull):
                    self._rewrite(span, complete, keeps_first=True)
                return last - 1
            if last:
                return last
        return 0

    def skip_first_number(self) -> None:
        """Notes that there have been changes before those that empty tables will get."""
        if not self._spans:
            self._next = max(self._next, 2)

    def scrub(self, span: Span) -> None:
        """Deletes the excluded and the purged changes of a span from the tables.

        A span that has expired, or that `replace` has removed, is ignored.
        """
        if self._position(span) is None:
            return
        changes = self._stored(span)
        visible = list(self._visible(changes))
        if len(visible) < len(changes):
            self._rewrite(span, visible)

    def _position(self, span: Span) -> int | None:
        """Returns the index of a span in `_spans`, or None if there is no such span."""
        _, last = span
        index = bisect_left(self._spans, last, key=attrgetter("last"))
        if index == len(self._spans):
            return None
        first = self._spans[index - 1].last + 1 if index else self._first
        return index if (first, self._spans[index].last) == span else None

    def _rewrite(self, span: Span, changes: Sequence[Change], keeps_first: bool = False) -> None:
        """Replaces the changes of a span with a subset of them, which is written unpacked.

        They get the span's last numbers. With `keeps_first`, the number 1 stays in use.
        """
        _, last = span
        first = last - len(changes) + 1
        if keeps_first and self._position(span) == 0 and self.first_recorded():
            first = 1
        size = sum(
            len(change.key) + len(change.before or b"") + _ROW_OVERHEAD_BYTES for change in changes
        )
        with self._database.transaction(size) as connection:
            self._delete(connection, span)
            _write_rows(connection, first, changes)
        index = self._position(span)
        assert index is not None
        self.size += size - self._spans[index].size
        self._spans[index].size = size

    def spans(self) -> Sequence[Span]:
        if not self.is_enabled:
            return []
        spans = []
        first = self._first
        for span in self._spans.copy():
            spans.append((first, span.last))
            first = span.last + 1
        return spans

    def read(self, span: Span, api: int = 0, first: bytes = b"", end: bytes = b"") -> list[Change]:
        if not api:
            return list(self._visible(reversed(self._stored(span))))
        return list(self._visible(self.read_with_expired(span, api, first, end)))

    def read_with_expired(self, span: Span, api: int, first: bytes, end: bytes) -> list[Change]:
        """Works like `read`, and includes the changes that are too old but still stored."""
        where = "number BETWEEN ? AND ? AND api = ?"
        where += " AND CAST(key AS BLOB) >= ? AND CAST(key AS BLOB) < ? ORDER BY number DESC"
        packed = self._read_packed(span)[::-1]
        rows = self._select(where, (*_before(packed, span), api, first, end))
        matching = (change for change in packed if change.api == api and first <= change.key < end)
        return list(filterfalse(self._is_excluded_or_purged, (*matching, *rows)))

    def times(self, span: Span, api: int) -> list[TimedChange]:
        """Returns the times of a span's writes of one API in order, including the hidden ones."""
        packed = self._read_packed(span)
        sql = "SELECT revision, at FROM history WHERE number BETWEEN ? AND ? AND api = ?"
        times = set(self._database.read(sql, (*_before(packed, span), api)))
        times.update((change.revision, change.at) for change in packed if change.api == api)
        return [TimedChange(*each) for each in sorted(times)]

    def _stored(self, span: Span) -> list[Change]:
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

    def replace(self, changes: Iterable[Sequence[Change]]) -> None:
        with self._database.transaction() as connection:
            self.overwrite(connection, ())
        self.overwritten()
        if not self.is_enabled:
            return
        for chunk in changes:
            self._pending.extend(
                iter((batch,)) for batch in _encode_batches(self._recordable(chunk))
            )
            # On a full disk they stay in memory: history must not keep a member from catching up.
            with suppress(StorageFull):
                if self._database.checkpoint_due:
                    self._database.checkpoint()
                while self._pending:
                    with self._database.transaction() as connection:
                        self.write(connection)

    def stage(self, batches: deque[Batch], changes: Sequence[Change]) -> None:
        """Encodes `changes` for `overwrite`, and drops the oldest batches beyond the limit."""
        batches.extend(batch for batch in _encode_batches(self._recordable(changes)) if batch.count)
        size = sum([len(batch.data) for batch in batches])
        while size > min(self._max_bytes, self.max_staged_bytes):
            size -= len(batches.popleft().data)

    def overwrite(self, connection: sqlite3.Connection, batches: Iterable[Batch]) -> None:
        """Replaces the history in the caller's transaction. `overwritten` must follow it."""
        connection.execute("DELETE FROM history")
        connection.execute("DELETE FROM history_packed")
        last = 1
        for batch in batches:
            last += batch.count
            self._insert_packed(connection, batch, last)

    def overwritten(self) -> None:
        self._pending.clear()
        if self._held:
            self._held.clear()
        self._open_batch = Batch()
        self._has_leftover = False
        self.replacements += 1
        self._load_spans()
        self.skip_first_number()

    # Writing.

    @property
    def has_pending(self) -> bool:
        """Returns whether any change is waiting to be written."""
        return bool(self._held) or self.has_released

    @property
    def has_released(self) -> bool:
        """Works like `has_pending`, without the held changes."""
        return bool(self._pending or self._open_batch.count)

    @property
    def due(self) -> bool:
        """Returns whether enough is waiting to be written with the next log append."""
        return bool(self._pending)

    @property
    def needs_own_write(self) -> bool:
        """Returns whether `write` has work that should not wait for a log append."""
        if self._has_leftover or len(self._pending) > _BATCHES_PER_WRITE or self._idle:
            return True
        return self._expiry_due

    def check_idle(self) -> None:
        """Requests a write of the pending changes if none was added or written since last time."""
        progress = None
        if self.is_enabled and self.has_pending:
            progress = (self._next, self._open_batch.count)
        self._idle = progress is not None and progress == self._last_idle_check
        self._last_idle_check = progress
        self._expiry_due = self._is_expired(self._now)

    def write(self, connection: sqlite3.Connection) -> None:
        """Writes up to _BATCHES_PER_WRITE pending batches in the caller's transaction."""
        self._idle = False
        if not self._pending and self._open_batch.count:
            self._close_batch()
        remaining = _BATCHES_PER_WRITE
        while remaining and self._pending:
            batch = next(self._pending[0], None)
            if batch is None:
                self._pending.popleft()
            else:
                self._database.on_rollback(partial(self._pending.appendleft, iter((batch,))))
                self._insert(connection, batch)
                remaining -= 1
        self._has_leftover = bool(self._pending)
        if self._expiry_due:
            self._expire(connection, self._now)
            self._expiry_due = self._is_expired(self._now)

    def _insert(self, connection: sqlite3.Connection, batch: Batch) -> None:
        if not batch.count:
            return
        last = self._next + batch.count - 1
        data = batch.data
        self._insert_packed(connection, batch, last)
        self._uncommitted[last] = data
        self._database.on_commit(self._uncommitted.clear)
        self._database.on_rollback(self._uncommitted.clear)
        self._restore_counters_on_rollback()
        self._next = last + 1
        self._last_write_time = clocks.monotonic()
        self._packed_count += 1
        self.size += len(data)
        self._spans.append(_StoredSpan(last, len(data), batch.end_time))
        self._database.on_rollback(self._spans.pop)
        self._expire(connection, self._now)

    def _insert_packed(self, connection: sqlite3.Connection, batch: Batch, last: int) -> None:
        data = batch.data
        data[_ARRAY_LENGTH] = batch.count.to_bytes(4)
        row = (last, batch.end_time, data, _batch_checksum(last, data))
        connection.execute("INSERT INTO history_packed VALUES (?, ?, ?, ?)", row)
        self._database.count_written(len(data))

    def _expire(self, connection: sqlite3.Connection, now: int) -> None:
        """Deletes some of the spans that are beyond the limits at the time `now`."""
        self._restore_counters_on_rollback()
        last = 0
        for _ in range(_SPANS_PER_EXPIRY):
            if not self._is_expired(now):
                break
            span = self._spans.popleft()
            self._database.on_rollback(partial(self._spans.appendleft, span))
            self.size -= span.size
            last = span.last
            self._lost_until = max(self._lost_until or 0, span.at)
        if last:
            self._expiry_due = self._is_expired(now)
            self._delete(connection, (self._first, last))
            self._first = last + 1

    def _restore_counters_on_rollback(self) -> None:
        counters = (self._first, self._next, self._packed_count, self.size)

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
        """Returns whether there is a packed batch and the history has been idle long enough."""
        return self._packed_count > 0 and clocks.monotonic() - self._last_write_time > IDLE_SECONDS

    def unpack(self, connection: sqlite3.Connection) -> None:
        """Converts the oldest packed batch into rows of the table `history`."""
        last = connection.execute("SELECT min(last) FROM history_packed").fetchone()[0]
        changes = self._read_packed((last, last))
        self._delete(connection, (last, last))
        # Backdate the last write, so that `should_unpack` is true again after a short pause.
        self._last_write_time = clocks.monotonic() - IDLE_SECONDS * (1 - _UNPACK_PAUSE_FRACTION)
        _write_rows(connection, last - len(changes) + 1, changes)
        size = sum(len(change.before or b"") + _ROW_OVERHEAD_BYTES for change in changes)
        self._database.count_written(size)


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
