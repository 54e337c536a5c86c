"""Tells a load at a fixed rate from a flood, by how it responds to being held back.

A flood keeps a fixed number of requests open, so it simply slows down. A load at a fixed rate does
not. If that rate needs larger batches than a short queue gives, its backlog grows without end,
although the member could serve it.
"""

from typing import Final

_SETTLING_PERIODS: Final = 2
"""A flood's backlog grows too, while it starts."""

# These are ratios of open requests. A sample varies by the responses that are on their way.
_GROWN: Final = 1.25
_SHRUNK: Final = 0.98
_DRAINED: Final = 0.7


class Backlog:
    def __init__(self) -> None:
        self.needs_long_queue = False
        """True from when the backlog has grown until a long queue fails to reduce it."""
        self._held_periods = 0
        self._reference = 0
        self._previous = 0

    def record_period(self, open_requests: int, *, is_held_back: bool) -> None:
        if self.needs_long_queue:
            if open_requests >= max(_DRAINED * self._reference, _SHRUNK * self._previous):
                self.needs_long_queue = False
                self._reference = max(self._reference, open_requests)
        elif not is_held_back:
            self._held_periods = 0
            self._reference = 0
        elif self._held_periods < _SETTLING_PERIODS:
            self._held_periods += 1
            self._reference = max(self._reference, open_requests)
        elif open_requests > _GROWN * self._reference:
            self.needs_long_queue = True
            self._reference = open_requests
        self._previous = open_requests
