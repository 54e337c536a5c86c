"""`SqliteKeyHistory`, which decides what the key history keeps and shows, and when it is written.

A few hundred changes are written together with a log append, which saves an fsync, or on their own
when the member is idle.

Changes of excluded keys (--history-exclude) and purged changes (`vardctl history purge`) are
neither written nor returned. Those that are already in the tables stay there, unread, until `scrub`
or the retention limits remove them.
"""

import math
import sqlite3
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from functools import cache, partial
from itertools import filterfalse
from typing import Final

import msgspec

from vard_http._statemachine.key_history import (
    V3,
    Change,
    DeletionLimits,
    HistoryRules,
    Purge,
    Span,
)
from vard_http._statemachine.mvcc.keys.ages import FUTURE_NANOSECONDS
from vard_http._storage.database import Database
from vard_http._storage.errors import StorageFull
from vard_http._storage.history.buffer import Batch, ChangeBuffer, encode_batches
from vard_http._storage.history.tables import HistoryTables
from vard_http._undo.moments import latest_time
from vard_http._util import clocks

# These are the default retention limits: 64 MiB and 30 days.
HISTORY_BYTES: Final = 64 << 20
HISTORY_AGE_NANOSECONDS: Final = 30 * 24 * 3600 * 10**9

_BATCHES_PER_WRITE: Final = 4


class SqliteKeyHistory:
    """Implements the KeyHistory protocol with a `ChangeBuffer` and `HistoryTables`."""

    def __init__(self, database: Database) -> None:
        self._database = database
        self.tables = HistoryTables(database)
        self.buffer = ChangeBuffer()
        # Every v2 write calls this, so it gets no wrapper.
        self.add = self.buffer.add
        self.add_all = self.buffer.add_all
        self._row_bytes = 0
        """The history in the v3 rows has this size; see `share_limits`."""
        self._now = 0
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

    def attach(self, database: Database) -> None:
        """Continues in `database`. Unless that has the same changes, `overwritten` must follow."""
        self._database = database
        self.tables.attach(database)

    def set_limits(self, size: int, age: int) -> None:
        """Retains at most `size` bytes, and no change that is older than `age` nanoseconds.

        If either limit is 0, the history is disabled and deleted.
        """
        self._max_bytes = size if age else 0
        self._max_age_ns = age
        self.is_enabled = self._max_bytes > 0
        if not self.is_enabled and self.tables.stored_spans:
            # On a full disk the changes stay, but are not returned. The next start deletes them.
            with suppress(StorageFull):
                self.replace(())

    def set_excluded(self, prefixes: Iterable[bytes]) -> None:
        """Sets the prefixes of the keys whose changes are not recorded."""
        self.buffer.excluded = tuple(prefixes)

    @property
    def purges(self) -> Sequence[Purge]:
        return self.buffer.purges

    def set_purges(self, purges: Sequence[Purge]) -> None:
        self.buffer.purges = purges

    @property
    def rules(self) -> HistoryRules:
        row_bytes = self._max_bytes - min(self.tables.size, self._max_bytes // 2)
        deletions = self.deletion_limits if self.is_enabled else DeletionLimits()
        if self.deleted_bytes_that_fit is not None:
            size = min(deletions.max_bytes, self.deleted_bytes_that_fit)
            deletions = msgspec.structs.replace(deletions, max_bytes=size)
        return HistoryRules(
            row_bytes,
            self._max_age_ns,
            self.buffer.excluded,
            self.buffer.purges,
            deletions,
            self.max_rows,
        )

    def share_limits(self, row_bytes: int, now: int) -> None:
        self._row_bytes = row_bytes
        self._now = now
        if self.tables.began_empty and self.tables.lost_until is None:
            # `now` is held back after a jump, and changes may have been missed since then.
            self.tables.lost_until = max(now, clocks.time_ns())

    @property
    def _table_limit_bytes(self) -> int:
        """Returns the tables' share of the limit: half of it, plus what the v3 rows leave."""
        return self._max_bytes - min(self._row_bytes, self._max_bytes // 2)

    def _is_expired(self, now: int) -> bool:
        """Returns whether the oldest span is beyond a limit at the time `now`."""
        if not self.tables.stored_spans:
            return False
        if self.tables.size > self._table_limit_bytes:
            return True
        # A span with a time in the future is at least as old as the next one.
        times = (
            span.at for span in self.tables.stored_spans if span.at <= now + FUTURE_NANOSECONDS
        )
        return next(times, now) < now - self._max_age_ns

    @property
    def expired_before(self) -> int:
        """Returns the time before which changes are too old, in nanoseconds since 1970."""
        return self._now - self._max_age_ns

    def complete_after(self) -> float:
        """Returns a time after which no change is missing or too old, or infinity if unknown."""
        if not self.is_enabled:
            return math.inf
        if any(map(self.age_check(), self.tables.oldest_span()[:1])):
            return self.expired_before
        lost_until = self.tables.lost_until
        return math.inf if lost_until is None else max(lost_until, self.expired_before)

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
        for span in self.tables.spans_since(recent.start):
            for change in self.tables.stored(span):
                if change.api != V3 and latest_time(change.at) in recent:
                    return change.revision
        return math.inf

    def _visible(self, changes: Iterable[Change]) -> Iterator[Change]:
        return filterfalse(self._age_check(self._first_retained), self.buffer.recordable(changes))

    @property
    def size(self) -> int:
        return self.tables.size

    @property
    def latest(self) -> int:
        return self.tables.latest

    def last_time(self, until: int) -> int:
        return self.tables.last_time(until)

    def spans(self) -> Sequence[Span]:
        return self.tables.spans() if self.is_enabled else []

    def resume(self, index: int) -> int:
        # Find the newest span that has a v2 change.
        for span in reversed(self.spans()):
            changes = self.tables.stored(span)
            last = max((change.revision for change in changes if change.api != V3), default=0)
            if last >= index:
                complete = [
                    change for change in changes if change.api == V3 or change.revision < last
                ]
                # On a full disk they stay, and are stored twice. Readers allow for that.
                with suppress(StorageFull):
                    self.tables.rewrite(span, complete, keeps_first=True)
                return last - 1
            if last:
                return last
        return 0

    def scrub(self, span: Span) -> None:
        """Deletes the excluded and the purged changes of a span from the tables.

        A span that has expired, or that `replace` has removed, is ignored.
        """
        if self.tables.position(span) is None:
            return
        changes = self.tables.stored(span)
        visible = list(self._visible(changes))
        if len(visible) < len(changes):
            self.tables.rewrite(span, visible)

    def read(self, span: Span, api: int = 0, first: bytes = b"", end: bytes = b"") -> list[Change]:
        if not api:
            return list(self._visible(reversed(self.tables.stored(span))))
        return list(self._visible(self.read_with_expired(span, api, first, end)))

    def read_with_expired(self, span: Span, api: int, first: bytes, end: bytes) -> list[Change]:
        """Works like `read`, and includes the changes that are too old but still stored."""
        return list(self.buffer.recordable(self.tables.matching(span, api, first, end)))

    def replace(self, changes: Iterable[Sequence[Change]]) -> None:
        with self._database.transaction() as connection:
            self.tables.overwrite(connection, ())
        self.overwritten()
        if not self.is_enabled:
            return
        for chunk in changes:
            self.buffer.pending.extend(
                iter((batch,)) for batch in encode_batches(self.buffer.recordable(chunk))
            )
            # On a full disk they stay in memory: history must not keep a member from catching up.
            with suppress(StorageFull):
                if self._database.checkpoint_due:
                    self._database.checkpoint()
                while self.buffer.pending:
                    with self._database.transaction() as connection:
                        self.write(connection)

    def stage(self, batches: deque[Batch], changes: Sequence[Change]) -> None:
        """Encodes `changes` for `tables.overwrite`, and drops the oldest beyond the limit."""
        batches.extend(
            batch for batch in encode_batches(self.buffer.recordable(changes)) if batch.count
        )
        size = sum([len(batch.data) for batch in batches])
        while size > min(self._max_bytes, self.max_staged_bytes):
            size -= len(batches.popleft().data)

    def overwritten(self) -> None:
        """Starts over after `tables.overwrite` has been committed."""
        self.buffer.clear()
        self._has_leftover = False
        self.replacements += 1
        self.tables.load_spans()
        self.tables.skip_first_number()

    # Writing.

    @property
    def needs_own_write(self) -> bool:
        """Returns whether `write` has work that should not wait for a log append."""
        if self._has_leftover or len(self.buffer.pending) > _BATCHES_PER_WRITE or self._idle:
            return True
        return self._expiry_due

    def check_idle(self) -> None:
        """Requests a write of the pending changes if none was added or written since last time."""
        progress = None
        if self.is_enabled and self.buffer.has_pending:
            progress = (self.tables.next, self.buffer.open_batch.count)
        self._idle = progress is not None and progress == self._last_idle_check
        self._last_idle_check = progress
        self._expiry_due = self._is_expired(self._now)

    def write(self, connection: sqlite3.Connection) -> None:
        """Writes up to _BATCHES_PER_WRITE pending batches in the caller's transaction."""
        self._idle = False
        if not self.buffer.pending and self.buffer.open_batch.count:
            self.buffer.close_batch()
        remaining = _BATCHES_PER_WRITE
        while remaining and self.buffer.pending:
            batch = next(self.buffer.pending[0], None)
            if batch is None:
                self.buffer.pending.popleft()
            else:
                self._database.on_rollback(partial(self.buffer.pending.appendleft, iter((batch,))))
                if batch.count:
                    self.tables.insert(connection, batch)
                    self._expire(connection)
                remaining -= 1
        self._has_leftover = bool(self.buffer.pending)
        if self._expiry_due:
            self._expire(connection)

    def _expire(self, connection: sqlite3.Connection) -> None:
        self.tables.expire(connection, partial(self._is_expired, self._now))
        self._expiry_due = self._is_expired(self._now)
