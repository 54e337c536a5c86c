"""Schedules the cycles of the Raft loop on the asyncio event loop.

Every component that queues work for the Raft core requests a cycle here. The scheduler is separate
from `loop.RaftLoop` so that these components do not depend on the loop that calls them.
"""

import asyncio
from collections.abc import Callable
from typing import Protocol


class Writer(Protocol):
    """What the scheduler knows of `disk.writer.StorageWriter`."""

    busy: bool


class CycleScheduler:
    """Merges any number of requests for a Ready cycle into one event loop call."""

    def __init__(self, writer: Writer) -> None:
        self._loop = asyncio.get_running_loop()
        self._writer = writer
        self._run_cycle: Callable[[], None] = lambda: None
        self.scheduled = False
        """True from the request for a cycle until the Raft loop starts it."""
        self.next_leader_tick = 0.0
        """From this monotonic() time on, a leader's cycle calls `Machine.due_commands`."""

    def register_cycle(self, run_cycle: Callable[[], None]) -> None:
        """Sets the function that runs one cycle. The Raft loop calls this when it is created."""
        self._run_cycle = run_cycle

    def schedule(self) -> None:
        """Requests a cycle. It runs after the event loop has delivered the input it already has."""
        if not self.scheduled:
            self.scheduled = True
            self.start_if_idle()

    def schedule_leader_tick(self) -> None:
        """Requests a cycle in which a leader proposes its due commands without further delay."""
        self.next_leader_tick = 0.0
        self.schedule()

    def start_if_idle(self) -> None:
        """Queues the requested cycle on the event loop."""
        if self.scheduled:
            self._loop.call_soon(self._run_cycle)

    def wake(self) -> None:
        """Works like `schedule`, even if `scheduled` was set to keep cycles from running."""
        self.scheduled = True
        self.start_if_idle()
