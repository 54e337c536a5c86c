"""Serves /metrics for Prometheus: etcd's metrics (v2 contract 15) and vard_*.

All values are read from the member at scrape time. Some counters have the type gauge, as in etcd.
prometheus_client is imported at the first scrape, so that the server starts sooner.
"""

import gzip
import re
import resource
from collections.abc import Iterable, Iterator, Mapping
from itertools import accumulate, chain
from pathlib import Path
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any, Final, cast

from vard_http import __version__
from vard_http._api.common.accounting.model import HIDDEN
from vard_http._api.common.request import Request, Response
from vard_http._api.http.diagnostics import is_unprivileged
from vard_http._api.http.service import Service
from vard_http._config import Config
from vard_http._config.identity import format_id
from vard_http._config.table import FEATURE_GATES
from vard_http._listener.tls import TlsContexts
from vard_http._listener.tls.self_test import SelfTest
from vard_http._protobuf.messages import AlarmType
from vard_http._replica import Histogram, ServerReplica
from vard_http._statemachine.v2 import Store
from vard_http._util import system
from vard_http._util.escapes import escape_name
from vard_http.raft import NOBODY

if TYPE_CHECKING:
    from prometheus_client import Metric
    from prometheus_client.samples import Sample

Value = float | Histogram
Labelled = Mapping[Any, Value]
"""Maps tuples of label values to samples."""

_CONTENT_TYPE: Final = (b"Content-Type", b"text/plain; version=0.0.4; charset=utf-8")
_GZIP: Final = (b"Content-Encoding", b"gzip")

_TRAILING_POINT_ZERO: Final = re.compile(rb"\.0$", re.MULTILINE)
"""Python writes 1.0 where Go writes 1, and some scripts compare the samples as strings."""

_DEFINITIONS: Final = {
    name: (kind, text)
    for line in Path(__file__).with_name("metrics.txt").read_text("utf-8").splitlines()
    for name, kind, text in [line.split(" ", 2)]
}
"""Maps the name of each metric in metrics.txt to its type and help text."""

_BETA_GATES: Final = ("FastLeaseKeepAlive", "TxnModeWriteWithSharedBuffer")
"""etcd labels its other feature gates as ALPHA."""

_NAMING_LABELS: Final = frozenset(("prefix", "client", "address"))
_NAMING_METRICS: Final = {
    "vard_client_share_reached": max,
    "vard_held_back_requests": max,
    "vard_live_data_seconds_left": min,
}


async def metrics(service: Service, request: Request) -> Response:
    """Serves /metrics, for any HTTP method. With auth, it names keys and clients only to root."""
    is_public = await is_unprivileged(service, request)
    return render(service, request.headers.get(b"accept-encoding", b""), is_public=is_public)


def render(service: Service, accepted_codings: bytes = b"", *, is_public: bool) -> Response:
    replica = service.replica
    parts = [
        _store_metrics(replica.store),
        _disk_metrics(replica),
        _request_metrics(service),
        _network_metrics(replica),
        _server_metrics(service),
        _probe_metrics(replica),
    ]
    families = chain(
        *parts, vard_metrics(replica), *(source() for source in service.metric_sources)
    )
    return exposition(map(_without_names, families) if is_public else families, accepted_codings)


def _without_names(metric: Metric) -> Metric:
    """Replaces the labels that name keys or clients. Of equal samples, the most urgent remains."""
    if (most_urgent := _NAMING_METRICS.get(metric.name)) is None:
        return metric
    merged: dict[tuple[str, ...], Sample] = {}
    for sample in metric.samples:
        labels = sample.labels | dict.fromkeys(sample.labels.keys() & _NAMING_LABELS, HIDDEN)
        other = merged.get(tuple(labels.values()), sample)
        value = most_urgent(sample.value, other.value)
        merged[tuple(labels.values())] = sample._replace(labels=labels, value=value)
    metric.samples = list(merged.values())
    return metric


def exposition(families: Iterable[Metric], accepted_codings: bytes) -> Response:
    """Returns the process metrics and `families` as Prometheus text, gzipped if accepted."""
    from prometheus_client import generate_latest

    collector: Any = SimpleNamespace(collect=lambda: chain(_process_metrics(), families))
    body = _TRAILING_POINT_ZERO.sub(b"", generate_latest(collector))
    codings = [coding.strip() for coding in accepted_codings.split(b",")]
    if any(coding == b"gzip" or coding.startswith(b"gzip;") for coding in codings):
        return Response(200, (_GZIP, _CONTENT_TYPE), gzip.compress(body, 1))
    return Response(200, (_CONTENT_TYPE,), body)


def _process_metrics() -> Iterator[Metric]:
    """Yields prometheus_client's process and Python metrics, and the limits that etcd adds."""
    from prometheus_client import GC_COLLECTOR, PLATFORM_COLLECTOR, PROCESS_COLLECTOR

    for collector in (PROCESS_COLLECTOR, PLATFORM_COLLECTOR, GC_COLLECTOR):
        yield from collector.collect()
    memory, _ = resource.getrlimit(resource.RLIMIT_AS)
    max_memory = memory if memory != resource.RLIM_INFINITY else (1 << 64) - 1
    yield family("os_fd_limit", resource.getrlimit(resource.RLIMIT_NOFILE)[0])
    if (open_files := system.count_open_files()) is not None:
        yield family("os_fd_used", open_files)
    yield family("process_virtual_memory_max_bytes", max_memory)


def family(name: str, values: Value | Labelled, *labels: str) -> Metric:
    """Builds a metric defined in metrics.txt from one value, or from values keyed by `labels`."""
    from prometheus_client import core

    families = {
        "counter": core.CounterMetricFamily,
        "gauge": core.GaugeMetricFamily,
        "histogram": core.HistogramMetricFamily,
    }
    kind, text = _DEFINITIONS[name]
    metric: Any = families[kind](name, text, labels=labels)
    samples = values if isinstance(values, Mapping) else {(): values}
    for label_values, value in samples.items():
        if isinstance(value, Histogram):
            bounds = [*map(repr, value.bounds), "+Inf"]
            buckets = list(zip(bounds, accumulate(value.counts), strict=True))
            metric.add_metric(label_values, buckets, value.total)
        else:
            metric.add_metric(label_values, value)
    return cast("Metric", metric)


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


def _disk_metrics(replica: ServerReplica) -> Iterator[Metric]:
    """Yields the metrics of the SQLite database, which also holds the v3 store."""
    counters = replica.metrics
    store = replica.mvcc
    yield family("etcd_debugging_mvcc_db_total_size_in_bytes", store.allocated_size)
    yield family("etcd_mvcc_db_total_size_in_bytes", store.allocated_size)
    yield family("etcd_mvcc_db_total_size_in_use_in_bytes", store.size_in_use)
    yield family("etcd_debugging_snap_save_total_duration_seconds", counters.snapshot_save)
    # The log and the keys share one database, so each append is a commit of the backend too.
    commits = (counters.wal_fsync, counters.backend_commit)
    yield family(
        "etcd_disk_backend_commit_duration_seconds",
        Histogram.merged(counters.wal_fsync.bounds, commits),
    )
    yield family("vard_checkpoint_duration_seconds", counters.backend_commit)
    yield family("etcd_disk_defrag_inflight", counters.defragmentations > 0)
    yield family("etcd_disk_wal_fsync_duration_seconds", counters.wal_fsync)
    yield family("etcd_disk_wal_write_bytes_total", counters.log_bytes_written)


def _request_metrics(service: Service) -> Iterator[Metric]:
    failed = {
        (str(code), method.decode()): n for (method, code), n in service.v2_api.failed.items()
    }
    received = {method.decode(): count for method, count in service.v2_api.received.items()}
    seconds = {
        (method.decode(),): histogram
        for method, histogram in sorted(service.v2_api.durations.items())
    }
    yield family("etcd_http_failed_total", failed, "code", "method")
    yield family("etcd_http_received_total", _nonzero_by_label(received), "method")
    yield family("etcd_http_successful_duration_seconds", seconds, "method")


def _network_metrics(replica: ServerReplica) -> Iterator[Metric]:
    transport = replica.transport
    me = format_id(replica.me)
    peers = {format_id(id): peer for id, peer in sorted(transport.peers.items())}
    active = {(me, to): float(peer.active_since is not None) for to, peer in peers.items()}
    lost = {(me, to): peer.disconnects for to, peer in peers.items()}
    received = {(format_id(id),): size for id, size in sorted(transport.received_bytes.items())}
    trips = {(format_id(id),): histogram for id, histogram in replica.metrics.round_trips.items()}
    sent = {(to,): peer.sent_bytes for to, peer in peers.items()}
    failures = {(to,): peer.lost_messages for to, peer in peers.items()}
    known = {(me, format_id(id)): 1 for id in replica.cluster.members}
    yield family("etcd_network_known_peers", known, "Local", "Remote")
    yield family("etcd_network_active_peers", active, "Local", "Remote")
    yield family("etcd_network_disconnected_peers_total", lost, "Local", "Remote")
    yield family("etcd_network_peer_received_bytes_total", received, "From")
    yield family("etcd_network_peer_round_trip_time_seconds", dict(sorted(trips.items())), "To")
    yield family("etcd_network_peer_sent_bytes_total", sent, "To")
    yield family("etcd_network_peer_sent_failures_total", failures, "To")
    one_way = {(to,): float(peer.is_one_way) for to, peer in peers.items()}
    yield family("vard_peer_one_way", one_way, "Remote")


def _server_metrics(service: Service) -> Iterator[Metric]:
    replica = service.replica
    counters = service.replica.metrics
    version = replica.settings.claim.minor_version if replica.cluster.version else ""
    yield family("etcd_cluster_version", {(version,): 1} if version else {}, "cluster_version")
    yield family("etcd_server_has_leader", replica.leader != NOBODY)
    yield family("etcd_server_is_leader", replica.is_leader)
    yield family("etcd_server_is_learner", replica.me in replica.learners)
    yield family("etcd_server_proposals_applied_total", replica.applied)
    yield family("etcd_server_proposals_committed_total", replica.commit_index)
    yield family("etcd_server_proposals_pending", len(replica.proposals.pending))
    yield family("etcd_server_health_failures", service.health_counts[False])
    yield family("etcd_server_health_success", service.health_counts[True])
    yield family("etcd_server_leader_changes_seen_total", counters.leader_changes)
    yield family("vard_elections_seen_total", counters.elections)
    yield family("etcd_server_proposals_failed_total", counters.proposals_failed)
    yield family("etcd_server_read_indexes_failed_total", counters.reads_failed)
    yield family("etcd_server_heartbeat_send_failures_total", counters.late_heartbeats)
    yield family("etcd_server_slow_apply_total", counters.slow_applies)
    yield family("etcd_server_slow_read_indexes_total", replica.reads.retries)
    yield family("etcd_server_id", {(format_id(replica.me),): 1}, "server_id")
    yield family("etcd_server_version", {(replica.settings.claimed_version,): 1}, "server_version")


def _probe_metrics(replica: ServerReplica) -> Iterator[Metric]:
    counters = replica.metrics
    counts = {
        (probe, check, "success" if passed else "error"): count
        for (probe, check, passed), count in counters.probe_counts.items()
    }
    yield family("etcd_server_healthcheck", counters.probe_results, "type", "name")
    yield family("etcd_server_healthchecks_total", counts, "type", "name", "status")


def feature_metrics(config: Config) -> Iterator[Metric]:
    """Yields the state of etcd's feature gates. A gate that has no effect here is 0."""
    enabled = {
        "CompactHashCheck": config.compact_hash_check_enabled,
        "InitialCorruptCheck": config.initial_corrupt_check,
        "LeaseCheckpoint": config.enable_lease_checkpoint,
        "LeaseCheckpointPersist": config.enable_lease_checkpoint,
    }
    gates = {
        (gate, "BETA" if gate in _BETA_GATES else "ALPHA"): enabled.get(gate, False)
        for gate in sorted(FEATURE_GATES)
    }
    yield family("etcd_server_feature_enabled", gates, "name", "stage")


def certificate_metrics(*sides: TlsContexts) -> Iterator[Metric]:
    remaining = {
        (escape_name(path), validity.subject): round(validity.remaining_seconds())
        for side in sides
        for path, validity in side.validities().items()
    }
    yield family("vard_certificate_expires_in_seconds", remaining, "file", "subject")


def server_certificate_metrics(tls: TlsContexts) -> Iterator[Metric]:
    """Yields why the client port keeps a certificate that its files no longer hold."""
    tls.server_context()  # This reads the files if they have changed.
    reason = escape_name(tls.reload_error)
    yield family("vard_server_certificate_unusable", {(reason,): int(bool(reason))}, "reason")


def peer_certificate_metrics(replica: ServerReplica, test: SelfTest) -> Iterator[Metric]:
    members = replica.cluster.members
    has_peers = replica.me in members and len(members) > 1
    reason = escape_name(test.find_problem(members[replica.me].peer_urls if has_peers else ()))
    yield family("vard_peer_certificate_unusable", {(reason,): int(bool(reason))}, "reason")


def vard_metrics(replica: ServerReplica) -> Iterator[Metric]:
    """Yields the metrics that etcd does not have."""
    yield family("vard_build_info", {(__version__,): 1}, "version")
    corrupt = sorted(replica.mvcc.alarms.members(AlarmType.CORRUPT))
    yield family("vard_corrupt_alarm", {(format_id(id),): 1 for id in corrupt}, "member")
    yield family("vard_database_size_bytes", replica.storage.file_bytes)
    yield family("vard_disk_free_bytes", replica.quota.free_bytes())
    yield family("vard_disk_stalled_seconds", replica.writer.stalled_seconds())
    memory = replica.key_memory
    enforced = "true" if memory.is_enforced else "false"
    yield family("vard_key_memory_ratio", {(enforced,): memory.level}, "enforced")
    causes = {
        ("disk",): replica.quota.alarm and not replica.quota.is_at_limit,
        ("v2-quota",): replica.quota.is_at_limit,
        ("v3-alarm",): replica.mvcc.alarms.has(AlarmType.NOSPACE),
    }
    yield family("vard_nospace_alarm", any(causes.values()))
    yield family("vard_nospace_cause", causes, "cause")
    v2 = replica.store.size
    v3 = replica.mvcc.size
    yield family("vard_raft_term", replica.term)
    transfers = {(format_id(id),): each for id, each in replica.disk.snapshot_transfers().items()}
    expected = {to: each.expected_bytes for to, each in transfers.items()}
    sent = {to: each.sent_bytes for to, each in transfers.items()}
    yield family("vard_snapshot_expected_bytes", expected, "To")
    yield family("vard_snapshot_sent_bytes", sent, "To")
    yield family("vard_store_size_bytes", v2 + v3)


def _nonzero_by_label(counts: Mapping[str, float]) -> Labelled:
    """Keys `counts` by a single label. As in etcd, a label appears only once it is nonzero."""
    return {(label,): count for label, count in sorted(counts.items()) if count}
