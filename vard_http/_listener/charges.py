"""Counts the memory of calls that their clients have given up.

Such a call stays in whichever queue it was waiting in, for example that for a read index. Its
charge lasts as long as the call object itself, so no queue needs to know about the budget.
"""

import asyncio
from typing import Final

PERIOD_SECONDS: Final = 30.0
"""A charge expires after one to two periods, which is longer than requests wait for consensus.

Otherwise calls in an overlooked reference cycle could fill the budget until the next collection.
"""


class _Period:
    size = 0


class Charge:
    """Counts `size` bytes as used, until the last reference to this object is gone."""

    __slots__ = ("_period", "_size")

    def __init__(self, period: _Period, size: int) -> None:
        self._period = period
        self._size = size
        period.size += size

    def __del__(self) -> None:
        self._period.size -= self._size


class Charges:
    """Sums the charges that are neither freed nor expired."""

    def __init__(self) -> None:
        self._current = _Period()
        self._previous = _Period()
        self._rotating = False

    @property
    def size(self) -> int:
        return self._current.size + self._previous.size

    def add(self, size: int) -> Charge:
        """Returns a charge, which the caller stores in the object that holds the `size` bytes."""
        if not self._rotating:
            self._rotating = True
            asyncio.get_running_loop().call_later(PERIOD_SECONDS, self._rotate)
        return Charge(self._current, size)

    def _rotate(self) -> None:
        self._previous = self._current
        self._current = _Period()
        self._rotating = self.size > 0
        if self._rotating:
            asyncio.get_running_loop().call_later(PERIOD_SECONDS, self._rotate)
