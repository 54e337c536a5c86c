"""Decides whether the standby's leader has watched the fence for all the time that matters.

Anybody can disarm a source, so a fence that was in place once proves nothing later. A check of the
fence (`fence.py`) needs the source's quorum, and ends with that. From then on, the leader goes by
sightings of single members (`sightings.py`): each either still shows the fence, or has stopped.
While that holds for half of the voters, no majority can accept a write.

None of this is replicated, because a new leader has not watched. Times are in seconds, by a clock
that runs while the machine is suspended.
"""

import math
from collections.abc import Collection
from typing import Final

MAX_GAP_SECONDS: Final = 1.0
"""A longer time without sightings breaks the watch.

Sightings are a tenth of a second apart. The rest allows for a distant source and a busy machine,
on which a lower limit would refuse faultless takeovers after their source has been stopped.
"""


class _Gaps:
    """Finds the last gap in a series of sightings."""

    def __init__(self) -> None:
        self._seen_at = -math.inf
        self._gap_ended_at = -math.inf

    def add(self, seen_at: float, now: float) -> None:
        self._gap_ended_at = self.last_end(now)
        self._seen_at = max(self._seen_at, seen_at)

    def last_end(self, now: float) -> float:
        """Returns when the last gap ended, or `now` during one."""
        return now if now - self._seen_at > MAX_GAP_SECONDS else self._gap_ended_at


class FenceWatch:
    """Collects what one leader has seen of the source's fence."""

    def __init__(self) -> None:
        self._checked_at = -math.inf
        self._breached_at = -math.inf
        self._seen_at: dict[int, float] = {}
        self._sightings = _Gaps()
        self._attempts = _Gaps()
        self._run_began_at = -math.inf

    def record_check(self, asked_at: float) -> None:
        """Records that a quorum had the fence and no new write, which makes up for earlier gaps."""
        self._checked_at = max(self._checked_at, asked_at)

    def record_sighting(self, member: int, voters: Collection[int], now: float) -> None:
        """Records that a member has the fence in its own state, or has stopped."""
        self._seen_at[member] = now
        times = sorted(self._seen_at.get(voter, -math.inf) for voter in voters)
        if times:
            # Every majority includes one of the voters from this position on.
            self._sightings.add(times[len(times) // 2], now)

    def record_breach(self, now: float) -> None:
        """Records that a member has lost the fence, or has applied a write."""
        self._breached_at = now

    def record_attempt(self, now: float) -> None:
        """Records that the leader is running and watching, even if no member responds."""
        self._attempts.add(now, now)

    def record_new_run(self, now: float) -> None:
        """Records that the operator has repeated the takeover."""
        self._run_began_at = now

    def is_unbroken(self, now: float, *, silence_is_stop: bool = False) -> bool:
        """Returns whether the source cannot have accepted a write since the last check.

        `silence_is_stop` is the operator's word that a member which has fallen silent has stopped.
        That is no word about the time before the command, so it needs a check during this run.
        """
        if self._checked_at <= self._breached_at:
            return False
        trusts_silence = silence_is_stop and self._checked_at >= self._run_began_at
        gaps = self._attempts if trusts_silence else self._sightings
        return gaps.last_end(now) - self._checked_at <= MAX_GAP_SECONDS
