"""Measures both APIs in the same terms, for /metrics and the web UI.

etcd's metrics have different names and buckets for v2 and v3, and count since the start. The ones
here have the label `api`. Those named `recent` cover the last RECENT_SECONDS, so that one look at a
member shows its present state.
"""

import asyncio
from collections import Counter, deque
from collections.abc import Iterator, Mapping
from math import nan
from operator import sub
from typing import TYPE_CHECKING, Final, NamedTuple

from vard_http._api.http.metrics import family
from vard_http._api.http.service import Service
from vard_http._api.v3.rpc.metrics import CallCounters
from vard_http._monitoring.diagnosis.quantiles import MIN_FSYNC_SAMPLES, p99
from vard_http._replica import REQUEST_BUCKETS_SECONDS, Histogram
from vard_http._statemachine.mvcc import errors
from vard_http._util import clocks

if TYPE_CHECKING:
    from prometheus_client import Metric

RECENT_SECONDS: Final = 30
_READING_INTERVAL_SECONDS: Final = 5

RECENT_ELECTIONS_SECONDS: Final = 900
"""Leader changes are rare, so they are counted over a longer time."""

_WRITE_PATHS: Final = tuple(
    b"/etcdserverpb.KV/" + name for name in (b"Put", b"DeleteRange", b"Txn")
)

_TIMED_PATHS: Final = (
    b"/etcdserverpb.KV/Range",
    *_WRITE_PATHS,
    *(b"/etcdserverpb.Lease/Lease" + name for name in (b"Grant", b"Revoke", b"TimeToLive")),
)
"""The other v3 methods take long by design, such as Lock, Authenticate and Defragment."""

_SERVER_FAULT_CODES: Final = (
    errors.DEADLINE_EXCEEDED,
    errors.RESOURCE_EXHAUSTED,
    errors.INTERNAL,
    errors.UNAVAILABLE,
    errors.DATA_LOSS,
)


class ApiCounts(NamedTuple):
    """Counts the requests to one API since the start. The server has caused the `failures`."""

    received: Mapping[str, int]
    failures: int
    seconds: Histogram


class _Reading(NamedTuple):
    at: float
    apis: Mapping[str, ApiCounts]
    fsyncs: list[int]


class ApiStatistics:
    """Reads the counters of both APIs. `calls` has v3's, by gRPC path."""

    def __init__(
        self, service: Service, calls: Mapping[bytes, CallCounters], v3_quota_bytes: int
    ) -> None:
        self._service = service
        self._calls = calls
        self.v3_quota_bytes = v3_quota_bytes
        """0 if the v3 store has no quota."""
        self._readings = deque([self._read()], maxlen=RECENT_SECONDS // _READING_INTERVAL_SECONDS)

    def v2(self) -> ApiCounts:
        """Returns the counts of /v2/keys."""
        service = self._service
        return ApiCounts(
            {method.decode(): count for method, count in service.v2_api.received.items()},
            sum(count for (_, status), count in service.v2_api.failed.items() if status >= 500),
            Histogram.merged(REQUEST_BUCKETS_SECONDS, service.v2_api.durations.values()),
        )

    def v3(self) -> ApiCounts:
        """Returns the counts of gRPC and of the JSON gateway together."""
        received = Counter[str]()
        failures = 0
        for path, counters in self._calls.items():
            if counters.started:
                received[path.rpartition(b"/")[2].decode()] += sum(counters.started.values())
                failures += sum(counters.handled[code] for code in _SERVER_FAULT_CODES)
        timed = (self._calls[path].success_seconds for path in _TIMED_PATHS if path in self._calls)
        return ApiCounts(received, failures, Histogram.merged(REQUEST_BUCKETS_SECONDS, timed))

    async def run(self) -> None:
        """Takes the readings with which the recent window starts, until it is cancelled."""
        while True:
            await asyncio.sleep(_READING_INTERVAL_SECONDS)
            self.take_reading()

    def take_reading(self) -> None:
        """Moves the recent window on by one interval."""
        self._readings.append(self._read())

    def _read(self) -> _Reading:
        fsyncs = list(self._service.replica.metrics.wal_fsync.counts)
        return _Reading(clocks.monotonic(), {"v2": self.v2(), "v3": self.v3()}, fsyncs)

    def metrics(self) -> Iterator[Metric]:
        now = self._read()
        apis = now.apis.items()
        requests = {(api,): sum(counts.received.values()) for api, counts in apis}
        failures = {(api,): counts.failures for api, counts in apis}
        durations = {(api,): counts.seconds for api, counts in apis}
        yield family("vard_requests_total", requests, "api")
        yield family("vard_request_failures_total", failures, "api")
        yield family("vard_request_duration_seconds", durations, "api")
        writes = [self._calls[path] for path in _WRITE_PATHS]
        pending = sum(sum(calls.started.values()) - sum(calls.handled) for calls in writes)
        yield family("vard_v3_pending_writes", pending)
        yield from self._recent_metrics(self._readings[0], now)
        yield from self._store_metrics()

    def _recent_metrics(self, then: _Reading, now: _Reading) -> Iterator[Metric]:
        rates = {}
        latencies = {}
        for api, counts in now.apis.items():
            earlier = then.apis[api]
            requests = sum(counts.received.values()) - sum(earlier.received.values())
            rates[api,] = requests / max(now.at - then.at, 1.0)
            durations = list(map(sub, counts.seconds.counts, earlier.seconds.counts, strict=False))
            latencies[api,] = p99(REQUEST_BUCKETS_SECONDS, durations) or nan
        fsync_bounds = self._service.replica.metrics.wal_fsync.bounds
        fsync = p99(
            fsync_bounds, list(map(sub, now.fsyncs, then.fsyncs, strict=False)), MIN_FSYNC_SAMPLES
        )
        yield family("vard_recent_requests_per_second", rates, "api")
        yield family("vard_recent_request_p99_seconds", latencies, "api")
        yield family("vard_recent_fsync_p99_seconds", fsync or nan)
        yield family("vard_recent_leader_changes", self._recent_leader_changes())

    def _recent_leader_changes(self) -> int:
        replica = self._service.replica
        since = replica.clock.time_ns() - RECENT_ELECTIONS_SECONDS * 1_000_000_000
        return sum(at > since for at in replica.metrics.election_times)

    def _store_metrics(self) -> Iterator[Metric]:
        replica = self._service.replica
        sizes = {("v2",): replica.store.size, ("v3",): replica.mvcc.size}
        quotas = {("v2",): replica.quota.limit, ("v3",): self.v3_quota_bytes}
        watchers = {("v2",): self._service.v2_api.store.watchers, ("v3",): len(replica.v3.hub)}
        yield family("vard_data_bytes", sizes, "api")
        yield family("vard_data_quota_bytes", {api: n for api, n in quotas.items() if n}, "api")
        yield family("vard_watchers", watchers, "api")
