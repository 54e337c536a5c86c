"""A delay that doubles after each failure."""

import math


class Backoff:
    """Holds a delay that is 0 at first, then `first_seconds`, and doubles up to `max_seconds`."""

    def __init__(self, first_seconds: float, max_seconds: float = math.inf) -> None:
        self._first_seconds = first_seconds
        self._max_seconds = max_seconds
        self.seconds = 0.0

    def increase(self, max_seconds: float = math.inf) -> float:
        """Returns the next delay. `max_seconds` lowers the maximum for this step."""
        doubled = max(self._first_seconds, 2 * self.seconds)
        self.seconds = min(doubled, self._max_seconds, max_seconds)
        return self.seconds

    def reset(self) -> None:
        self.seconds = 0.0
