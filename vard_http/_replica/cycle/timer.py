"""The timer that wakes the Raft loop for heartbeats and timeouts."""

import asyncio
from collections.abc import Callable
from typing import Final

from vard_http._replica.clock import Clock

_MIN_DELAY_SECONDS: Final = 0.001


class DeadlineTimer:
    """Calls `wake` at a deadline that changes with almost every Ready cycle.

    Replacing an asyncio timer that often would be expensive. So when the deadline moves further
    away, the timer is left alone: it fires early, and its owner sets it again.
    """

    def __init__(self, clock: Clock, wake: Callable[[], None]) -> None:
        self._loop = asyncio.get_running_loop()
        self._clock = clock
        self._wake = wake
        self._timer: asyncio.TimerHandle | None = None
        self._deadline = 0.0

    def set(self, deadline: float) -> None:
        """Makes the timer fire no later than `deadline`, in monotonic() seconds."""
        if self._timer is None or deadline < self._deadline:
            self.cancel()
            self.set_if_idle(max(_MIN_DELAY_SECONDS, deadline - self._clock.monotonic()))
            self._deadline = deadline

    def set_if_idle(self, seconds: float) -> None:
        """Makes the timer fire after `seconds`, unless it is already set."""
        if self._timer is None:
            self._deadline = self._clock.monotonic() + seconds
            self._timer = self._loop.call_later(seconds, self._fire)

    def cancel(self) -> None:
        """Stops the timer if it is set."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _fire(self) -> None:
        self._timer = None
        self._wake()
