"""Runs events in virtual time."""

from collections.abc import Callable
from heapq import heappop, heappush
from typing import Any


class Scheduler:
    """Runs actions in time order, in any unit. Simultaneous ones run in the order scheduled."""

    def __init__(self) -> None:
        self.now = 0
        self.steps = 0
        self._count = 0
        self._queue: list[tuple[int, int, Callable[..., None], tuple[Any, ...]]] = []

    def after(self, delay: int, action: Callable[..., None], *args: Any) -> None:
        self._count += 1
        heappush(self._queue, (self.now + delay, self._count, action, args))

    def step(self) -> bool:
        """Runs the next action, or returns False if there is none."""
        if not self._queue:
            return False
        self.now, _, action, args = heappop(self._queue)
        self.steps += 1
        action(*args)
        return True

    def due(self, time: int) -> bool:
        """Returns whether an action is due by `time`."""
        return bool(self._queue) and self._queue[0][0] <= time

    def run_until(self, time: int) -> None:
        """Runs all actions that are due by `time`."""
        while self.due(time):
            self.step()
        self.now = max(self.now, time)
