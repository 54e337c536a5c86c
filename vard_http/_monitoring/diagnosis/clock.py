"""Estimates the clock skew between members from the Date headers of their responses.

Date has only whole seconds, but each response bounds the offset. If a request is sent at local time
`sent`, and its response arrives at `received` with the date D, the member's clock was between D and
D + 1 at some point in that interval. The offset is therefore between D - received and D + 1 - sent.
Responses from just before and just after a change of the second narrow these bounds.
"""

import math
from collections.abc import Mapping
from dataclasses import dataclass
from itertools import combinations
from typing import NamedTuple


@dataclass(frozen=True, slots=True)
class ClockOffset:
    """Bounds a member's clock minus the local clock, in seconds."""

    low: float = -math.inf
    high: float = math.inf

    def narrowed(self, sent: float, received: float, date: float) -> ClockOffset:
        """Returns the bounds after one more response. All arguments are Unix times."""
        low = date - received
        high = date + 1 - sent
        if low > self.high or high < self.low:
            return ClockOffset(low, high)  # a clock was set, so the old bounds are void
        return ClockOffset(max(low, self.low), min(high, self.high))


class ClockSkew(NamedTuple):
    """Describes how many seconds two members' clocks differ: at least `minimum`.

    The best guess is `estimate` ± `error`. `first` and `second` are member IDs.
    """

    minimum: float
    estimate: float
    error: float
    first: str
    second: str


def largest_skew(offsets: Mapping[str, ClockOffset]) -> ClockSkew | None:
    """Returns the pair with the largest certain skew. The estimate breaks ties."""
    skews = []
    for first, second in combinations(sorted(offsets), 2):
        low = offsets[first].low - offsets[second].high
        high = offsets[first].high - offsets[second].low
        minimum = max(0.0, low, -high)
        skews.append(ClockSkew(minimum, abs(low + high) / 2, (high - low) / 2, first, second))
    return max(skews, key=lambda skew: (skew.minimum, skew.estimate), default=None)
