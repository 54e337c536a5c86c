"""Caches bytes for the v3 rows that were written or read most recently.

The cache has two generations. When the young one has filled half of the capacity, it replaces the
old one. A hit in the old generation moves the entry to the young one.

Several threads use the cache without a lock. Each operation on a dict is atomic, and a row never
changes, so a race can only lose an entry or make the size slightly inexact.
"""

from collections.abc import Iterable, Sequence
from typing import Final

_ENTRY_OVERHEAD_BYTES: Final = 150
"""Python needs this much memory for an entry, in addition to its bytes."""


class ValueCache:
    """Maps row numbers to bytes, such as the rows' KeyValues, within a limit on memory."""

    def __init__(self, max_bytes: int) -> None:
        self._generation_bytes = max_bytes // 2
        self._young: dict[int, bytes] = {}
        self._young_bytes = 0
        self._old: dict[int, bytes] = {}

    def get(self, number: int) -> bytes | None:
        """Returns the entry of a row, or None if it has none."""
        kv = self._young.get(number)
        if kv is None:
            kv = self._old.get(number)
            if kv is not None:
                self.add(((number, kv),))
        return kv

    def peek_all(self, numbers: Sequence[int]) -> list[bytes | None]:
        """Works like `get` for many rows, but does not count as a use of their entries."""
        young = self._young
        old = self._old
        return [young.get(number) or old.get(number) for number in numbers]

    def could_hold(self, count: int, entry_bytes: int) -> bool:
        """Returns whether so many entries of this size would evict none of each other."""
        return count * (entry_bytes + _ENTRY_OVERHEAD_BYTES) <= self._generation_bytes

    def add(self, entries: Iterable[tuple[int, bytes]]) -> None:
        """Caches pairs of a row's number and its entry."""
        for number, kv in entries:
            size = len(kv) + _ENTRY_OVERHEAD_BYTES
            if self._young_bytes + size > self._generation_bytes:
                self._old = self._young
                self._young = {}
                self._young_bytes = 0
            self._young_bytes += size
            self._young[number] = kv
