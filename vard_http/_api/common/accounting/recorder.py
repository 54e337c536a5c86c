"""`Accounting`, to which both APIs report their requests."""

from collections.abc import Callable
from typing import Final

from vard_http._api.common.accounting.model import Operation
from vard_http._api.common.accounting.prefixes import prefix_of
from vard_http._api.common.accounting.sampling import LARGE_BYTES, Sampler
from vard_http._api.common.accounting.slow import SlowLog, Thresholds
from vard_http._api.common.accounting.traffic import Group, Load, TrafficLog
from vard_http._util import clocks
from vard_http._util.periods import next_period

TICK_INTERVAL_SECONDS: Final = 1.0


class Accounting:
    """Holds the traffic and the slow requests of one member.

    An API reports a finished request as follows. The test is repeated at the call sites, because a
    function call for each request would add to the hot path.

        sampler.countdown -= 1
        if not sampler.countdown or size >= LARGE_BYTES or seconds > accounting.slow.min_seconds:
            accounting.count(sampler, operation)
            if seconds > accounting.slow.min_seconds:
                accounting.slow.examine(operation, timeline)
    """

    def __init__(self, slow: SlowLog | None = None) -> None:
        """Starts with no recorded traffic. Without `slow`, no request counts as slow."""
        self.slow = slow or SlowLog("", Thresholds(), lambda *_: 0.0, lambda *_: 0.0)
        self.traffic = TrafficLog(clocks.monotonic())
        self.collectors: list[Callable[[], None]] = []
        """These add the traffic of open streams when they are called."""
        self._samplers: list[Sampler] = []

    def new_sampler(self) -> Sampler:
        """Returns a sampler for one method, whose floods then do not blur the other methods."""
        self._samplers.append(Sampler(self.traffic))
        return self._samplers[-1]

    def count(self, sampler: Sampler, operation: Operation) -> None:
        """Counts a request that is large or due as a sample, and ignores any other."""
        is_large = operation.received_bytes + operation.sent_bytes >= LARGE_BYTES
        if sampler.countdown and not is_large:
            return
        key = operation.key
        prefix = None if key is None else prefix_of(key, operation.range_end)
        group = Group(operation.api, operation.client, operation.method, prefix)
        load = Load(1, operation.received_bytes, operation.sent_bytes, operation.failed)
        if is_large:
            sampler.countdown += 1  # No sample may stand for this request as well.
            self.traffic.add(group, load)
        else:
            sampler.add_sample(group, load)

    def collect(self) -> None:
        """Brings `traffic` up to date."""
        for sampler in self._samplers:
            sampler.restart()
        for collect in self.collectors:
            collect()

    async def run(self) -> None:
        """Collects the samples and renews the limits once a second, until it is cancelled."""
        while True:
            await next_period(TICK_INTERVAL_SECONDS)
            self.collect()
            self.traffic.advance(clocks.monotonic())
            self.slow.tick()
