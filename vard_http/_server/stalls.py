"""Measures stalls of the event loop and finds the code that causes them.

During a stall the member handles neither requests nor heartbeats. The loop updates a timestamp
every TICK_INTERVAL_SECONDS. A thread wakes up when it would be stale and, if it is, samples the
loop's stack. A stall's duration is known only after it has ended.
"""

import asyncio
import sys
import threading
from collections.abc import Iterator
from types import FrameType
from typing import TYPE_CHECKING, Final

from vard_http._api.http.metrics import family
from vard_http._util import clocks, threads
from vard_http._util.logger import Logger
from vard_http._util.periods import seconds_to_next

if TYPE_CHECKING:
    from prometheus_client import Metric

log = Logger("server")

TICK_INTERVAL_SECONDS: Final = 0.05
MIN_STALL_SECONDS: Final = 0.1
"""A shorter delay does not count as a stall."""

_STALE_SECONDS: Final = MIN_STALL_SECONDS + TICK_INTERVAL_SECONDS / 2
"""The stack is sampled this long after a tick, shortly before the delay counts as a stall."""

LOG_INTERVAL_SECONDS: Final = 60.0
"""At most one stall is logged in this interval."""

UNKNOWN_LOCATION: Final = "outside this program: the process was given no CPU time"


class StallMonitor:
    """Records the stalls of the event loop that runs `watch`."""

    def __init__(self) -> None:
        self.longest = 0.0
        """Holds the longest stall since the start, in seconds."""
        self.longest_at = ""
        self._last_tick = clocks.monotonic()
        self._location = ""
        self._next_log_time = 0.0

    async def watch(self) -> None:
        """Records every stall until cancelled."""
        stopped = threads.Event()
        arguments = (threading.get_ident(), stopped)
        sampler = threads.Thread(
            target=self._sample_stack, args=arguments, name="stalls", daemon=True
        )
        sampler.start()
        self._last_tick = clocks.monotonic()
        loop = asyncio.get_running_loop()
        self._tick(loop)
        try:
            await loop.create_future()
        finally:
            self._timer.cancel()
            stopped.set()
            sampler.join()

    def _tick(self, loop: asyncio.AbstractEventLoop) -> None:
        """Is an idle member's most frequent work, so it is a callback and not a step of a task."""
        self._timer = loop.call_later(seconds_to_next(TICK_INTERVAL_SECONDS), self._tick, loop)
        now = clocks.monotonic()
        if now - self._last_tick > TICK_INTERVAL_SECONDS + MIN_STALL_SECONDS:
            self._record(now, now - self._last_tick - TICK_INTERVAL_SECONDS)
        self._last_tick = now
        self._location = ""

    def _record(self, now: float, seconds: float) -> None:
        location = self._location or UNKNOWN_LOCATION
        if seconds > self.longest:
            self.longest = seconds
            self.longest_at = location
        if now >= self._next_log_time:
            self._next_log_time = now + LOG_INTERVAL_SECONDS
            log.warning("event loop stalled", seconds=round(seconds, 3), at=location)

    def _sample_stack(self, loop_thread_id: int, stopped: threads.Event) -> None:
        """Runs in a thread and samples the loop's location once per stall."""
        remaining = _STALE_SECONDS
        while not stopped.wait(remaining if remaining > 0 else TICK_INTERVAL_SECONDS):
            remaining = self._last_tick + _STALE_SECONDS - clocks.monotonic()
            if remaining <= 0 and not self._location:
                self._location = _location_of(sys._current_frames().get(loop_thread_id))

    def metrics(self) -> Iterator[Metric]:
        """Yields the longest stall for /metrics."""
        longest = {(self.longest_at,): self.longest}
        yield family("vard_event_loop_longest_stall_seconds", longest, "at")


def _location_of(frame: FrameType | None) -> str:
    """Returns the innermost frame of this package as `module:line function`, or "" if none."""
    while frame is not None:
        # Generated code, such as a protobuf encoder, has no module; its caller is reported.
        module = frame.f_globals.get("__name__", "")
        if module == "asyncio.runners":
            break
        if module.startswith("vard_http."):
            return f"{module}:{frame.f_lineno} {frame.f_code.co_qualname}"
        frame = frame.f_back
    return ""
