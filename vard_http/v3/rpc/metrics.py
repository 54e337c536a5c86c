"""What the v3 API counts for /metrics, under etcd's names and since the process started."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Final

from prometheus_client.core import Metric

from vard_http.httpapi.metrics import family
from vard_http.v3.mvcc.apply import V3Applier
from vard_http.v3.rpc.calls import Method, Methods, Unary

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
"""The names of statuses, by their codes."""

_SERVER_STREAMS: Final = frozenset({b"Snapshot", b"Observe"})


@dataclass(slots=True)
class CallCounters:
    """Those of one method that came over gRPC; `received` and `sent` are messages of streams."""

    started: int = 0
    handled: list[int] = field(default_factory=lambda: [0] * len(CODE_NAMES))
    """By the code of the status."""
    received: int = 0
    sent: int = 0
    received_bytes: int = 0
    sent_bytes: int = 0


def call_metrics(methods: Methods, calls: Mapping[bytes, CallCounters]) -> Iterator[Metric]:
    """What gRPC's middleware tells in etcd; calls of the JSON gateway are not among them."""
    started, handled, received, sent = {}, {}, {}, {}
    for path, counted in calls.items():
        labels = _labels(path, methods[path])
        unary = isinstance(methods[path], Unary)
        started[labels] = counted.started
        received[labels] = counted.started if unary else counted.received
        sent[labels] = counted.handled[0] if unary else counted.sent
        for code, name in enumerate(CODE_NAMES):
            handled[name, *labels] = counted.handled[code]
    names = ("grpc_method", "grpc_service", "grpc_type")
    yield family("grpc_server_started_total", started, *names)
    yield family("grpc_server_msg_received_total", received, *names)
    yield family("grpc_server_msg_sent_total", sent, *names)
    yield family("grpc_server_handled_total", handled, "grpc_code", *names)
    came = sum(counted.received_bytes for counted in calls.values())
    left = sum(counted.sent_bytes for counted in calls.values())
    yield family("etcd_network_client_grpc_received_bytes_total", came)
    yield family("etcd_network_client_grpc_sent_bytes_total", left)


def _labels(path: bytes, method: Method) -> tuple[str, str, str]:
    service, _, name = path[1:].rpartition(b"/")
    kind = "server_stream" if name in _SERVER_STREAMS else "bidi_stream"
    return name.decode(), service.decode(), "unary" if isinstance(method, Unary) else kind


def store_metrics(part: V3Applier) -> Iterator[Metric]:
    """Of keys, leases and watches."""
    revisions, hub, done = part.store.revisions, part.hub, part.store.counters
    for name, value in (
        ("mvcc_compact_revision", revisions.compacted),
        ("mvcc_current_revision", revisions.revision),
        ("mvcc_keys_total", revisions.count(b"\0", b"\0")),
        ("mvcc_slow_watcher_total", hub.unsynced_count),
        ("mvcc_watcher_total", len(hub)),
        ("lease_granted_total", done.granted),
        ("lease_renewed_total", done.renewed),
        ("lease_revoked_total", done.revoked),
        ("mvcc_events_total", hub.events),
        ("server_lease_expired_total", done.expired),
    ):
        yield family(f"etcd_debugging_{name}", value)
    counts = {"delete": done.deletes, "put": done.puts, "range": done.ranges, "txn": done.txns}
    for operation, count in counts.items():
        yield family(f"etcd_debugging_mvcc_{operation}_total", count)
        yield family(f"etcd_mvcc_{operation}_total", count)
