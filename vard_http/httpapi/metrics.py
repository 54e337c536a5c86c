"""/metrics: for Prometheus, under etcd's names (contract 15) and a few of our own.

All is read from the node when somebody asks. Some counters are gauges, as in etcd.
"""

import gzip
import re
import resource
from collections.abc import Iterable, Iterator, Mapping
from itertools import accumulate, chain
from pathlib import Path
from types import SimpleNamespace
from typing import Any, Final, cast

from prometheus_client import GC_COLLECTOR, PLATFORM_COLLECTOR, PROCESS_COLLECTOR, Metric, core
from prometheus_client.exposition import generate_latest

from vard_http import __version__
from vard_http.config.identity import format_id
from vard_http.raft import NOBODY
from vard_http.replica import Histogram, ServerReplica
from vard_http.v2.api.request import Request, Response
from vard_http.v2.api.service import Service
from vard_http.v2.store import Store
from vard_http.v3.pb.messages import AlarmType

Value = float | Histogram
Labelled = Mapping[Any, Value]
"""By a tuple of what the labels are."""

_CONTENT_TYPE: Final = (b"Content-Type", b"text/plain; version=0.0.4; charset=utf-8")
_GZIP: Final = (b"Content-Encoding", b"gzip")

_TRAILING_POINT_ZERO: Final = re.compile(rb"\.0$", re.MULTILINE)
"""What Python writes after a whole number, and Go does not: some scripts take numbers as text."""

_DEFINITIONS: Final = {
    name: (kind, text)
    for line in Path(__file__).with_name("metrics.txt").read_text("utf-8").splitlines()
    for name, kind, text in [line.split(" ", 2)]
}
"""The kind and the text of every metric that is not the library's own."""

_KINDS: Final = {
    "counter": core.CounterMetricFamily,
    "gauge": core.GaugeMetricFamily,
    "histogram": core.HistogramMetricFamily,
}


async def metrics(service: Service, request: Request) -> Response:
    """Any method on /metrics."""
    node = service.replica
    parts = [
        _store_metrics(node.store),
        _disk_metrics(node),
        _request_metrics(service),
        _network_metrics(node),
        _server_metrics(service),
    ]
    families = chain(*parts, vard_metrics(node), *(more() for more in service.metric_sources))
    return exposition(families, request.headers.get(b"accept-encoding", b""))


def exposition(families: Iterable[Metric], accepted_codings: bytes) -> Response:
    """What is known of the process, and then `families`, for Prometheus."""
    collector: Any = SimpleNamespace(collect=lambda: chain(_process_metrics(), families))
    body = _TRAILING_POINT_ZERO.sub(b"", generate_latest(collector))
    codings = [coding.strip() for coding in accepted_codings.split(b",")]
    if any(coding == b"gzip" or coding.startswith(b"gzip;") for coding in codings):
        return Response(200, (_GZIP, _CONTENT_TYPE), gzip.compress(body, 1))
    return Response(200, (_CONTENT_TYPE,), body)


def _process_metrics() -> Iterator[Metric]:
    """What the library knows of processes and of Python, and the limits that etcd adds."""
    for collector in (PROCESS_COLLECTOR, PLATFORM_COLLECTOR, GC_COLLECTOR):
        yield from collector.collect()
    memory, _ = resource.getrlimit(resource.RLIMIT_AS)
    most = memory if memory != resource.RLIM_INFINITY else (1 << 64) - 1
    yield family("os_fd_limit", resource.getrlimit(resource.RLIMIT_NOFILE)[0])
    yield family("os_fd_used", sum(1 for _ in Path("/proc/self/fd").iterdir()))
    yield family("process_virtual_memory_max_bytes", most)


def family(name: str, values: Value | Labelled, *labels: str) -> Metric:
    """A metric of metrics.txt: of one value, or of values by those of their `labels`."""
    kind, text = _DEFINITIONS[name]
    made: Any = _KINDS[kind](name, text, labels=labels)
    for labelled, value in (values if isinstance(values, Mapping) else {(): values}).items():
        if isinstance(value, Histogram):
            bounds = [*map(repr, value.bounds), "+Inf"]
            buckets = list(zip(bounds, accumulate(value.counts), strict=True))
            made.add_metric(labelled, buckets, value.total)
        else:
            made.add_metric(labelled, value)
    return cast(Metric, made)


def _store_metrics(store: Store) -> Iterator[Metric]:
    stats = store.stats
    gets = stats.gets_success + stats.gets_fail
    reads = {"get": gets - store.recursive_gets, "getRecursive": store.recursive_gets}
    writes = {
        "compareAndDelete": stats.compare_and_delete_success + stats.compare_and_delete_fail,
        "compareAndSwap": stats.compare_and_swap_success + stats.compare_and_swap_fail,
        "create": stats.create_success + stats.create_fail + store.blocked_creates,
        "delete": stats.delete_success + stats.delete_fail,
        "set": stats.sets_success + stats.sets_fail - store.blocked_creates,
        "update": stats.update_success + stats.update_fail,
    }
    yield family("etcd_debugging_store_expires_total", stats.expire_count)
    yield family("etcd_debugging_store_reads_total", _nonzero_by_label(reads), "action")
    yield family("etcd_debugging_store_watch_requests_total", store.watch_requests)
    yield family("etcd_debugging_store_watchers", store.watchers)
    yield family("etcd_debugging_store_writes_total", _nonzero_by_label(writes), "action")


def _disk_metrics(node: ServerReplica) -> Iterator[Metric]:
    """The database's file, in which v3's store is, too."""
    counted, file_bytes = node.metrics, node.storage.file_bytes
    in_use = min(file_bytes, node.machine.snapshot_bytes)
    yield family("etcd_debugging_mvcc_db_total_size_in_bytes", file_bytes)
    yield family("etcd_mvcc_db_total_size_in_bytes", file_bytes)
    yield family("etcd_mvcc_db_total_size_in_use_in_bytes", in_use)
    yield family("etcd_debugging_snap_save_total_duration_seconds", counted.snapshot_save)
    yield family("etcd_disk_backend_commit_duration_seconds", counted.backend_commit)
    yield family("etcd_disk_wal_fsync_duration_seconds", counted.wal_fsync)


def _request_metrics(service: Service) -> Iterator[Metric]:
    failed = {(str(code), method.decode()): n for (method, code), n in service.failed.items()}
    received = {method.decode(): count for method, count in service.received.items()}
    seconds = {(method.decode(),): took for method, took in sorted(service.durations.items())}
    yield family("etcd_http_failed_total", failed, "code", "method")
    yield family("etcd_http_received_total", _nonzero_by_label(received), "method")
    yield family("etcd_http_successful_duration_seconds", seconds, "method")


def _network_metrics(node: ServerReplica) -> Iterator[Metric]:
    transport, me = node.transport, format_id(node.me)
    peers = {format_id(id): peer for id, peer in sorted(transport.peers.items())}
    active = {(me, to): float(peer.active_since is not None) for to, peer in peers.items()}
    lost = {(me, to): peer.disconnects for to, peer in peers.items()}
    received = {(format_id(id),): size for id, size in sorted(transport.received_bytes.items())}
    trips = {(format_id(id),): took for id, took in node.metrics.round_trips.items()}
    sent = {(to,): peer.sent_bytes for to, peer in peers.items()}
    failures = {(to,): peer.lost_messages for to, peer in peers.items()}
    yield family("etcd_network_active_peers", active, "Local", "Remote")
    yield family("etcd_network_disconnected_peers_total", lost, "Local", "Remote")
    yield family("etcd_network_peer_received_bytes_total", received, "From")
    yield family("etcd_network_peer_round_trip_time_seconds", dict(sorted(trips.items())), "To")
    yield family("etcd_network_peer_sent_bytes_total", sent, "To")
    yield family("etcd_network_peer_sent_failures_total", failures, "To")


def _server_metrics(service: Service) -> Iterator[Metric]:
    node, counted = service.replica, service.replica.metrics
    version = (node.cluster.version or "").rpartition(".")[0]
    yield family("etcd_cluster_version", {(version,): 1} if version else {}, "cluster_version")
    yield family("etcd_server_has_leader", node.leader != NOBODY)
    yield family("etcd_server_is_leader", node.is_leader)
    yield family("etcd_server_is_learner", node.me in node.raft.configuration.learners)
    yield family("etcd_server_proposals_applied_total", node.applied)
    yield family("etcd_server_proposals_committed_total", node.raft.commit_index)
    yield family("etcd_server_proposals_pending", len(node.proposals.pending))
    yield family("etcd_server_health_failures", service.health_counts[False])
    yield family("etcd_server_health_success", service.health_counts[True])
    yield family("etcd_server_leader_changes_seen_total", counted.leader_changes)
    yield family("etcd_server_proposals_failed_total", counted.proposals_failed)
    yield family("etcd_server_read_indexes_failed_total", counted.reads_failed)
    yield family("etcd_server_id", {(format_id(node.me),): 1}, "server_id")
    yield family("etcd_server_version", {(node.settings.claimed_version,): 1}, "server_version")


def vard_metrics(node: ServerReplica) -> Iterator[Metric]:
    """What an operator needs beside etcd's metrics."""
    yield family("vard_build_info", {(__version__,): 1}, "version")
    corrupt = sorted(node.v3.store.alarms.members(AlarmType.CORRUPT))
    yield family("vard_corrupt_alarm", {(format_id(id),): 1 for id in corrupt}, "member")
    yield family("vard_database_size_bytes", node.storage.file_bytes)
    yield family("vard_disk_free_bytes", node.quota.free_bytes())
    yield family("vard_nospace_alarm", node.quota.alarm)
    v2, v3 = node.store.size, node.v3.store.size
    yield family("vard_quota_used_bytes", max(v2, v3) if node.quota.limit else v3)
    yield family("vard_raft_term", node.term)
    yield family("vard_store_size_bytes", v2 + v3)


def _nonzero_by_label(counts: Mapping[str, float]) -> Labelled:
    """By one label; like etcd's, a label is there from the first count on."""
    return {(label,): count for label, count in sorted(counts.items()) if count}
