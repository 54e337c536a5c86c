"""Drives the work that follows a compaction, in the background.

Applying a Compact request only records the revision. The compactor derives its work from the
store's state, so it also finishes what a restart, a snapshot or a long read has interrupted,
without waiting for another write.

It alternates between sweeping the index, which finds the rows to drop (mvcc/keys/obsolete.py), and
deleting these in the storage thread. Both are done in slices of about a millisecond, which grow
under load.

A row is the stored form of one change of one v3 key (mvcc/keys/rows.py).
"""

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Final

from vard_http._replica import ServerReplica
from vard_http._replica.maintenance.free_space import start_cleanup
from vard_http._replica.maintenance.history_limits import (
    fit_deleted_keys_to_disk,
    fit_deleted_keys_to_memory,
)
from vard_http._statemachine.mvcc.keys.ages import AgingClock
from vard_http._statemachine.mvcc.log.apply import SWEEP_SLICE_ROWS, V3Applier
from vard_http._storage import StorageError
from vard_http._util.logger import Logger
from vard_http._util.memory_limit import MemoryLimit, index_bytes

log = Logger("compaction")

RETRY_SECONDS: Final = 5.0
"""A deletion that has failed, as on a full disk, is retried after this long."""

REST_SECONDS: Final = 0.001
"""A request takes several iterations of the event loop, and must not wait for a slice in each."""

_WARNING_INTERVAL_SECONDS: Final = 600

_URGENT_SHARE: Final = 1 / 32
"""Once unswept rows take this share of a memory limit, slices have their full size."""

_MAX_HELD_SHARE: Final = 1 / 2
"""Reads are aborted once the rows that they hold take this share of a memory limit."""

MIN_SLICE_ROWS: Final = 200
SWEPT_ROWS_PER_NEW_ROW: Final = 8
"""A slice grows with the rows written since the last one, so that the sweep outpaces the writes."""


class Compactor:
    """Finds and drops compacted rows (a sweep) in slices, between which the event loop runs."""

    def __init__(
        self,
        replica: ServerReplica,
        applier: V3Applier,
        memory_limit: MemoryLimit | None = None,
        v2_bytes: Callable[[], int] = lambda: 0,
        is_awaited: Callable[[], bool] = lambda: False,
    ) -> None:
        """`is_awaited` returns whether the member applies no entry until the sweep has advanced."""
        self._v2_bytes = v2_bytes
        self._is_awaited = is_awaited
        self._memory_limit = memory_limit or MemoryLimit(replica.settings.memory_limit_bytes)
        self._replica = replica
        self._applier = applier
        self._loop = asyncio.get_running_loop()
        self._aging_clock = AgingClock(applier.last_change_time)
        self._scheduled = False
        self._is_subtracting = False
        self._closed = False
        self._next_warning_at = 0.0
        self._next_memory_warning_at = 0.0
        self._next_row = 0
        """The store's next row number at the last slice."""
        self._waiting: list[tuple[int, Callable[[], None]]] = []
        """Each callback is stored with the compaction revision that it waits for."""
        self._held_back: tuple[int, float] | None = None
        """If readers block a compaction, this has its revision and the time when that began."""

    def wake(self) -> None:
        """Schedules a sweep, unless one is running."""
        if not self._scheduled:
            self._scheduled = True
            self._loop.call_soon(self._work)

    def tick(self) -> None:
        """Fits the history to the disk. A read that was blocking a sweep may have finished, too."""
        now = self._replica.clock.monotonic()
        is_short = fit_deleted_keys_to_disk(self._replica, self._applier.store)
        if is_short and now >= self._next_warning_at:
            self._next_warning_at = now + _WARNING_INTERVAL_SECONDS
            log.warning("the disk is short of space: dropping deleted keys from the history early")
        if now >= self._next_memory_warning_at and self._is_awaited():
            self._next_memory_warning_at = now + _WARNING_INTERVAL_SECONDS
            log.warning(
                "the memory for keys is full: requests wait until deleted keys are freed",
                advice="if this lasts, end any backup or snapshot download from this member, and"
                " raise the memory limit",
            )
        self.wake()
        if self._replica.is_writing and not self._is_subtracting:
            self._subtract()

    def when_done(self, done: Callable[[], None]) -> None:
        """Calls `done` once the rows freed by all compactions so far have been swept."""
        self._waiting.append((self._applier.store.revisions.compacted, done))
        self.wake()

    def close(self) -> None:
        self._closed = True

    def _subtract(self) -> None:
        """Subtracts a slice of the compacted rows from the store's size, and schedules the next.

        The sweep waits for the disk. The quota must not, or a hung disk would stop writes.
        """
        revisions = self._applier.store.revisions
        self._is_subtracting = not self._closed and revisions.release_compacted(SWEEP_SLICE_ROWS)
        if self._is_subtracting:
            self._loop.call_later(REST_SECONDS, self._subtract)

    def _work(self) -> None:
        """Starts a slice. Its search of the disk, if one is due, runs in the reader thread."""
        if self._closed:
            return
        clock = self._replica.clock
        # The changes that show a wrong clock may yet come from the log or in a snapshot.
        now = 0
        if self._applier.has_changes:
            now = self._aging_clock.read(clock.time_ns(), clock.monotonic())
        revisions = self._applier.store.revisions
        rules = self._applier.history_rules
        if revisions.ages.is_due(revisions.compacted, rules, now):
            search = partial(revisions.ages.run, revisions.rows, revisions.next_number, rules, now)
            self._replica.disk.offload(search, partial(self._sweep, now))
        else:
            self._sweep(now)

    def _sweep(self, now: int, _: None = None) -> None:
        """Sweeps one slice, then schedules the next step or notifies the waiting callbacks."""
        if self._closed:
            return
        replica = self._replica
        if replica.is_writing:
            replica.writer.when_free(partial(self._sweep, now))
            return
        self._end_slow_readers()
        fit_deleted_keys_to_memory(
            replica, self._applier.store, self._memory_limit, self._v2_bytes()
        )
        next_row = self._applier.store.revisions.next_number
        limit = max(MIN_SLICE_ROWS, SWEPT_ROWS_PER_NEW_ROW * (next_row - self._next_row))
        self._next_row = next_row
        is_urgent = self._unswept_share > _URGENT_SHARE
        if self._applier.sweep(now, SWEEP_SLICE_ROWS if is_urgent else limit):
            self._loop.call_later(REST_SECONDS, self._work)
            return
        self._notify()
        if not start_cleanup(replica, self._on_cleaned_up, is_urgent=is_urgent):
            self._scheduled = False

    @property
    def _unswept_share(self) -> float:
        limit = self._memory_limit.limit_bytes
        obsolete = self._applier.store.revisions.obsolete
        # The sweep reaches deletions after their values, and only they free the keys.
        keys = index_bytes(obsolete.unswept_deletion_count, obsolete.unswept_deletion_bytes, 0)
        return max(obsolete.unswept_memory_bytes, keys) / limit if limit else 0

    def _on_cleaned_up(self, outcome: object) -> None:
        if isinstance(outcome, StorageError):
            log.warning("compacted rows are not deleted yet", cause=str(outcome))
            self._loop.call_later(RETRY_SECONDS, self._work)
        else:
            self._work()

    def _notify(self) -> None:
        """Runs the callbacks whose compaction has been swept."""
        applier = self._applier
        waiting = self._waiting
        self._waiting = []
        for revision, done in waiting:
            if applier.has_swept(revision):
                done()
            else:
                self._waiting.append((revision, done))

    def _end_slow_readers(self) -> None:
        """Aborts the reads that have blocked a compaction for too long, or hold too much memory."""
        revisions = self._applier.store.revisions
        now = self._replica.clock.monotonic()
        settings = self._replica.settings
        is_short = settings.recovers_from_quota and self._unswept_share > _MAX_HELD_SHARE
        revision, since = self._held_back or (revisions.compacted, now)
        if revisions.readers.oldest(revision) == revision:  # No reader needs an older revision.
            self._held_back = None
        elif is_short or self._is_awaited() or now - since >= settings.compacted_read_timeout:
            revisions.readers.close_before(revision)
        else:
            self._held_back = revision, since
