"""This module exports the v3 API's metrics under etcd's names.

Counters start at zero with the process.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Final

from prometheus_client.core import Metric

from vard_http.httpapi.metrics import family
from vard_http.v3.mvcc.apply import V3Applier
from vard_http.v3.rpc.calls import Method, Methods, Unary
from vard_http.v3.rpc.grpc_wire import OK_CODE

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
"""These are the names of the gRPC status codes, indexed by code."""

_BIDIRECTIONAL: Final = (b"/etcdserverpb.Watch/Watch", b"/etcdserverpb.Lease/LeaseKeepAlive")
"""The other streaming methods take a single request."""


@dataclass(slots=True)
class CallCounters:
    """Counts the gRPC calls of one method. `received` and `sent` count the messages of streams."""

    started: int = 0
    handled: list[int] = field(default_factory=lambda: [0] * len(CODE_NAMES))
    """This counts finished calls, indexed by status code."""
    received: int = 0
    sent: int = 0
    received_bytes: int = 0
    sent_bytes: int = 0


def call_metrics(methods: Methods, calls: Mapping[bytes, CallCounters]) -> Iterator[Metric]:
    """Yields the metrics of etcd's gRPC middleware. JSON gateway calls are not counted."""
    started = {}
    handled = {}
    received = {}
    sent = {}
    for path, counters in calls.items():
        labels = _labels(path, methods[path])
        unary = isinstance(methods[path], Unary)
        started[labels] = counters.started
        # A unary call has one request, and one response if it succeeds.
        received[labels] = counters.started if unary else counters.received
        sent[labels] = counters.handled[OK_CODE] if unary else counters.sent
        for code, name in enumerate(CODE_NAMES):
            handled[name, *labels] = counters.handled[code]
    names = ("grpc_method", "grpc_service", "grpc_type")
    yield family("grpc_server_started_total", started, *names)
    yield family("grpc_server_msg_received_total", received, *names)
    yield family("grpc_server_msg_sent_total", sent, *names)
    yield family("grpc_server_handled_total", handled, "grpc_code", *names)
    received_bytes = sum(counters.received_bytes for counters in calls.values())
    sent_bytes = sum(counters.sent_bytes for counters in calls.values())
    yield family("etcd_network_client_grpc_received_bytes_total", received_bytes)
    yield family("etcd_network_client_grpc_sent_bytes_total", sent_bytes)


def _labels(path: bytes, method: Method) -> tuple[str, str, str]:
    """Returns the values of the labels grpc_method, grpc_service and grpc_type."""
    service, _, name = path[1:].rpartition(b"/")
    if isinstance(method, Unary):
        kind = "unary"
    elif path in _BIDIRECTIONAL:
        kind = "bidi_stream"
    else:
        kind = "server_stream"
    return name.decode(), service.decode(), kind


def store_metrics(applier: V3Applier) -> Iterator[Metric]:
    """Yields the metrics about keys, leases and watchers."""
    revisions = applier.store.revisions
    counters = applier.store.counters
    hub = applier.hub
    for name, value in (
        ("mvcc_compact_revision", revisions.compacted),
        ("mvcc_current_revision", revisions.revision),
        ("mvcc_keys_total", revisions.count(b"\0", b"\0")),  # This range means all keys.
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
