"""How long the event loop stands still, and where: nobody is answered then, heartbeats neither.

The loop sets a time every BEAT_SECONDS. A thread looks at it as often, and finds the line where the
loop is if that time grows old. What a stall took is known only once it has ended.
"""

import asyncio
import sys
import threading
import time
from collections.abc import Iterator
from types import FrameType
from typing import Final

import structlog
from prometheus_client import Metric

from vard_http.httpapi.metrics import family

log = structlog.get_logger("server")

TICK_INTERVAL_SECONDS: Final = 0.05
MIN_STALL_SECONDS: Final = 0.1
"""Less than that is no stall."""

LOG_INTERVAL_SECONDS: Final = 60.0
"""At most one line in the log in so long a time."""

UNKNOWN_LOCATION: Final = "no code of this program: the process was given no processor time"


class StallMonitor:
    """Those of the loop in which `watch` runs."""

    def __init__(self) -> None:
        self.longest = 0.0
        """In seconds, since the start."""
        self.longest_at = ""
        self._beat = time.monotonic()
        self._place = ""
        self._next_line = 0.0

    async def watch(self) -> None:
        """Note every stall, until cancelled."""
        ended = threading.Event()
        looking = (threading.get_ident(), ended)
        threading.Thread(target=self._look, args=looking, name="stalls", daemon=True).start()
        self._beat = time.monotonic()
        try:
            while True:
                await asyncio.sleep(TICK_INTERVAL_SECONDS)
                now = time.monotonic()
                if now - self._beat > TICK_INTERVAL_SECONDS + MIN_STALL_SECONDS:
                    self._note(now, now - self._beat - TICK_INTERVAL_SECONDS)
                self._beat, self._place = now, ""
        finally:
            ended.set()

    def _note(self, now: float, seconds: float) -> None:
        place = self._place or UNKNOWN_LOCATION
        if seconds > self.longest:
            self.longest, self.longest_at = seconds, place
        if now >= self._next_line:
            self._next_line = now + LOG_INTERVAL_SECONDS
            log.warning("the event loop stood still", seconds=round(seconds, 3), at=place)

    def _look(self, watched: int, ended: threading.Event) -> None:
        while not ended.wait(TICK_INTERVAL_SECONDS):
            if not self._place and time.monotonic() - self._beat > MIN_STALL_SECONDS:
                self._place = _location_of(sys._current_frames().get(watched))

    def metrics(self) -> Iterator[Metric]:
        """For /metrics."""
        longest = {(self.longest_at,): self.longest}
        yield family("vard_event_loop_longest_stall_seconds", longest, "at")


def _location_of(frame: FrameType | None) -> str:
    """The innermost line of this program that the loop runs, as `module:line function`, or ""."""
    while frame is not None:
        # Generated code, such as a protobuf encoder, has no module; its caller is reported.
        module = frame.f_globals.get("__name__", "")
        if module == "asyncio.runners":
            break
        if module.startswith("vard_http."):
            return f"{module}:{frame.f_lineno} {frame.f_code.co_qualname}"
        frame = frame.f_back
    return ""
