"""Decides when the leader compacts automatically (v3 contract 8.3).

It has one policy for each value of --auto-compaction-mode. The leader calls the policy's `due`
regularly, with the time in seconds and the latest revision.
"""

from collections import deque
from typing import Final

HOUR_SECONDS: Final = 3600.0
REVISION_CHECK_INTERVAL_SECONDS: Final = 300.0

_SAMPLES_PER_INTERVAL: Final = 10


class RevisionRetention:
    """Retains the last `count` revisions."""

    def __init__(self, count: int) -> None:
        self._count = count
        self._next_check: float | None = None

    def due(self, now: float, revision: int) -> int:
        """Returns the revision to compact at, or 0 if no compaction is due."""
        if self._next_check is None:
            self._next_check = now + REVISION_CHECK_INTERVAL_SECONDS
        if now < self._next_check:
            return 0
        self._next_check = now + REVISION_CHECK_INTERVAL_SECONDS
        return max(0, revision - self._count)


class PeriodicRetention:
    """Retains the revisions of the last `period` seconds.

    It compacts once per hour, or once per period if that is shorter.
    """

    def __init__(self, period: float) -> None:
        self._period = period
        self._interval = min(period, HOUR_SECONDS)
        self._samples: deque[tuple[float, int]] = deque()
        """Holds (time, latest revision) pairs. At most the first is older than the period."""
        self._next_compaction = 0.0

    def due(self, now: float, revision: int) -> int:
        """Returns the revision to compact at, or 0 if no compaction is due."""
        samples = self._samples
        cutoff = now - self._period
        if not samples or now - samples[-1][0] >= self._interval / _SAMPLES_PER_INTERVAL:
            samples.append((now, revision))
        while len(samples) > 1 and samples[1][0] <= cutoff:
            samples.popleft()
        sampled_at, sampled_revision = samples[0]
        if sampled_at > cutoff or now < self._next_compaction:
            return 0
        self._next_compaction = now + self._interval
        return sampled_revision


type Retention = RevisionRetention | PeriodicRetention
