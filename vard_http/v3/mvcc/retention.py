"""When the leader compacts by itself: --auto-compaction-mode and -retention (contract 8.3)."""

from collections import deque
from typing import Final

HOUR: Final = 3600.0
REVISIONS_EVERY: Final = 300.0
"""Seconds between looks at the number of revisions."""


class KeepRevisions:
    """The last `count` revisions."""

    def __init__(self, count: int) -> None:
        self._count = count
        self._next: float | None = None

    def due(self, now: float, revision: int) -> int:
        if self._next is None:
            self._next = now + REVISIONS_EVERY
        if now < self._next:
            return 0
        self._next = now + REVISIONS_EVERY
        return max(0, revision - self._count)


class KeepTime:
    """The revisions of the last `period`; looks once an hour, or a period if that is less."""

    def __init__(self, period: float) -> None:
        self._period = period
        self._every = min(period, HOUR)
        self._seen: deque[tuple[float, int]] = deque()
        """Times, and the newest revision at each; the first is at least a period ago, if any is."""
        self._next = 0.0

    def due(self, now: float, revision: int) -> int:
        seen, before = self._seen, now - self._period
        if not seen or now - seen[-1][0] >= self._every / 10:
            seen.append((now, revision))
        while len(seen) > 1 and seen[1][0] <= before:
            seen.popleft()
        if seen[0][0] > before or now < self._next:
            return 0
        self._next = now + self._every
        return seen[0][1]


Retention = KeepRevisions | KeepTime
"""`due` gets the time in seconds and the newest revision, and says to which to compact, or 0."""
