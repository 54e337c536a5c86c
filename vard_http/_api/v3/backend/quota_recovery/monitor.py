"""Follows one resource over time: what fills it, through which client, and how fast."""

import asyncio
import math
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from operator import attrgetter, itemgetter
from typing import Final, NamedTuple

from vard_http._api.v3.backend.quota_recovery.attribution import (
    MIN_SHARE,
    Fault,
    SampledKey,
    find_fault,
)
from vard_http._api.v3.backend.quota_recovery.measuring import sample_keys, usage_of
from vard_http._api.v3.backend.quota_recovery.policy import Resource, Usage
from vard_http._replica import ServerReplica
from vard_http._statemachine.mvcc.keys.stamps import number_of
from vard_http._storage import StorageError
from vard_http._util.formatting import format_age, printable_path
from vard_http._util.futures import shielded
from vard_http._util.logger import Logger

log = Logger("quota")

# From the first level on, fast growth is reported. From the second on, any state is.
_WATCHED_LEVEL: Final = 0.5
_WARNING_LEVEL: Final = 0.75
_WARNING_SECONDS: Final = 3600

_REPORT_SECONDS: Final = 60
"""A report describes this much time, and the log repeats it no more often."""

# A sample is kept so long that taking it costs about 1% of a core.
_RESAMPLE_SECONDS: Final = 2
_RESAMPLED_KEYS_PER_SECOND: Final = 20_000


class Forecast(NamedTuple):
    """Says which prefix and client are filling a resource, and when it will be full.

    The names are printable. `seconds_left` is 0 during rejections, and may be infinite.
    """

    prefix: str
    client: str
    seconds_left: float


class ResourceMonitor:
    """Tracks the level of one resource, and the prefixes that fill it.

    It is the one source of what the policy, the log and the metrics know about the resource.
    """

    def __init__(
        self, replica: ServerReplica, resource: Resource, capacity: Callable[[], int]
    ) -> None:
        self.resource = resource
        self.fault = Fault()
        self._replica = replica
        self._capacity = capacity
        self._clients: dict[bytes, str] = {}
        """Maps each reported prefix to the client of its newest sampled value."""
        self._baseline: Sequence[SampledKey] = ()
        """The sample from when the store last began to grow. It affects only the reports."""
        self._sampled_level = -math.inf
        self._sampled_revision = 0
        self._resample_at = -math.inf
        self._sampling: asyncio.Task[None] | None = None
        self._levels: deque[tuple[float, float]] = deque()
        self._rejection = (-math.inf, 0.0)
        """The time and the level of the last one."""
        self._logged_at: dict[str, float] = {}

    def close(self) -> None:
        if self._sampling is not None:
            self._sampling.cancel()

    def usage(self) -> Usage:
        usage = usage_of(self._replica.mvcc, self.resource, self._capacity())
        memory = self._replica.key_memory
        # With --v2-data, v2's API rejects new keys. Counting them here would stop its own writes.
        if self.resource is Resource.MEMORY and memory.v2_store is self._replica.store:
            return usage._replace(live=usage.live + memory.v2_bytes)
        return usage

    @property
    def is_current(self) -> bool:
        """Returns whether `fault` is recent enough to decide by it."""
        return abs(self.usage().level - self._sampled_level) < MIN_SHARE / 2

    def note_rejection(self) -> None:
        self._rejection = (self._replica.clock.monotonic(), self.usage().level)

    def tick(self) -> None:
        """Records the level, starts a sample if one is due, and logs the forecasts."""
        now = self._replica.clock.monotonic()
        level = self.usage().level
        self._levels.append((now, level))
        while self._levels[0][0] < now - _REPORT_SECONDS:
            self._levels.popleft()
        if not self.is_current:
            self._sampled_level = -math.inf  # Other keys may bring the level back.
        if level < _WATCHED_LEVEL:
            self._baseline = ()
            self._resample_at = -math.inf
        elif now >= self._resample_at and self._revision != self._sampled_revision:
            self.start_sampling()
        elif self._sampling is None:
            self._log(now)

    # Sampling.

    @property
    def _revision(self) -> int:
        return self._replica.mvcc.revisions.revision

    async def refresh(self) -> None:
        """Waits for a sample, unless the last one is current."""
        if not self.is_current:
            await shielded(self.start_sampling())

    def start_sampling(self) -> asyncio.Task[None]:
        """Updates `fault` in the background, unless that is under way."""
        self._sampling = self._sampling or asyncio.create_task(self._attribute())
        return self._sampling

    async def _attribute(self) -> None:
        usage = self.usage()
        self._sampled_revision = self._revision
        try:
            sample = await sample_keys(self._replica, self.resource, usage.live)
        finally:
            self._sampling = None
        self.fault = find_fault(sample, usage)
        self._sampled_level = usage.level
        keys, _ = self._replica.mvcc.revisions.live_keys
        seconds = _RESAMPLE_SECONDS + keys / _RESAMPLED_KEYS_PER_SECOND
        self._resample_at = self._replica.clock.monotonic() + seconds
        self._choose_reported(sample, MIN_SHARE * usage.capacity)

    def _choose_reported(self, sample: Sequence[SampledKey], min_bytes: float) -> None:
        """Names the prefixes at fault. Those that this member has seen grow stand for all."""

        def growth(prefix: bytes) -> int:
            return _size_below(prefix, sample) - _size_below(prefix, self._baseline)

        if not self._baseline or growth(b"") < -min_bytes:
            self._baseline = sample
        prefixes = sorted(self.fault.creating | self.fault.writing)
        grown = [prefix for prefix in prefixes if growth(prefix) >= min_bytes]
        self._clients = {prefix: self._client_of(prefix, sample) for prefix in grown or prefixes}

    def _client_of(self, prefix: bytes, sample: Sequence[SampledKey]) -> str:
        revisions = self._replica.mvcc.revisions
        keys = (sampled for sampled in sample if sampled.key.startswith(prefix))
        if item := revisions.get_live(max(keys, key=attrgetter("modified")).key):
            with suppress(StorageError):  # Writes wait for this, and need no client.
                return revisions.rows.row(number_of(item.last)).by
        return ""

    # Reporting.

    def forecasts(self) -> list[Forecast]:
        """Returns a forecast for each reported prefix, or none unless the operator should act."""
        level = self.usage().level
        if level < _WATCHED_LEVEL or self._resample_at == -math.inf:
            return []
        seconds = self._seconds_left(level)
        if level < _WARNING_LEVEL and seconds > _WARNING_SECONDS:
            return []
        return [
            Forecast(
                printable_path(prefix) or "keys without a directory",
                printable_path(client.encode()) or "unknown",
                seconds,
            )
            for prefix, client in self._clients.items()
        ] or [Forecast("many prefixes", "unknown", seconds)]

    def _seconds_left(self, level: float) -> float:
        now = self._replica.clock.monotonic()
        # The write that would pass the capacity is rejected, so the level may stay just below it.
        rejected_at, rejected_level = self._rejection
        is_rejecting = now < rejected_at + _REPORT_SECONDS and level > rejected_level - MIN_SHARE
        if is_rejecting or level >= 1:
            return 0
        # The growth may have begun within the period, so it counts from the last lowest level.
        then, lowest = min(reversed(self._levels), key=itemgetter(1), default=(now, level))
        if level <= lowest:
            return math.inf
        return max(1, (1 - level) * (now - then) / (level - lowest))

    def _log(self, now: float) -> None:
        forecasts = self.forecasts()
        if not forecasts:
            return
        seconds = forecasts[0].seconds_left
        event = "live data is filling the store" if seconds else "rejecting the growth of a prefix"
        if now < self._logged_at.get(event, -math.inf) + _REPORT_SECONDS:
            return
        self._logged_at[event] = now
        for forecast in forecasts:
            log.warning(
                event,
                prefix=forecast.prefix,
                client=forecast.client,
                limit=self.resource.value,
                used=f"{self.usage().level:.0%}",
                time_left=format_age(seconds) if math.isfinite(seconds) else "not growing",
            )


def _size_below(prefix: bytes, sample: Sequence[SampledKey]) -> int:
    return sum(sampled.size for sampled in sample if sampled.key.startswith(prefix))
