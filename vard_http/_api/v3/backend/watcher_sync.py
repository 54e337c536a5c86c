"""Sends past events to unsynced watchers in the background.

A watcher is unsynced if it starts at an old revision or has fallen behind. Its events must be read
from storage, which happens in short slices so that other requests are not delayed.
"""

import asyncio
from collections.abc import Callable
from typing import Final

from vard_http._replica.slices import SliceScheduler
from vard_http._statemachine.mvcc.keys.revisions import WriteInProgress
from vard_http._statemachine.mvcc.log.apply import V3Applier
from vard_http._util import clocks

_MAX_REST_SECONDS: Final = 0.01
"""While a write is in progress, a replay rests for as long as its slice took, up to this.

A write takes many turns of the event loop and of the GIL, and each would wait for a whole slice.
"""

_MAX_NEW_ROWS: Final = 16
"""With more rows written between two slices, a replay that rests might never catch up."""


class WatcherSyncer:
    """Schedules slices of catch-up work until no watcher can make progress."""

    def __init__(
        self,
        applier: V3Applier,
        slices: SliceScheduler,
        when_free: Callable[[Callable[[None], None]], None],
        is_writing: Callable[[], bool] = lambda: False,
    ) -> None:
        """Prepares to serve the unsynced watchers of `applier`.

        `when_free` calls back when a write in progress has had time to advance.
        """
        self._when_free = when_free
        self._is_writing = is_writing
        self._applier = applier
        self._slices = slices
        self._scheduled = False
        self._rows_at_last_slice = 0
        self._resting_at: int | None = None
        """The revision at which a rest began. A later one ends it: current watchers may wait."""

    def wake(self) -> None:
        """Schedules the next slice, unless one is scheduled already or a replay rests."""
        if not self._scheduled and self._resting_at != self._applier.hub.revisions.revision:
            self._scheduled = True
            self._slices.schedule(self._run_slice, self._applier.hub.pause)

    def _end_rest(self) -> None:
        self._resting_at = None
        self.wake()

    def _run_slice(self) -> None:
        self._scheduled = False
        started = clocks.monotonic()
        try:
            has_more = self._applier.catch_up()
        except WriteInProgress:
            self._scheduled = True
            self._when_free(lambda _: self._slices.schedule(self._run_slice))
            return
        hub = self._applier.hub
        new_rows = hub.revisions.next_number - self._rows_at_last_slice
        self._rows_at_last_slice = hub.revisions.next_number
        if has_more and hub.has_replayed and new_rows <= _MAX_NEW_ROWS and self._is_writing():
            rest = min(clocks.monotonic() - started, _MAX_REST_SECONDS)
            self._resting_at = hub.revisions.revision
            asyncio.get_running_loop().call_later(rest, self._end_rest)
        elif has_more:
            self.wake()
