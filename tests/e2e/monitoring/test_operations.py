"""Tests of statistics, peer metrics, the metrics port and systemd notifications."""

import functools
import json
import re
import signal
import socket
import ssl
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.harness.clients.v2 import get, link_labels, metric_samples, wait_converged, write
from tests.harness.clients.wire import Connection
from tests.harness.servers.cluster import Cluster
from tests.harness.servers.ports import lease_port
from tests.harness.servers.processes import Kind, Server, start_server
from tests.harness.servers.secure import Authority, https_status
from tests.harness.servers.stable_clusters import leader_first, stable_cluster
from tests.harness.timeouts import TIMEOUT_SECONDS
from tests.harness.waiting import wait_until

WRITES = 20


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with stable_cluster() as cluster:
        yield cluster


def statistics(server: Server, which: str) -> dict[str, Any]:
    return json.loads(get(server, f"/v2/stats/{which}").body)


def test_leader_and_followers_count_the_appends_between_them(cluster: Cluster) -> None:
    leader, *followers = leader_first(cluster)
    for number in range(WRITES):
        write(leader, "k", str(number))
        wait_converged(cluster.servers)  # keeps writes from being batched into one append

    own = statistics(leader, "self")
    assert own["state"] == "StateLeader"
    assert own["sendAppendRequestCnt"] >= 2 * WRITES
    assert own["sendPkgRate"] > 0
    assert own["sendBandwidthRate"] > own["sendPkgRate"]
    for follower in followers:
        follower_stats = statistics(follower, "self")
        assert follower_stats["state"] == "StateFollower"
        assert follower_stats["recvAppendRequestCnt"] >= WRITES
        assert follower_stats["recvBandwidthRate"] > follower_stats["recvPkgRate"] > 0
        rejected = get(follower, "/v2/stats/leader")
        assert (rejected.status, rejected.body) == (403, b'{"message":"not current leader"}')

    leader_stats = statistics(leader, "leader")
    assert leader_stats["leader"] == leader.endpoint.member_id
    names = [follower.endpoint.member_id for follower in followers]
    assert list(leader_stats["followers"]) == sorted(names)
    for stats in leader_stats["followers"].values():
        assert stats["counts"]["success"] >= WRITES
        latency = stats["latency"]
        assert 0 < latency["minimum"] <= latency["average"] <= latency["maximum"]
        assert latency["minimum"] <= latency["current"] <= latency["maximum"]
        assert latency["standardDeviation"] > 0


def test_heartbeats_are_not_counted_as_appends(cluster: Cluster) -> None:
    leader = cluster.leader()
    write(leader, "k", "v")
    wait_converged(cluster.servers)
    appends = statistics(leader, "self")["sendAppendRequestCnt"]
    size = sent_bytes(leader)
    wait_until(lambda: sent_bytes(leader) > size, "a heartbeat was sent")
    assert statistics(leader, "self")["sendAppendRequestCnt"] == appends


def sent_bytes(server: Server) -> float:
    """Returns the number of bytes that the member has sent to all its peers."""
    name = "etcd_network_peer_sent_bytes_total"
    return sum(value for (metric, _), value in metric_samples(server).items() if metric == name)


def test_appends_to_a_dead_follower_are_counted_as_failures() -> None:
    with stable_cluster() as cluster:
        leader, dead, _ = leader_first(cluster)
        link = link_labels(leader, dead)
        disconnects = metric_samples(leader).get(("etcd_network_disconnected_peers_total", link), 0)
        dead.kill()
        write(leader, "k", "v")

        def failed() -> bool:
            write(leader, "k", "v")
            followers = statistics(leader, "leader")["followers"]
            return bool(followers[dead.endpoint.member_id]["counts"]["fail"])

        wait_until(failed, "appends fail")
        metrics = metric_samples(leader)
        assert metrics["etcd_network_active_peers", link] == 0
        assert metrics["etcd_network_disconnected_peers_total", link] == disconnects + 1


@pytest.mark.ci
def test_metrics_count_the_traffic_between_peers(cluster: Cluster) -> None:
    leader = cluster.leader()
    for number in range(WRITES):
        write(leader, "k", "v" * 1000 + str(number))
    wait_converged(cluster.servers)
    for follower in cluster.followers():
        name = follower.endpoint.member_id
        to = ("To", name)
        source = ("From", leader.endpoint.member_id)
        sent_total = metric_samples(leader)["etcd_network_peer_sent_bytes_total", frozenset({to})]
        received_total = metric_samples(follower)[
            "etcd_network_peer_received_bytes_total", frozenset({source})
        ]
        assert sent_total > WRITES * 1000
        assert received_total > WRITES * 1000
        wait_until(functools.partial(has_round_trips, leader, name), "a round trip is recorded")


def has_round_trips(server: Server, to: str) -> bool:
    name = "etcd_network_peer_round_trip_time_seconds_count"
    return metric_samples(server).get((name, frozenset({("To", to)})), 0) > 0


@pytest.mark.ci
@pytest.mark.parametrize("kind", ["vard", pytest.param("etcd", marks=pytest.mark.etcd)])
def test_the_metrics_port_serves_only_metrics_and_health(kind: Kind) -> None:
    port = lease_port()
    flags = [f"--listen-metrics-urls=http://127.0.0.1:{port.port}"]
    with start_server(kind, flags), Connection(port.port) as connection:
        health = connection.request("GET", "/health")
        assert (health.status, health.body) == (200, b'{"health":"true"}')
        assert health.head.get("Access-Control-Allow-Origin") is None
        metrics = connection.request("GET", "/metrics")
        assert metrics.head.get("Content-Type") == "text/plain; version=0.0.4; charset=utf-8"
        assert re.search(rb"\netcd_server_has_leader 1(\.0)?\n", metrics.body)
        for path in ("/v2/keys", "/version", "/debug/vars", "/"):
            assert connection.request("GET", path).status == 404
        for method in ("HEAD", "POST", "OPTIONS"):
            assert connection.request(method, "/health").head.get("Allow") == "GET"
        assert connection.request("OPTIONS", "/metrics").status == 200
        assert connection.request("OPTIONS", "/nope").status == 404
        assert connection.request("OPTIONS", "//health").status == 301
    port.release()


@pytest.mark.parametrize("kind", ["vard", pytest.param("etcd", marks=pytest.mark.etcd)])
def test_the_metrics_port_uses_the_client_tls_settings(kind: Kind, tmp_path: Path) -> None:
    port = lease_port()
    authority = Authority(tmp_path)
    flags = [
        f"--listen-metrics-urls=https://127.0.0.1:{port.port}",
        *authority.client_flags(authority.issue("server")),
        f"--trusted-ca-file={authority.ca_file}",
        "--client-cert-auth",
    ]
    with start_server(kind, flags):
        trusted = authority.client(authority.issue("prometheus"))
        assert https_status(port.port, trusted, "GET", "/health") == 200
        assert https_status(port.port, trusted, "GET", "/metrics") == 200
        with pytest.raises(ssl.SSLError, match=r"bad certificate|certificate required"):
            https_status(port.port, authority.client(), "GET", "/metrics")
    port.release()


@pytest.mark.ci
def test_systemd_is_notified_of_readiness_and_shutdown(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = str(tmp_path / "notify")
    monkeypatch.setenv("NOTIFY_SOCKET", path)
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(path)
        systemd.settimeout(TIMEOUT_SECONDS)
        with start_server("vard") as server:
            assert systemd.recv(100) == b"STATUS=waiting for a quorum of the members"
            assert systemd.recv(100) == b"READY=1\nSTATUS=serving clients"
            assert get(server, "/version").status == 200
            assert server.terminate() == -signal.SIGTERM
            assert systemd.recv(100) == b"STOPPING=1\nSTATUS=stopping"
            assert server.log().splitlines()[-1].endswith("server: stopping signal=SIGTERM")


def test_a_running_member_pings_the_systemd_watchdog(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = str(tmp_path / "notify")
    monkeypatch.setenv("NOTIFY_SOCKET", path)
    monkeypatch.setenv("WATCHDOG_USEC", "100000")
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(path)
        systemd.settimeout(TIMEOUT_SECONDS)
        with start_server("vard"):
            while systemd.recv(100) != b"READY=1\nSTATUS=serving clients":
                pass
            assert [systemd.recv(100) for _ in range(3)] == [b"WATCHDOG=1"] * 3


def test_debug_vars_show_the_raft_status_of_leader_and_follower(cluster: Cluster) -> None:
    leader, follower, _ = leader_first(cluster)
    write(leader, "k", "v")
    wait_converged(cluster.servers)
    status = json.loads(get(leader, "/debug/vars").body)["raft.status"]
    assert status["raftState"] == "StateLeader"
    assert status["progress"].keys() == {s.endpoint.member_id for s in cluster.servers}
    assert {progress["state"] for progress in status["progress"].values()} == {"StateReplicate"}
    follower_status = json.loads(get(follower, "/debug/vars").body)["raft.status"]
    assert follower_status["raftState"] == "StateFollower"
    assert follower_status["lead"] == leader.endpoint.member_id
    assert follower_status["progress"] == {}
