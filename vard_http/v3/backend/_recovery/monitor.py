"""Follows one resource over time: what fills it, through which client, and how fast."""

import asyncio
import math
from bisect import bisect_left
from collections import deque
from contextlib import suppress
from itertools import accumulate
from operator import itemgetter
from typing import Final, NamedTuple

from vard_http.replica import ServerReplica
from vard_http.statemachine.mvcc.keys.stamps import number_of
from vard_http.statemachine.mvcc.store import MvccStore
from vard_http.storage import StorageError
from vard_http.util.formatting import format_age, printable_path
from vard_http.util.logger import Logger
from vard_http.v3.backend._recovery import attribution
from vard_http.v3.backend._recovery.attribution import KEYS_PER_CAPACITY, Sample, SampledKey
from vard_http.v3.backend._recovery.measuring import live_sizes, usage_of
from vard_http.v3.backend._recovery.policy import (
    FILLING_LEVEL,
    FULL_LEVEL,
    STEP_LEVEL,
    WARNING_LEVEL,
    Resource,
    Usage,
    capacity_for_inherited,
)

log = Logger("quota")

# From this level on, keys are sampled and fast growth is reported. From WARNING_LEVEL on, any is.
_WATCHED_LEVEL: Final = 0.5
_WARNING_SECONDS: Final = 3600

_RATE_SECONDS: Final = 60
_RESAMPLE_SECONDS: Final = 60
_LOG_INTERVAL_SECONDS: Final = 60

_SLICE_KEYS: Final = 2048
_REST_SECONDS: Final = 0.001


class Forecast(NamedTuple):
    """The names are printable. `seconds_left` is 0 during rejections, and may be infinite."""

    prefix: str
    client: str
    seconds_left: float


def is_sweep_blocked(replica: ServerReplica) -> bool:
    """The sweep runs between the jobs of the storage thread, so a hung disk blocks it too."""
    return replica.v3.is_sweep_blocked or replica.is_disk_stalled()


class ResourceMonitor:
    """Is the one source of what the policy, the log and the metrics know about a resource."""

    def __init__(self, replica: ServerReplica, resource: Resource, capacity: int) -> None:
        self.resource = resource
        self._replica = replica
        self._capacity = self._configured_capacity = capacity
        self._deferred = 0
        self._adopted: MvccStore | None = None
        self.filling: dict[bytes, str] = {}
        """Maps each prefix that fills the resource to the client of its newest sampled key."""
        self._samples: list[Sample] = []
        self._sampled_level = -math.inf
        self._sampled_at = -math.inf
        self._sampled_revision = 0
        self._sampling: asyncio.Task[None] | None = None
        self._levels: deque[tuple[float, float]] = deque()
        self._rejection = (-math.inf, 0.0)
        """The time and the level of the last one."""
        self._logged_at: dict[str, float] = {}

    def close(self) -> None:
        if self._sampling is not None:
            self._sampling.cancel()

    def usage(self) -> Usage:
        members = len(self._replica.voters) or 1  # One that has just joined knows none.
        return usage_of(self._replica.mvcc, self.resource, self._capacity, self._deferred, members)

    @property
    def is_current(self) -> bool:
        """Returns whether `filling` is recent enough to decide by it."""
        level = self.usage().level
        return level < _WATCHED_LEVEL or abs(level - self._sampled_level) < 2 * STEP_LEVEL

    def note_rejection(self) -> None:
        self._rejection = (self._replica.clock.monotonic(), self.usage().level)

    def _adopt_keys(self) -> None:
        """The keys of a start, a snapshot or a standby's source have passed no check here."""
        replica = self._replica
        if replica.mvcc is not self._adopted or replica.is_standby:
            needed = capacity_for_inherited(self.usage().live, self._configured_capacity)
            self._capacity = max(self._capacity, needed)
            # Until the member has published itself, it may still be replaying its log.
            self._adopted = replica.mvcc if replica.published.done() else None
        if self.usage().live <= WARNING_LEVEL * self._configured_capacity:
            self._capacity = self._configured_capacity

    def _update_deferred(self) -> None:
        """It only falls while the sweep runs, so that writes which outrun the sweep still wait."""
        unswept = self.usage().unswept
        if is_sweep_blocked(self._replica) or unswept < self._deferred:
            self._deferred = unswept

    def tick(self) -> None:
        if self.resource is Resource.MEMORY:
            self._adopt_keys()
            self._update_deferred()
        now = self._replica.clock.monotonic()
        level = self.usage().level
        self._levels.append((now, level))
        while self._levels[0][0] < now - _RATE_SECONDS:
            self._levels.popleft()
        self._sample_if_due(level)
        if self._sampling is None:
            self._log()

    # Sampling.

    async def refresh(self) -> None:
        """Waits for a sample, unless the last one is current."""
        self._sample_if_due(self.usage().level)
        if self._sampling is not None and not self.is_current:
            await asyncio.shield(self._sampling)

    def _sample_if_due(self, level: float) -> None:
        if self._sampling is not None:
            return
        if level < _WATCHED_LEVEL:
            self._samples = []
            self.filling = {}
            self._sampled_level = -math.inf
            return
        is_old = self._replica.clock.monotonic() > self._sampled_at + _RESAMPLE_SECONDS
        has_changed = self._replica.mvcc.revisions.revision != self._sampled_revision
        if abs(level - self._sampled_level) >= STEP_LEVEL or (is_old and has_changed):
            self._sampling = asyncio.create_task(self._attribute(level))

    async def _attribute(self, level: float) -> None:
        try:
            sample = await self._take_sample()
        finally:
            self._sampling = None
        self._samples = attribution.remember(self._samples, sample)
        # Leases count toward the level, but are in no sample.
        limit = FILLING_LEVEL - max(0, level - len(sample) / KEYS_PER_CAPACITY)
        prefixes = attribution.filling_prefixes(self._samples, sample, limit)
        self.filling = {prefix: self._client_of(prefix, sample) for prefix in prefixes}
        self._sampled_level = level
        self._sampled_at = self._replica.clock.monotonic()
        self._sampled_revision = self._replica.mvcc.revisions.revision
        self._log()

    async def _take_sample(self) -> Sample:
        """Picks keys at equal distances in bytes, so each prefix's count is off by at most one."""
        # A store far beyond its capacity must not make a huge sample.
        distance = max(self._capacity, self.usage().live / 2) / KEYS_PER_CAPACITY
        position = distance
        sample = []
        next_key: bytes | None = b""
        while next_key is not None:
            revisions = self._replica.mvcc.revisions
            items, next_key = revisions.visit(next_key, None, revisions.end, _SLICE_KEYS)
            ends = [0, *accumulate(live_sizes(items, self.resource))]
            while position <= ends[-1]:
                item = items[bisect_left(ends, position) - 1]
                sample.append(SampledKey(item.created, item.key))
                position += distance
            position -= ends[-1]
            await asyncio.sleep(_REST_SECONDS)
        return sample

    def _client_of(self, prefix: bytes, sample: Sample) -> str:
        revisions = self._replica.mvcc.revisions
        for _, key in sorted(sample, reverse=True):
            if prefix in attribution.prefixes_of(key) and (item := revisions.get_live(key)):
                with suppress(StorageError):  # Writes wait for this, and need no client.
                    return revisions.rows.row(number_of(item.last)).by
        return ""

    # Reporting.

    def forecasts(self) -> list[Forecast]:
        """Returns nothing unless the operator should act."""
        level = self.usage().level
        if level < _WATCHED_LEVEL or not self._samples:
            return []
        seconds = self._seconds_left(level)
        if level < WARNING_LEVEL and seconds > _WARNING_SECONDS:
            return []
        return [
            Forecast(
                printable_path(prefix) or "keys without a directory",
                printable_path(client.encode()) or "unknown",
                seconds,
            )
            for prefix, client in self.filling.items()
        ] or [Forecast("many prefixes", "unknown", seconds)]

    def _seconds_left(self, level: float) -> float:
        now = self._replica.clock.monotonic()
        limit = FILLING_LEVEL if self.filling else FULL_LEVEL
        # Large writes are rejected before the level reaches the limit.
        rejected_at, rejected_level = self._rejection
        if now < rejected_at + _RATE_SECONDS and level > rejected_level - STEP_LEVEL:
            return 0
        if level >= limit:
            return 0
        # The growth may have begun within the period, so it counts from the last lowest level.
        then, lowest = min(reversed(self._levels), key=itemgetter(1), default=(now, level))
        if level <= lowest:
            return math.inf
        return max(1, (limit - level) * (now - then) / (level - lowest))

    def _log(self) -> None:
        forecasts = self.forecasts()
        now = self._replica.clock.monotonic()
        if not forecasts:
            return
        seconds = forecasts[0].seconds_left
        event = "live data is filling the store" if seconds else "rejecting the growth of a prefix"
        if now < self._logged_at.get(event, -math.inf) + _LOG_INTERVAL_SECONDS:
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
