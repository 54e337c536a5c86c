"""Compares /metrics with etcd's after the same requests: names, types, help, labels and counts."""

import time
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

import pytest
from prometheus_client.core import Metric
from prometheus_client.parser import text_string_to_metric_families

from tests.harness.clients.v3_messages import Client
from tests.harness.clients.wire import FORM
from tests.harness.servers.processes import Kind, Server, start_server

pytestmark = [pytest.mark.etcd, pytest.mark.ci]

UNSUPPORTED_NAME_PARTS = (
    "_bbolt",
    "_defrag_duration",
    "etcd_snap_",
    "rebalance",
    "spill",
    "_hash_",
    "_compaction_",
    "_proxy_",
)
"""Metrics with these words in their name describe etcd's storage engine or its proxy."""

ONLY_ETCD = {
    "etcd_debugging_lease_ttl_total",
    "etcd_debugging_mvcc_total_put_size_in_bytes",
    "etcd_debugging_mvcc_watch_stream_total",
    "etcd_mvcc_db_open_read_transactions",
    "etcd_debugging_disk_backend_commit_write_duration_seconds",
    "etcd_debugging_snap_save_marshalling_duration_seconds",
    "etcd_disk_backend_snapshot_duration_seconds",
    "etcd_server_go_version",
    "etcd_server_learner_promote_successes",
    "etcd_server_snapshot_apply_in_progress_total",
}
COUNTERS_SERVED_AS_GAUGES = {"etcd_server_health_failures", "etcd_server_health_success"}

REQUESTS = (
    ("PUT", "a", "", b"value=1"),
    ("PUT", "a", "", b"value=2"),
    ("PUT", "a/b", "", b"value=2"),
    ("GET", "a", "", b""),
    ("GET", "a", "quorum=true", b""),
    ("GET", "", "recursive=true", b""),
    ("GET", "missing", "", b""),
    ("HEAD", "a", "", b""),
    ("GET", "a", "wait=nonsense", b""),
    ("POST", "queue", "", b"value=1"),
    ("PUT", "c", "prevExist=false", b"value=1"),
    ("PUT", "c", "prevExist=false", b"value=1"),
    ("PUT", "c", "prevExist=true", b"value=1"),
    ("PUT", "c", "prevValue=no", b"value=1"),
    ("PUT", "c", "prevValue=1", b"value=2"),
    ("DELETE", "c", "prevValue=2", b""),
    ("PUT", "a/b", "prevExist=false", b"value=1"),
    ("POST", "a", "", b"value=1"),
    ("DELETE", "a", "", b""),
    ("DELETE", "a", "", b""),
    ("GET", "a", "wait=true&waitIndex=4", b""),
)

V3_REQUESTS: Sequence[tuple[str, Mapping[str, Any]]] = (
    ("KV/Put", {"key": "YQ==", "value": "MQ=="}),
    ("KV/Put", {"key": ""}),
    ("KV/Range", {"key": "YQ=="}),
    (
        "KV/Txn",
        {
            "success": [
                {"request_put": {"key": "Yg=="}},
                {"request_range": {"key": "Yg=="}},
                {"request_delete_range": {"key": "YQ=="}},
            ]
        },
    ),
    ("Lease/LeaseGrant", {"TTL": "60", "ID": "7"}),
    ("KV/Put", {"key": "Yw==", "lease": "7"}),
    ("Lease/LeaseRevoke", {"ID": "7"}),
    ("Lease/LeaseRevoke", {"ID": "7"}),
    ("KV/DeleteRange", {"key": "AA==", "range_end": "AA=="}),
    ("KV/DeleteRange", {"key": "YQ=="}),
    ("KV/Compact", {"revision": "3"}),
)

COUNTED = (
    "etcd_http_received",
    "etcd_http_failed",
    "etcd_debugging_store_reads",
    "etcd_debugging_store_writes",
    "etcd_debugging_store_expires",
    "etcd_debugging_store_watch_requests",
    "etcd_debugging_store_watchers",
    "etcd_server_has_leader",
    "etcd_server_is_leader",
    "etcd_server_is_learner",
    "etcd_server_leader_changes_seen",
    "etcd_server_proposals_pending",
    "etcd_server_proposals_failed",
    "etcd_server_version",
    "etcd_cluster_version",
    "etcd_server_health_success",
    "etcd_server_health_failures",
    "etcd_server_quota_backend_bytes",
    "etcd_debugging_mvcc_compact_revision",
    "etcd_debugging_mvcc_current_revision",
    "etcd_debugging_mvcc_watcher_total",
    "etcd_debugging_mvcc_keys_total",
    "etcd_debugging_mvcc_slow_watcher_total",
    "etcd_debugging_mvcc_events",
    "etcd_debugging_lease_granted",
    "etcd_debugging_lease_renewed",
    "etcd_debugging_lease_revoked",
    "etcd_debugging_server_lease_expired",
    "etcd_debugging_auth_revision",
    "etcd_server_client_requests",
    "etcd_mvcc_delete",
    "etcd_mvcc_put",
    "etcd_mvcc_txn",
    "etcd_network_client_grpc_received_bytes",
)


class Scraped(NamedTuple):
    """Holds one server's metric families, by name without `_total`, and the raw lines."""

    families: Mapping[str, Metric]
    lines: frozenset[str]
    elapsed_seconds: float
    """The server had been running for at most this long when it was scraped."""

    def samples(self, name: str) -> dict[tuple[str, tuple[tuple[str, str], ...]], float]:
        return {
            (sample.name.removesuffix("_total"), tuple(sorted(sample.labels.items()))): sample.value
            for sample in self.families[name].samples
        }


def scrape_after_requests(kind: Kind) -> Scraped:
    started = time.monotonic()
    with start_server(kind, ["--metrics=extensive"]) as server:
        _send_requests(server)
        with server.connect() as connection:
            text = connection.request("GET", "/metrics").body.decode()
    families = {family.name: family for family in text_string_to_metric_families(text)}
    return Scraped(families, frozenset(text.splitlines()), time.monotonic() - started)


def _send_requests(server: Server) -> None:
    with server.connect() as connection:
        for method, key, query, body in REQUESTS:
            headers = {"Content-Type": FORM} if body else {}
            connection.request(method, f"/v2/keys/{key}?{query}", headers, body)
        connection.request("GET", "/health")
        connection.request("PUT", "/v2/keys/soon", {"Content-Type": FORM}, b"value=1&ttl=1")
        connection.request("GET", "/v2/keys/soon?wait=true")
    client = Client(server)
    for method, message in V3_REQUESTS:
        client.grpc({"method": f"etcdserverpb.{method}", "message": message})
    client.close()


@pytest.fixture(scope="module")
def both() -> tuple[Scraped, Scraped]:
    return scrape_after_requests("etcd"), scrape_after_requests("vard")


def is_supported(name: str) -> bool:
    return not any(part in name for part in UNSUPPORTED_NAME_PARTS) and name not in ONLY_ETCD


def test_every_supported_etcd_metric_is_present(both: tuple[Scraped, Scraped]) -> None:
    etcd, vard = both
    wanted = {name for name in etcd.families if name.startswith(("etcd_", "process_", "os_"))}
    assert {name for name in wanted if is_supported(name)} - vard.families.keys() == set()


def test_types_and_help_texts_are_etcds(both: tuple[Scraped, Scraped]) -> None:
    etcd, vard = both
    for name in etcd.families.keys() & vard.families.keys():
        theirs = etcd.families[name]
        own = vard.families[name]
        assert own.documentation == theirs.documentation
        assert own.type == ("gauge" if name in COUNTERS_SERVED_AS_GAUGES else theirs.type), name


def test_numbers_are_written_as_etcd_writes_them(both: tuple[Scraped, Scraped]) -> None:
    numbers = {"etcd_server_has_leader 1", "etcd_server_quota_backend_bytes 2.147483648e+09"}
    assert [numbers - scraped.lines for scraped in both] == [set(), set()]


@pytest.mark.parametrize("name", COUNTED)
def test_counters_match_after_the_same_requests(name: str, both: tuple[Scraped, Scraped]) -> None:
    etcd, vard = both
    assert vard.samples(name) == etcd.samples(name)


@pytest.mark.parametrize("name", ["started", "handled", "msg_received", "msg_sent"])
def test_grpc_counters_match(name: str, both: tuple[Scraped, Scraped]) -> None:
    etcd, vard = (scraped.samples(f"grpc_server_{name}") for scraped in both)
    assert {key: count for key, count in etcd.items() if count}.items() <= vard.items()
    assert sum(etcd.values()) == sum(vard.values())


@pytest.mark.parametrize(
    "name",
    [
        "etcd_http_successful_duration_seconds",
        "etcd_disk_wal_fsync_duration_seconds",
        "etcd_disk_backend_commit_duration_seconds",
        "etcd_debugging_snap_save_total_duration_seconds",
    ],
)
def test_histograms_have_etcds_buckets(name: str, both: tuple[Scraped, Scraped]) -> None:
    etcd, vard = both
    assert vard.samples(name).keys() == etcd.samples(name).keys()


def test_handling_times_have_etcds_buckets_and_counts(both: tuple[Scraped, Scraped]) -> None:
    etcd, vard = (scraped.samples("grpc_server_handling_seconds") for scraped in both)
    assert {key for key, value in etcd.items() if value} <= vard.keys()
    counts = {key: value for key, value in etcd.items() if value and key[0].endswith("_count")}
    assert counts
    assert counts.items() <= vard.items()


def test_durations_are_counted_and_measured_in_seconds(both: tuple[Scraped, Scraped]) -> None:
    _, vard = both
    durations = vard.samples("etcd_http_successful_duration_seconds")
    put = (("method", "PUT"),)
    assert durations["etcd_http_successful_duration_seconds_count", put] == 6
    assert 0 < durations["etcd_http_successful_duration_seconds_sum", put] < vard.elapsed_seconds
    syncs = vard.samples("etcd_disk_wal_fsync_duration_seconds")
    assert syncs["etcd_disk_wal_fsync_duration_seconds_count", ()] > 10
    assert 0 < syncs["etcd_disk_wal_fsync_duration_seconds_sum", ()] < vard.elapsed_seconds
