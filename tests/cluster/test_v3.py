"""The v3 API on several members, which are killed and come back."""

from __future__ import annotations

import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.cluster.client import agree, wait_until, write
from tests.cluster.transfers import begun_by, run
from tests.harness.cluster import Cluster, running_cluster
from tests.harness.processes import start_server
from tests.harness.v3 import ask, encoded, get, put
from vard_http.replica.settings import CATCH_UP_ENTRIES

SNAPSHOT_COUNT = 500


@pytest.fixture
def cluster() -> Iterator[Cluster]:
    with running_cluster("vard", 3, [f"--snapshot-count={SNAPSHOT_COUNT}"]) as cluster:
        yield cluster


def test_what_one_member_acknowledged_all_know_also_after_kill_9(cluster: Cluster) -> None:
    follower, other = cluster.followers()
    leader = cluster.leader()
    revision = put(follower, "a", "1")
    write(follower, "a", "v2's own")
    assert [get(server, "a") for server in cluster.servers] == ["1"] * 3
    leader.kill()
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
    agree(cluster.servers)


def test_a_read_that_meets_an_election_is_to_be_repeated(cluster: Cluster) -> None:
    leader, follower = cluster.leader(), cluster.followers()[0]
    put(follower, "a", "1")
    leader.pause()
    try:
        answer = ask(follower, "kv/range", key=encoded("a"))
        assert answer.get("error") == "etcdserver: leader changed", answer
        assert get(follower, "a") == "1"
    finally:
        leader.resume()


def test_a_member_that_was_away_for_long_gets_keys_history_and_leases(cluster: Cluster) -> None:
    leader, away = cluster.leader(), cluster.followers()[0]
    away.kill()
    ask(leader, "lease/grant", ID="7", TTL="600")
    first = put(leader, "leased", "1", lease="7")
    operations = [
        {"request_put": {"key": encoded(f"k{number}"), "value": encoded("v" * 50)}}
        for number in range(100)
    ]

    def write(_: int) -> int:
        return int(ask(leader, "kv/txn", success=operations[:1])["header"]["revision"])

    with ThreadPoolExecutor(16) as clients:
        last = max(clients.map(write, range(CATCH_UP_ENTRIES + 3 * SNAPSHOT_COUNT)))
    ask(leader, "kv/txn", success=operations)
    put(leader, "leased", "2", lease="7")
    away.start()
    wait_until(lambda: "snapshot installed" in away.log(), "a snapshot is installed")
    agree(cluster.servers)
    assert get(away, "leased", revision=str(first), serializable=True) == "1"
    assert get(away, "k0", revision=str(last), serializable=True) == "v" * 50
    assert ask(away, "lease/leases")["leases"] == [{"ID": "7"}]
    away.restart()
    agree(cluster.servers)
    assert get(away, "leased", serializable=True) == "2"


def test_leases_are_kept_alive_and_asked_about_by_any_member(cluster: Cluster) -> None:
    follower = cluster.followers()[0]
    ask(follower, "lease/grant", ID="5", TTL="2")
    put(follower, "held", "1", lease="5")
    end = time.monotonic() + 4
    while time.monotonic() < end:
        assert ask(follower, "lease/keepalive", ID="5")["result"]["TTL"] == "2"
        assert ask(follower, "lease/timetolive", ID="5")["grantedTTL"] == "2"
        time.sleep(0.2)
    assert get(follower, "held") == "1"
    wait_until(lambda: get(follower, "held") is None, "the lease has ended")
    assert "TTL" not in ask(follower, "lease/keepalive", ID="5")["result"]


def test_a_new_leader_gives_leases_their_full_time(cluster: Cluster) -> None:
    leader, other = cluster.leader(), cluster.followers()[0]
    ask(leader, "lease/grant", ID="5", TTL="30")
    time.sleep(1.5)
    assert int(ask(other, "lease/timetolive", ID="5")["TTL"]) < 29
    leader.kill()
    put(other, "after", "1")
    assert int(ask(other, "lease/timetolive", ID="5")["TTL"]) >= 29


def test_a_backup_holds_keys_with_their_history_and_leases(tmp_path: Path) -> None:
    with start_server("vard") as old:
        ask(old, "lease/grant", ID="9", TTL="600")
        first = put(old, "a", "1", lease="9")
        put(old, "a", "2", lease="9")
        run("backup", "--endpoint", old.endpoint.client_url, tmp_path / "running")
        old.terminate()
        run("backup", "--data-dir", old.directory / "data", tmp_path / "stopped")
    for backup in ("running", "stopped"):
        with begun_by(1, "restore", tmp_path / backup) as new:
            (server,) = new.servers
            assert get(server, "a") == "2"
            assert get(server, "a", revision=str(first)) == "1"
            held = ask(server, "lease/timetolive", ID="9", keys=True)
            assert held["keys"] == [encoded("a")]
            assert put(server, "b", "1") == first + 2


def test_nested_transactions_as_json_are_answered_or_refused_with_400() -> None:
    with running_cluster("vard", 1, ["--max-txn-ops=1000"]) as cluster:
        for levels, status in ((127, 200), (148, 200), (149, 400), (200, 400), (5000, 400)):
            put = b'{"success":[{"request_put":{"key":"YQ==","prev_kv":true}}]}'
            body = b'{"success":[{"request_txn":' * levels + put + b"}]}" * levels
            with cluster.servers[0].connect() as connection:
                response = connection.request("POST", "/v3/kv/txn", None, body)
            assert response.status == status, levels
            assert response.body.count(b"response_txn") == (levels if status == 200 else 0)
