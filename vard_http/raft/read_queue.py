"""Queues the reads that wait for a leader to confirm its leadership (thesis 6.4).

All reads that are waiting when heartbeats are sent share one confirmation round. The queue is part
of `State`, and the handlers in read_index.py drive it.

"Thesis" is Diego Ongaro's dissertation on Raft.
"""

from collections import deque
from typing import NamedTuple


class PendingRead(NamedTuple):
    """Describes a read that `node` requested with the ID `context`.

    It may be served at the index `commit` once a quorum acknowledges the round `number`.
    """

    number: int
    node: int
    context: int
    commit: int


class ReadQueue:
    """Holds a leader's unconfirmed reads in the order of their rounds."""

    __slots__ = ("_pending", "_postponed", "_round_open", "round")

    def __init__(self) -> None:
        self.round = 0
        self._round_open = False
        self._pending: deque[PendingRead] = deque()
        self._postponed: list[tuple[int, int]] = []

    def __bool__(self) -> bool:
        return bool(self._pending or self._postponed)

    def awaits(self, sent_round: int) -> bool:
        """Returns whether an unconfirmed read needs a later round than a follower has been sent."""
        return bool(self._pending) and sent_round < self.round

    def clear(self) -> None:
        """Drops all reads; their callers retry. Round numbers are not reused until a restart."""
        self._pending.clear()
        self._postponed.clear()
        self._round_open = False

    def postpone(self, node: int, context: int) -> None:
        """Holds a read until the leader has committed an entry of its own term."""
        self._postponed.append((node, context))

    def take_postponed(self) -> list[tuple[int, int]]:
        """Removes and returns the postponed reads as (node, context) pairs."""
        postponed = self._postponed
        self._postponed = []
        return postponed

    def add(self, node: int, context: int, index: int) -> None:
        """Adds a read at `index` to the open round, or opens a new round for it."""
        if not self._round_open:
            self.round += 1
            self._round_open = True
        self._pending.append(PendingRead(self.round, node, context, index))

    def close_round(self) -> None:
        """Closes the round because its heartbeats are being sent. Later reads need a new one."""
        self._round_open = False

    def take_confirmed(self, round: int) -> list[PendingRead]:
        """Removes and returns the reads of all rounds up to `round`."""
        confirmed = []
        while self._pending and self._pending[0].number <= round:
            confirmed.append(self._pending.popleft())
        return confirmed
