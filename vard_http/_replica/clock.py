"""The clock interface, which lets tests run a replica in virtual time."""

from typing import Protocol


class Clock(Protocol):
    """Provides the current time. The module _util/clocks.py satisfies this protocol."""

    def monotonic(self) -> float:
        """Returns seconds on a clock that never goes backward."""

    def time_ns(self) -> int:
        """Returns the wall-clock time in nanoseconds since 1970."""
