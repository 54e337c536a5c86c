"""v3 keys, watches and leases through failures, snapshots and backups."""

import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.harness.clients.v2 import wait_converged, wait_until, write
from tests.harness.clients.v3 import get, post_v3, put, to_base64
from tests.harness.clients.v3_retrying import call_with_retry, watch_changes
from tests.harness.servers.cluster import Cluster, running_cluster
from tests.harness.servers.processes import Server, start_server
from tests.harness.servers.stable_clusters import leader_first, stable_cluster
from tests.harness.servers.transfers import cluster_created_by, run
from tests.harness.servers.truncation import SNAPSHOT_COUNT, truncate_log

LEASE_TTL_SECONDS = 2


@pytest.fixture
def cluster() -> Iterator[Cluster]:
    with stable_cluster(f"--snapshot-count={SNAPSHOT_COUNT}") as cluster:
        yield cluster


@pytest.mark.smoke
def test_every_member_serves_puts_reads_and_watches(cluster: Cluster) -> None:
    changes = []
    for writer in cluster.servers:
        value = writer.endpoint.name
        changes.append((put(writer, "a", value), "a", value))
        assert [get(server, "a") for server in cluster.servers] == [value] * 3
    for server in cluster.servers:
        assert watch_changes(server, changes[0][0], changes[-1][0]) == changes


@pytest.mark.smoke
def test_acknowledged_writes_survive_killing_the_leader_and_then_all_members(
    cluster: Cluster,
) -> None:
    leader, follower, other = leader_first(cluster)
    revision = put(follower, "a", "1")
    write(follower, "a", "v2's own")
    assert [get(server, "a") for server in cluster.servers] == ["1"] * 3
    leader.kill()
    cluster.leader()
    assert put(other, "a", "2") == revision + 1
    leader.start()
    for server in cluster.servers:
        server.kill()
    for server in cluster.servers:
        server.spawn()
    for server in cluster.servers:
        server.wait_ready()
        assert get(server, "a") == "2"
        assert get(server, "a", revision=str(revision)) == "1"
    wait_converged(cluster.servers)


def test_a_read_interrupted_by_an_election_fails_with_leader_changed(cluster: Cluster) -> None:
    leader, follower, _ = leader_first(cluster)
    put(follower, "a", "1")
    leader.pause()
    try:
        response = post_v3(follower, "kv/range", key=to_base64("a"))
        assert response.get("error") == "etcdserver: leader changed", response
        assert get(follower, "a") == "1"
    finally:
        leader.resume()


@pytest.mark.ci
def test_a_snapshot_carries_keys_history_and_leases_to_a_lagging_follower(cluster: Cluster) -> None:
    leader, lagging, _ = leader_first(cluster)
    lagging.kill()
    post_v3(leader, "lease/grant", ID="7", TTL="600")
    first = put(leader, "leased", "1", lease="7")
    operations = [
        {"request_put": {"key": to_base64(f"k{number}"), "value": to_base64("v" * 50)}}
        for number in range(100)
    ]

    def commit(_: int) -> int:
        return int(post_v3(leader, "kv/txn", success=operations[:1])["header"]["revision"])

    with ThreadPoolExecutor(16) as clients:
        last = max(clients.map(commit, range(SNAPSHOT_COUNT)))
    truncate_log(leader)
    post_v3(leader, "kv/txn", success=operations)
    put(leader, "leased", "2", lease="7")
    lagging.start()
    wait_until(lambda: "snapshot installed" in lagging.log(), "a snapshot is installed")
    wait_converged(cluster.servers)
    assert get(lagging, "leased", revision=str(first), serializable=True) == "1"
    assert get(lagging, "k0", revision=str(last), serializable=True) == "v" * 50
    assert post_v3(lagging, "lease/leases")["leases"] == [{"ID": "7"}]
    lagging.restart()
    wait_converged(cluster.servers)
    assert get(lagging, "leased", serializable=True) == "2"


@pytest.mark.smoke
def test_a_key_is_deleted_when_its_lease_expires() -> None:
    with start_server("vard") as server:
        started = time.monotonic()

        def put_with_new_lease() -> bool:
            lease = post_v3(server, "lease/grant", TTL=LEASE_TTL_SECONDS)["ID"]
            return "error" not in post_v3(server, "kv/put", key=to_base64("held"), lease=lease)

        wait_until(put_with_new_lease, "the key is attached before the lease expires")
        wait_until(lambda: get(server, "held") is None, "the lease expires")
        assert time.monotonic() - started >= LEASE_TTL_SECONDS
        assert "leases" not in post_v3(server, "lease/leases")


def keep_alive_beyond_ttl(server: Server, lease: int) -> bool:
    """Grants a lease for the key "held", and keeps it alive for twice its TTL.

    Returns False if the machine was so slow that the lease expired between two renewals.
    """
    ttl = str(LEASE_TTL_SECONDS)
    renewed_at = time.monotonic()
    end = renewed_at + 2 * LEASE_TTL_SECONDS
    call_with_retry(server, "lease/grant", ID=lease, TTL=ttl)
    call_with_retry(server, "kv/put", key=to_base64("held"), lease=lease)
    while renewed_at < end:
        time.sleep(0.2)
        sent_at = time.monotonic()
        renewal = post_v3(server, "lease/keepalive", ID=lease).get("result", {})
        status = call_with_retry(server, "lease/timetolive", ID=lease)
        held = call_with_retry(server, "kv/range", key=to_base64("held"))
        if time.monotonic() - renewed_at >= LEASE_TTL_SECONDS:
            return False
        assert (renewal["TTL"], status["grantedTTL"], held["count"]) == (ttl, ttl, "1")
        renewed_at = sent_at
    return True


def test_a_follower_renews_a_lease_and_reports_its_ttl() -> None:
    # The minimum TTL grows with the election timeout, so this cluster has the default one.
    with running_cluster("vard", 3) as cluster:
        follower = cluster.followers()[0]
        lease = 0

        def outlives_ttl() -> bool:
            nonlocal lease
            lease += 1
            return keep_alive_beyond_ttl(follower, lease)

        def key_is_deleted() -> bool:
            return "kvs" not in call_with_retry(follower, "kv/range", key=to_base64("held"))

        wait_until(outlives_ttl, "a lease is kept alive")
        wait_until(key_is_deleted, "the lease expires")
        assert "TTL" not in post_v3(follower, "lease/keepalive", ID=lease)["result"]


@pytest.mark.ci
def test_a_new_leader_resets_leases_to_their_full_ttl() -> None:
    ttl = 600
    with running_cluster("vard", 3) as cluster:
        leader, follower, _ = leader_first(cluster)

        def remaining() -> int:
            return int(call_with_retry(follower, "lease/timetolive", ID="5")["TTL"])

        call_with_retry(leader, "lease/grant", ID="5", TTL=ttl)
        wait_until(lambda: remaining() < ttl - 2, "two seconds of the TTL have passed")
        killed_at = time.monotonic()
        cluster.leader().kill()
        follower = cluster.alive()[0]
        call_with_retry(follower, "kv/put", key=to_base64("after"))
        # Only the time since the election counts, and the remaining TTL is rounded down.
        assert remaining() >= ttl - (time.monotonic() - killed_at) - 1


@pytest.mark.smoke
def test_a_backup_holds_keys_with_their_history_and_leases(tmp_path: Path) -> None:
    with start_server("vard") as old:
        post_v3(old, "lease/grant", ID="9", TTL="600")
        first = put(old, "a", "1", lease="9")
        put(old, "a", "2", lease="9")
        run("backup", "--endpoint", old.endpoint.client_url, tmp_path / "running")
        old.terminate()
        run("backup", "--data-dir", old.directory / "data", tmp_path / "stopped")
    for backup in ("running", "stopped"):
        with cluster_created_by(1, "restore", tmp_path / backup) as new:
            (server,) = new.servers
            assert get(server, "a") == "2"
            assert get(server, "a", revision=str(first)) == "1"
            held = post_v3(server, "lease/timetolive", ID="9", keys=True)
            assert held["keys"] == [to_base64("a")]
            assert put(server, "b", "1") == first + 2


@pytest.mark.ci
def test_nested_json_transactions_are_served_up_to_a_depth_limit() -> None:
    with running_cluster("vard", 1, ["--max-txn-ops=1000"]) as cluster:
        for levels, status in ((127, 200), (148, 200), (149, 400), (200, 400), (5000, 400)):
            put = b'{"success":[{"request_put":{"key":"YQ==","prev_kv":true}}]}'
            body = b'{"success":[{"request_txn":' * levels + put + b"}]}" * levels
            with cluster.servers[0].connect() as connection:
                response = connection.request("POST", "/v3/kv/txn", None, body)
            assert response.status == status, levels
            assert response.body.count(b"response_txn") == (levels if status == 200 else 0)
