"""Finds the most bytes that a set of deleted keys took at one time, while they were live."""

from array import array
from bisect import bisect_right
from typing import Self


class Peak:
    """Computes the most bytes that the added keys took at one time.

    Each key reuses the space that the latest deletions before its creation have freed. The space
    that all keys need in this way is their peak, as in the partitioning of intervals.
    """

    def __init__(self) -> None:
        self.size = 0
        self._freed_at = array("q")
        self._freed_bytes = array("q")

    def copy(self) -> Self:
        other = type(self)()
        other.size = self.size
        other._freed_at += self._freed_at
        other._freed_bytes += self._freed_bytes
        return other

    def add(self, created_at: int, deleted_at: int, size: int) -> None:
        """Counts a key. Keys must come in the order of their deletion."""
        freed_at, freed_bytes = self._freed_at, self._freed_bytes
        missing = size
        start = end = bisect_right(freed_at, created_at)
        while start and freed_bytes[start - 1] <= missing:
            start -= 1
            missing -= freed_bytes[start]
        del freed_at[start:end], freed_bytes[start:end]
        if start:
            freed_bytes[start - 1] -= missing
        else:
            self.size += missing
        if freed_at and freed_at[-1] == deleted_at:
            freed_bytes[-1] += size
        else:
            freed_at.append(deleted_at)
            freed_bytes.append(size)

    def forget(self, revision: int) -> None:
        """Stops counting the keys that were deleted up to `revision`."""
        if end := bisect_right(self._freed_at, revision):
            self.size -= sum(self._freed_bytes[:end])
            del self._freed_at[:end], self._freed_bytes[:end]
