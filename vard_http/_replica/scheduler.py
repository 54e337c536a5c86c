"""Schedules the cycles of the Raft loop on the asyncio event loop.

Every component that queues work for the Raft core requests a cycle here. The scheduler is separate
from `loop.RaftLoop` so that these components do not depend on the loop that calls them.
"""

import asyncio
from collections.abc import Callable
from typing import Final, Protocol

MAX_PROPOSAL_DELAY_SECONDS: Final = 0.01
"""A leader holds a proposal back for at most this long; see `schedule_proposal`."""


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
        self.is_committing = False
        """The Raft loop sets this while a leader waits both for its own disk and for a quorum."""
        self.holds_proposals = False
        """True if proposals have arrived meanwhile. The Raft loop clears it when it takes them."""
        self._is_timer_set = False
        self.next_leader_tick = 0.0
        """From this monotonic() time on, a leader's cycle calls `Machine.due_commands`."""

    def register_cycle(self, run_cycle: Callable[[], None]) -> None:
        """Sets the function that runs one cycle. The Raft loop calls this when it is created."""
        self._run_cycle = run_cycle

    def schedule(self) -> None:
        """Requests a cycle. It runs after the event loop has delivered the input it already has."""
        if not self.scheduled:
            self.scheduled = True
            self._loop.call_soon(self._run_cycle)

    def schedule_proposal(self) -> None:
        """Requests a cycle for a new proposal, or holds it back for a group commit.

        While the disks sync earlier entries, none could start to write it. A cycle and a message
        for each request would only cost processor time on all members. So proposals wait until
        those entries are committed or the leader's write has ended, whichever comes first.
        """
        if not self.is_committing:
            self.schedule()
            return
        self.holds_proposals = True
        if not self._is_timer_set:
            self._is_timer_set = True
            self._loop.call_later(MAX_PROPOSAL_DELAY_SECONDS, self._end_delay)

    def _end_delay(self) -> None:
        self._is_timer_set = False
        if self.holds_proposals:
            self.holds_proposals = False
            self.is_committing = False
            self.schedule()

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
