"""This module deletes compacted rows from this member's storage in the background.

Applying a Compact request only records the revision. The compactor derives its work from the
store's state, so it also finishes what a restart, a snapshot or a long read has interrupted,
without waiting for another write.

A row is the stored form of one change of one v3 key (v3/mvcc/rows.py).
"""

import asyncio
from collections.abc import Callable
from typing import Final

from vard_http.replica import ServerReplica
from vard_http.v3.mvcc.apply import V3Applier
from vard_http.v3.mvcc.rows import Busy

MAX_PENDING_DROPS: Final = 4096
"""Sweeping pauses while the storage has this many rows left to delete."""

POLL_INTERVAL_SECONDS: Final = 0.01
"""The compactor checks at this interval whether the storage has caught up."""

MAX_HELD_BACK_SECONDS: Final = 120.0
"""A read that blocks a compaction for longer than this is aborted."""


class Compactor:
    """Finds and drops compacted rows (a sweep) in slices, between which the event loop runs."""

    def __init__(self, replica: ServerReplica, applier: V3Applier) -> None:
        self._replica = replica
        self._applier = applier
        self._loop = asyncio.get_running_loop()
        self._scheduled = False
        self._closed = False
        self._waiting: list[tuple[int, Callable[[], None]]] = []
        """Each callback is stored with the compaction revision that it waits for."""
        self._held_back: tuple[int, float] | None = None
        """If readers block a compaction, this has its revision and the time when that began."""

    def wake(self) -> None:
        """Schedules a sweep, unless one is running."""
        if not self._scheduled:
            self._scheduled = True
            self._loop.call_soon(self._work)

    def when_done(self, done: Callable[[], None]) -> None:
        """Calls `done` once the rows freed by all compactions so far are deleted."""
        self._waiting.append((self._applier.store.revisions.compacted, done))
        self.wake()

    def close(self) -> None:
        self._closed = True

    def _work(self, _: None = None) -> None:
        """Sweeps one slice, then schedules the next step or notifies the waiting callbacks."""
        if self._closed:
            return
        revisions = self._applier.store.revisions
        self._end_slow_readers()
        try:
            has_more = revisions.rows.pending_drops < MAX_PENDING_DROPS and self._applier.sweep()
        except Busy:
            self._replica.when_free(self._work)
            return
        if revisions.rows.pending_drops:
            self._replica.schedule()  # The storage deletes rows during Ready cycles.
        if has_more:
            self._loop.call_soon(self._work)
        elif revisions.rows.pending_drops:
            self._loop.call_later(POLL_INTERVAL_SECONDS, self._work)
        else:
            self._scheduled = False
            self._notify(revisions.swept_to)

    def _notify(self, swept_to: int) -> None:
        waiting = self._waiting
        self._waiting = []
        for revision, done in waiting:
            if revision <= swept_to:
                done()
            else:
                self._waiting.append((revision, done))

    def _end_slow_readers(self) -> None:
        """Aborts the reads that have blocked a compaction for MAX_HELD_BACK_SECONDS."""
        revisions = self._applier.store.revisions
        now = self._replica.clock.monotonic()
        revision, since = self._held_back or (revisions.compacted, now)
        if revisions.readers.oldest(revision) == revision:  # No reader needs an older revision.
            self._held_back = None
        elif now - since >= MAX_HELD_BACK_SECONDS:
            revisions.readers.close_before(revision)
        else:
            self._held_back = revision, since
