"""Chooses the requests that the accounting looks at.

Describing a request takes a few microseconds, which is too long to do for all of them at full load.
So requests are counted one by one only at a low rate. Otherwise a sample stands for
the requests that were skipped before it. The number of requests stays exact, while their division
among clients and prefixes becomes an estimate.
"""

from typing import Final

from vard_http._api.common.accounting.traffic import Group, Load, TrafficLog
from vard_http._util.randomness import rng

EXACT_REQUESTS: Final = 100
"""A method with up to this many requests per second is counted exactly."""

SAMPLES_PER_SECOND: Final = 30
"""A steady higher rate yields this many samples. A sudden burst yields a few times as many."""

LARGE_BYTES: Final = 32 << 10
"""A request that transfers this much is always counted, because a few can be most of the bytes."""


class Sampler:
    """Samples the requests of one method.

    For each request, the caller decrements `countdown` and calls `add_sample` if that reaches 0.
    """

    __slots__ = ("_gap", "_last", "_previous_rate", "_seen", "_traffic", "countdown")

    def __init__(self, traffic: TrafficLog) -> None:
        self._traffic = traffic
        self.countdown = 1
        self._gap = 1
        """The next sample stands for this many requests."""
        self._seen = 0
        """The samples of this second stand for this many requests."""
        self._previous_rate = 0
        self._last: tuple[Group, Load] | None = None

    def add_sample(self, group: Group, load: Load) -> None:
        """Counts a request, in place of all requests since the previous sample."""
        self._traffic.add(group, load, self._gap)
        self._last = (group, load)
        self._seen += self._gap
        # A fixed gap could always hit the same one of several clients that alternate.
        rate = max(self._seen, self._previous_rate)
        longest_gap = 2 * rate // SAMPLES_PER_SECOND if rate > EXACT_REQUESTS else 0
        self._gap = 1 + int(rng.random() * longest_gap)
        self.countdown = self._gap

    def restart(self) -> None:
        """Counts the requests since the last sample like that one, and starts a new second."""
        if self._last is not None and self.countdown < self._gap:
            self._traffic.add(*self._last, self._gap - self.countdown)
        self._previous_rate = self._seen
        self.countdown = 1
        self._gap = 1
        self._seen = 0
        self._last = None
