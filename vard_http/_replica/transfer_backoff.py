"""Delays the next transfer to a member after one that did not last. It is pure.

Each change of the leader restarts the TTLs of leases and the transfer of a snapshot. Neither would
ever end if the leadership kept returning to a member that fails, or went round disks that lag in
turn. Every voter sees the transfers, so a new leader continues the backoff of the previous one.
"""

from collections import Counter
from typing import Final

from vard_http.raft import NOBODY

LASTING_SECONDS: Final = 600.0
"""A transfer has lasted if its successor leads for this long. That ends the successor's backoff."""

BACKOFF_SECONDS: Final = (0.0, 20.0, 80.0, 300.0)
"""A member's backoff, by the number of transfers to it in a row that did not last."""


class TransferBackoff:
    """Follows the transfers that one member sees. Times are in monotonic() seconds."""

    def __init__(self) -> None:
        self._failures = Counter[int]()
        self._term = 0
        self._term_began_at = 0.0
        self._successor = NOBODY

    def seconds(self, member: int) -> float:
        """Returns for how long `member` must have followed the leader without a break."""
        return BACKOFF_SECONDS[min(self._failures[member], len(BACKOFF_SECONDS) - 1)]

    def observe(self, term: int, successor: int, now: float) -> None:
        """Records the current term, and the target of the transfer that began it, or NOBODY."""
        if term != self._term:
            if now - self._term_began_at >= LASTING_SECONDS:
                del self._failures[self._successor]
            elif self._successor != NOBODY:
                self.record_failure(self._successor)
            self._term = term
            self._term_began_at = now
            self._successor = NOBODY
        if successor != NOBODY:
            self._successor = successor

    def record_failure(self, member: int) -> None:
        """Records a transfer to `member` that did not last, or did not even begin a new term."""
        self._failures[member] += 1
