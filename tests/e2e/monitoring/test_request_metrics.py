"""The metrics about requests, and that etcd's alerts and dashboards find
theirs."""

from collections.abc import Iterator
from contextlib import closing

import pytest

from tests.harness.clients.v2 import metric_samples
from tests.harness.clients.v3 import post_v3, put
from tests.harness.clients.v3_messages import Client
from tests.harness.servers.cluster import running_cluster
from tests.harness.servers.processes import Server
from tests.harness.waiting import wait_until

MIXIN_METRICS = {
    "etcd_disk_backend_commit_duration_seconds_bucket",
    "etcd_disk_wal_fsync_duration_seconds_bucket",
    "etcd_mvcc_db_total_size_in_bytes",
    "etcd_mvcc_db_total_size_in_use_in_bytes",
    "etcd_network_client_grpc_received_bytes_total",
    "etcd_network_client_grpc_sent_bytes_total",
    "etcd_network_peer_received_bytes_total",
    "etcd_network_peer_round_trip_time_seconds_bucket",
    "etcd_network_peer_sent_bytes_total",
    "etcd_network_peer_sent_failures_total",
    "etcd_server_has_leader",
    "etcd_server_leader_changes_seen_total",
    "etcd_server_proposals_failed_total",
    "etcd_server_quota_backend_bytes",
    "grpc_server_handled_total",
    "grpc_server_handling_seconds_bucket",
    "grpc_server_started_total",
    "process_resident_memory_bytes",
}
"""The alerts and dashboards in etcd's contrib/mixin query these."""


@pytest.fixture(scope="module")
def leader() -> Iterator[Server]:
    flags = ["--metrics=extensive", "--warning-apply-duration=1ns"]
    with running_cluster("vard", 2, flags) as cluster:
        yield cluster.leader()


def sample(server: Server, metric: str, /, **labels: str) -> float:
    return metric_samples(server).get((metric, frozenset(labels.items())), 0)


@pytest.mark.ci
def test_etcds_alerts_and_dashboards_find_their_metrics(leader: Server) -> None:
    wait_until(
        lambda: {name for name, _ in metric_samples(leader)} >= MIXIN_METRICS,
        "round trips have been sampled",
    )


def test_calls_over_grpc_and_json_are_counted_and_timed_alike(leader: Server) -> None:
    with closing(Client(leader)) as client:
        for version in ("3.6", "made up"):
            metadata = {"client-api-version": version}
            request = {"method": "etcdserverpb.KV/Range", "message": {"key": "YQ=="}}
            client.grpc({**request, "metadata": metadata})
    post_v3(leader, "kv/range", key="YQ==")
    post_v3(leader, "kv/range")
    labels = {"grpc_method": "Range", "grpc_service": "etcdserverpb.KV", "grpc_type": "unary"}
    assert sample(leader, "grpc_server_handled_total", grpc_code="InvalidArgument", **labels) == 1
    assert sample(leader, "grpc_server_handling_seconds_bucket", le="+Inf", **labels) == 4
    assert sample(leader, "etcd_server_range_duration_seconds_count", success="true") == 3
    requests = "etcd_server_request_duration_seconds_count"
    assert sample(leader, requests, success="false", type="Range") == 1
    by_version = "etcd_server_client_requests_total"
    assert sample(leader, by_version, client_api_version="3.6", type="unary") == 1
    assert sample(leader, by_version, client_api_version="made up", type="unary") == 0


def test_a_write_counts_as_log_bytes_and_as_slow_beyond_the_threshold(leader: Server) -> None:
    slow = sample(leader, "etcd_server_slow_apply_total")
    written = sample(leader, "etcd_disk_wal_write_bytes_total")
    put(leader, "k", "v" * 1000)
    assert sample(leader, "etcd_server_slow_apply_total") > slow
    assert sample(leader, "etcd_disk_wal_write_bytes_total") > written + 1000


def test_peers_and_feature_gates_are_listed(leader: Server) -> None:
    assert sum(name == "etcd_network_known_peers" for name, _ in metric_samples(leader)) == 2
    gate = "etcd_server_feature_enabled"
    assert sample(leader, gate, name="InitialCorruptCheck", stage="ALPHA") == 1


def test_a_single_write_gives_the_commit_latency_a_sample(leader: Server) -> None:
    commits = sample(leader, "etcd_disk_backend_commit_duration_seconds_count")
    put(leader, "k", "v")
    assert sample(leader, "etcd_disk_backend_commit_duration_seconds_count") > commits
