"""Tracks the highest value of a size over a sliding window of revisions."""

from collections import deque
from typing import Final

_PRECISION_SHIFT: Final = 6
"""Sizes within 1/64 of each other share an entry, so a falling size needs few of them."""


class Peak:
    """Knows the largest size that was recorded after the forgotten revisions, or 1/64 more."""

    def __init__(self) -> None:
        self._entries: deque[tuple[int, int]] = deque()
        """Has sizes, each with the last revision that reached it. The sizes fall."""

    @property
    def size(self) -> int:
        return self._entries[0][0] if self._entries else 0

    def record(self, size: int, revision: int) -> None:
        """Records the size at a revision, which must not precede the last one."""
        entries = self._entries
        while entries and entries[-1][0] <= size:
            entries.pop()
        if entries and entries[-1][0] - size <= size >> _PRECISION_SHIFT:
            size, _ = entries.pop()
        entries.append((size, revision))

    def forget(self, revision: int) -> None:
        """Forgets the sizes that were recorded up to `revision`."""
        while self._entries and self._entries[0][1] <= revision:
            self._entries.popleft()
