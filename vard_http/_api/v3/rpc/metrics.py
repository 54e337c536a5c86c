"""Exports the v3 API's metrics under etcd's names.

Counters start at zero with the process.
"""

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from vard_http._api.http.metrics import family
from vard_http._api.v3.rpc.calls import Call, CallObserver, Method, Methods, Unary
from vard_http._api.v3.rpc.grpc_wire import OK_CODE
from vard_http._replica.metrics import (
    REQUEST_BUCKETS_SECONDS,
    Histogram,
    exponential_buckets,
)
from vard_http._statemachine.mvcc.log.apply import V3Applier
from vard_http._util import clocks

if TYPE_CHECKING:
    from prometheus_client import Metric

CODE_NAMES: Final = (
    "OK",
    "Canceled",
    "Unknown",
    "InvalidArgument",
    "DeadlineExceeded",
    "NotFound",
    "AlreadyExists",
    "PermissionDenied",
    "ResourceExhausted",
    "FailedPrecondition",
    "Aborted",
    "OutOfRange",
    "Unimplemented",
    "Internal",
    "Unavailable",
    "DataLoss",
    "Unauthenticated",
)
"""The names of the gRPC status codes, indexed by code."""

_LABEL_NAMES: Final = ("grpc_method", "grpc_service", "grpc_type")

_BIDIRECTIONAL: Final = (b"/etcdserverpb.Watch/Watch", b"/etcdserverpb.Lease/LeaseKeepAlive")
"""The other streaming methods take a single request."""


# These are the buckets of etcd's three histograms of request durations.
_HANDLING_BUCKETS_SECONDS: Final = (0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10)
_REQUEST_BUCKETS_SECONDS: Final = exponential_buckets(0.001, 14)
_RANGE_BUCKETS_SECONDS: Final = exponential_buckets(0.0001, 20)

_ALL_BUCKETS_SECONDS: Final = sorted(
    {
        *_HANDLING_BUCKETS_SECONDS,
        *_REQUEST_BUCKETS_SECONDS,
        *_RANGE_BUCKETS_SECONDS,
        *REQUEST_BUCKETS_SECONDS,
    }
)
"""A call is recorded once, in these buckets. Those histograms and v2's are derived from it."""

_RANGE_PATH: Final = b"/etcdserverpb.KV/Range"

_API_VERSIONS: Final = {f"3.{minor}".encode(): f"3.{minor}" for minor in range(20)}
"""Only these become labels, so that clients cannot create any number of time series."""


def api_version_of(metadata: Mapping[bytes, bytes]) -> str:
    """Returns the API version that a client reports, as etcd's clients do."""
    return _API_VERSIONS.get(metadata.get(b"client-api-version", b""), "unknown")


def _new_histogram() -> Histogram:
    return Histogram(_ALL_BUCKETS_SECONDS)


@dataclass(slots=True)
class CallCounters:
    """Counts the calls of one method. `received` and `sent` count the messages of streams."""

    observer: CallObserver | None = None
    started: defaultdict[str, int] = field(default_factory=lambda: defaultdict(int))
    """Counts calls by the API version of their client."""
    handled: list[int] = field(default_factory=lambda: [0] * len(CODE_NAMES))
    """Counts finished calls, indexed by status code."""
    success_seconds: Histogram = field(default_factory=_new_histogram)
    failure_seconds: Histogram = field(default_factory=_new_histogram)
    received: int = 0
    sent: int = 0
    received_bytes: int = 0
    sent_bytes: int = 0

    def record_start(self, metadata: Mapping[bytes, bytes]) -> None:
        self.started[api_version_of(metadata)] += 1

    def record_end(self, call: Call, code: int) -> None:
        """Records a call that has ended with the status `code`. All transports report here."""
        seconds = clocks.monotonic() - call.trace.received_at
        self.handled[code] += 1
        (self.success_seconds if code == OK_CODE else self.failure_seconds).observe(seconds)
        if self.observer is not None:
            self.observer(call, code, seconds)


UNEXPORTED: Final = CallCounters()
"""Calls that no client has made, or that name no method, are counted here and never exported."""


def call_metrics(methods: Methods, calls: Mapping[bytes, CallCounters]) -> Iterator[Metric]:
    """Yields the counters of etcd's gRPC middleware."""
    started = {}
    handled = {}
    received = {}
    sent = {}
    by_version = Counter[tuple[str, str]]()
    for path, counters in calls.items():
        labels = _labels(path, methods[path])
        unary = isinstance(methods[path], Unary)
        started[labels] = sum(counters.started.values())
        # A unary call has one request, and one response if it succeeds.
        received[labels] = started[labels] if unary else counters.received
        sent[labels] = counters.handled[OK_CODE] if unary else counters.sent
        for code, name in enumerate(CODE_NAMES):
            handled[name, *labels] = counters.handled[code]
        for version, count in counters.started.items():
            by_version[version, "unary" if unary else "stream"] += count
    yield family("grpc_server_started_total", started, *_LABEL_NAMES)
    yield family("grpc_server_msg_received_total", received, *_LABEL_NAMES)
    yield family("grpc_server_msg_sent_total", sent, *_LABEL_NAMES)
    yield family("grpc_server_handled_total", handled, "grpc_code", *_LABEL_NAMES)
    yield family("etcd_server_client_requests_total", by_version, "client_api_version", "type")
    received_bytes = sum(counters.received_bytes for counters in calls.values())
    sent_bytes = sum(counters.sent_bytes for counters in calls.values())
    yield family("etcd_network_client_grpc_received_bytes_total", received_bytes)
    yield family("etcd_network_client_grpc_sent_bytes_total", sent_bytes)


def duration_metrics(
    methods: Methods, calls: Mapping[bytes, CallCounters], *, extensive: bool
) -> Iterator[Metric]:
    """Yields the histograms of the calls' durations. `extensive` is --metrics=extensive."""
    handling = {}
    requests = {}
    ranges = {}
    for path, counters in calls.items():
        labels = _labels(path, methods[path])
        name, service, kind = labels
        by_success = {"true": counters.success_seconds, "false": counters.failure_seconds}
        if extensive:
            handling[labels] = Histogram.merged(_HANDLING_BUCKETS_SECONDS, by_success.values())
        if kind != "unary" or not service.startswith("etcdserverpb."):
            continue
        for success, seconds in by_success.items():
            if any(seconds.counts):
                requests[success, name] = Histogram.merged(_REQUEST_BUCKETS_SECONDS, [seconds])
                if path == _RANGE_PATH:
                    ranges[success,] = Histogram.merged(_RANGE_BUCKETS_SECONDS, [seconds])
    if extensive:
        yield family("grpc_server_handling_seconds", handling, *_LABEL_NAMES)
    yield family("etcd_server_request_duration_seconds", requests, "success", "type")
    yield family("etcd_server_range_duration_seconds", ranges, "success")


def _labels(path: bytes, method: Method) -> tuple[str, str, str]:
    """Returns the values for _LABEL_NAMES."""
    service, _, name = path[1:].rpartition(b"/")
    if isinstance(method, Unary):
        kind = "unary"
    elif path in _BIDIRECTIONAL:
        kind = "bidi_stream"
    else:
        kind = "server_stream"
    return name.decode(), service.decode(), kind


def store_metrics(applier: V3Applier) -> Iterator[Metric]:
    """Yields the metrics about keys, leases, users and watchers."""
    revisions = applier.store.revisions
    counters = applier.store.counters
    hub = applier.hub
    for name, value in (
        ("auth_revision", applier.store.auth.revision),
        ("mvcc_compact_revision", revisions.compacted),
        ("mvcc_current_revision", revisions.revision),
        ("mvcc_keys_total", revisions.count(b"\0", b"\0")),  # This range means all keys.
        ("mvcc_pending_events_total", hub.pending_revisions),
        ("mvcc_slow_watcher_total", hub.unsynced_count),
        ("mvcc_watcher_total", len(hub)),
        ("lease_granted_total", counters.granted),
        ("lease_renewed_total", counters.renewed),
        ("lease_revoked_total", counters.revoked),
        ("mvcc_events_total", hub.events),
        ("server_lease_expired_total", counters.expired),
    ):
        yield family(f"etcd_debugging_{name}", value)
    counts = {
        "delete": counters.deletes,
        "put": counters.puts,
        "range": counters.ranges,
        "txn": counters.txns,
    }
    for operation, count in counts.items():
        yield family(f"etcd_debugging_mvcc_{operation}_total", count)
        yield family(f"etcd_mvcc_{operation}_total", count)
