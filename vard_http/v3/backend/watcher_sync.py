"""Sends past events to unsynced watchers in the background.

A watcher is unsynced if it starts at an old revision or has fallen behind. Its events must be read
from storage, which happens in short slices so that other requests are not delayed.
"""

import asyncio
from collections.abc import Callable
from typing import Final

from vard_http.replica.slices import SliceScheduler
from vard_http.statemachine.mvcc.keys.revisions import WriteInProgress
from vard_http.statemachine.mvcc.log.apply import V3Applier
from vard_http.util import clocks

_REST_SECONDS: Final = 0.002
"""Follows a longer slice while this member writes.

A write takes many turns of the event loop and of the GIL, and each would wait for a whole slice.
"""


class WatcherSyncer:
    """Schedules slices of catch-up work until no watcher can make progress."""

    def __init__(
        self,
        applier: V3Applier,
        slices: SliceScheduler,
        when_free: Callable[[Callable[[None], None]], None],
        is_writing: Callable[[], bool] = lambda: False,
    ) -> None:
        """`when_free` calls back when a write in progress has had time to advance."""
        self._when_free = when_free
        self._is_writing = is_writing
        self._applier = applier
        self._slices = slices
        self._scheduled = False

    def wake(self) -> None:
        """Schedules the next slice, unless one is scheduled already."""
        if not self._scheduled:
            self._scheduled = True
            self._slices.schedule(self._run_slice, self._applier.hub.pause)

    def _run_slice(self) -> None:
        self._scheduled = False
        started = clocks.monotonic()
        try:
            has_more = self._applier.catch_up()
        except WriteInProgress:
            self._scheduled = True
            self._when_free(lambda _: self._slices.schedule(self._run_slice))
            return
        if has_more and clocks.monotonic() - started > _REST_SECONDS and self._is_writing():
            asyncio.get_running_loop().call_later(_REST_SECONDS, self.wake)
        elif has_more:
            self.wake()
