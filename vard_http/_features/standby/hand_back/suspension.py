"""Detects that a hand-back was suspended for long enough to miss the notice of a disarm."""

import asyncio
import math
from typing import Final

from vard_http._base.pb.fences import NOTICE_SECONDS
from vard_http._base.util.system import seconds_since_boot

_TICK_SECONDS: Final = 0.1
_MAX_GAP_SECONDS: Final = NOTICE_SECONDS - 0.5
"""The rest of the notice is left for a poll of the alarms."""


class SuspensionDetector:
    """Counts the gaps in which the event loop did not run, as after Ctrl-Z or a laptop's sleep."""

    def __init__(self) -> None:
        self._count = 0
        self._ticked_at = math.inf

    @property
    def count(self) -> int:
        """Returns the number of gaps, including one from which `run` has yet to wake up."""
        return self._count_at(seconds_since_boot())

    def _count_at(self, seconds: float) -> int:
        return self._count + (seconds - self._ticked_at > _MAX_GAP_SECONDS)

    async def run(self) -> None:
        """Watches the clock until it is cancelled."""
        while True:
            seconds = seconds_since_boot()
            self._count = self._count_at(seconds)
            self._ticked_at = seconds
            await asyncio.sleep(_TICK_SECONDS)
