"""Divides the work of a Txn into slices of about 20 ms, without reading a clock.

Where a slice ends has no effect on the result, so these numbers are not part of the log format.
"""

from collections.abc import Generator
from typing import Final

SLICE_KEYS: Final = 5000
"""Work is measured in keys: deleting or comparing one costs 1."""

BYTES_PER_KEY: Final = 1 << 10
OPERATION_KEYS: Final = 3
ROW_READ_KEYS: Final = 16

_CHUNKS_PER_KEY: Final = 8


type Sliced[T] = Generator[None, None, T]
"""Such a generator yields between its slices, and returns its result."""


class SliceBudget:
    """Counts the work done in a slice, and says when that slice has to end.

    All stages of one Txn share a budget, so that a small Txn takes a single slice.
    """

    _spent = 0

    def spend(self, keys: int, size: int = 0) -> None:
        """Counts work on `keys` keys and `size` bytes."""
        self._spent += keys + size // BYTES_PER_KEY

    def spend_on_search(self, chunks: int) -> None:
        """Counts a search for live keys, which may have to skip all `chunks` of the index."""
        self._spent += OPERATION_KEYS + chunks // _CHUNKS_PER_KEY

    def ends_slice(self, keys: int = 0) -> bool:
        """Spends `keys`, and returns whether to yield now. If so, the next slice begins."""
        self._spent += keys
        if self._spent < SLICE_KEYS:
            return False
        self._spent = 0
        return True


def run_all[T](slices: Generator[object, None, T]) -> T:
    """Runs the slices without a pause, and returns their result."""
    try:
        while True:
            next(slices)
    except StopIteration as end:
        result: T = end.value
        return result
