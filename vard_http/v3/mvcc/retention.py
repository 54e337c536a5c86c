"""When the leader compacts by itself: --auto-compaction-mode and -retention (contract 8.3)."""

from collections import deque
from typing import Final

HOUR_SECONDS: Final = 3600.0
REVISION_CHECK_INTERVAL_SECONDS: Final = 300.0
"""Seconds between looks at the number of revisions."""


class RevisionRetention:
    """The last `count` revisions."""

    def __init__(self, count: int) -> None:
        self._count = count
        self._next_check: float | None = None

    def due(self, now: float, revision: int) -> int:
        if self._next_check is None:
            self._next_check = now + REVISION_CHECK_INTERVAL_SECONDS
        if now < self._next_check:
            return 0
        self._next_check = now + REVISION_CHECK_INTERVAL_SECONDS
        return max(0, revision - self._count)


class PeriodicRetention:
    """The revisions of the last `period`; looks once an hour, or a period if that is less."""

    def __init__(self, period: float) -> None:
        self._period = period
        self._interval = min(period, HOUR_SECONDS)
        self._samples: deque[tuple[float, int]] = deque()
        """Times, and the newest revision at each; the first is at least a period ago, if any is."""
        self._next_compaction = 0.0

    def due(self, now: float, revision: int) -> int:
        seen, before = self._samples, now - self._period
        if not seen or now - seen[-1][0] >= self._interval / 10:
            seen.append((now, revision))
        while len(seen) > 1 and seen[1][0] <= before:
            seen.popleft()
        if seen[0][0] > before or now < self._next_compaction:
            return 0
        self._next_compaction = now + self._interval
        return seen[0][1]


Retention = RevisionRetention | PeriodicRetention
"""`due` gets the time in seconds and the newest revision, and says to which to compact, or 0."""
