"""The compactor removes from this member's storage what compactions have freed.

It derives its work from the store, so it also finishes what a restart, a snapshot or a long read
has interrupted, and it needs no further write to get on.
"""

import asyncio
from collections.abc import Callable
from typing import Final

from vard_http.replica import ServerReplica
from vard_http.v3.mvcc.apply import V3Applier
from vard_http.v3.mvcc.rows import Busy

MAX_PENDING_DROPS: Final = 4096
"""Sweeping waits while the storage has so many rows still to delete."""

POLL_INTERVAL_SECONDS: Final = 0.01
"""How often the compactor checks whether the storage has caught up."""

MAX_HELD_BACK_SECONDS: Final = 120.0
"""A read that holds a compaction back for longer is ended."""


class Compactor:
    """Sweeps in slices, with other work between them."""

    def __init__(self, node: ServerReplica, part: V3Applier) -> None:
        self._node = node
        self._part = part
        self._loop = asyncio.get_running_loop()
        self._scheduled = False
        self._closed = False
        self._waiting: list[tuple[int, Callable[[], None]]] = []
        """Callbacks, each with the revision of the compaction that it waits for."""
        self._held_back: tuple[int, float] | None = None
        """The revision of a compaction that readers hold back, and since when they do."""

    def wake(self) -> None:
        """Do what there is to do, starting soon."""
        if not self._scheduled:
            self._scheduled = True
            self._loop.call_soon(self._work)

    def when_done(self, done: Callable[[], None]) -> None:
        """Call `done` once all that the compactions so far have freed is deleted."""
        self._waiting.append((self._part.store.revisions.compacted, done))
        self.wake()

    def close(self) -> None:
        self._closed = True

    def _work(self, _: None = None) -> None:
        if self._closed:
            return
        revisions = self._part.store.revisions
        self._end_slow_readers()
        try:
            more = revisions.rows.pending_drops < MAX_PENDING_DROPS and self._part.sweep()
        except Busy:
            self._node.when_free(self._work)
            return
        if revisions.rows.pending_drops:
            self._node.schedule()  # the storage deletes between turns
        if more:
            self._loop.call_soon(self._work)
        elif revisions.rows.pending_drops:
            self._loop.call_later(POLL_INTERVAL_SECONDS, self._work)
        else:
            self._scheduled = False
            self._notify(revisions.swept_to)

    def _notify(self, swept_to: int) -> None:
        waiting, self._waiting = self._waiting, []
        for revision, done in waiting:
            if revision <= swept_to:
                done()
            else:
                self._waiting.append((revision, done))

    def _end_slow_readers(self) -> None:
        revisions, now = self._part.store.revisions, self._node.clock.monotonic()
        revision, since = self._held_back or (revisions.compacted, now)
        if revisions.readers.oldest(revision) == revision:
            self._held_back = None
        elif now - since >= MAX_HELD_BACK_SECONDS:
            revisions.readers.close_before(revision)
        else:
            self._held_back = revision, since
