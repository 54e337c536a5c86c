"""Tests that kill, pause and terminate members, and check that no acknowledged write is lost."""

import signal
from collections.abc import Iterator

import pytest

from tests.harness.clients.load import writing
from tests.harness.clients.v2 import get, put, value_of, wait_converged, write, write_with_retry
from tests.harness.clients.wire import ConnectionEnded, open_watch, request_bytes
from tests.harness.servers.cluster import Cluster, leader_name, running_cluster
from tests.harness.servers.processes import Server, start_server
from tests.harness.servers.stable_clusters import leader_first, stable_cluster
from tests.harness.waiting import wait_until


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with running_cluster("vard", 3) as cluster:
        yield cluster


def others(cluster: Cluster, server: Server) -> list[Server]:
    return [each for each in cluster.servers if each is not server]


@pytest.mark.parametrize("round", [pytest.param(0, marks=pytest.mark.smoke), 1, 2])
def test_a_killed_leader_is_replaced_and_no_acknowledged_write_is_lost(
    cluster: Cluster, round: int
) -> None:
    leader = cluster.leader()
    survivors = others(cluster, leader)
    with writing(cluster.servers, interval=0) as load:
        load.wait_for(50)
        leader.kill()
        write_with_retry(survivors[0], f"failover/{round}")
        leader.start()
        load.wait_for(20)
    wait_converged(cluster.servers)
    load.assert_no_write_lost(cluster.servers)


def test_killing_followers_under_load_loses_no_write_and_causes_no_election() -> None:
    with stable_cluster() as cluster:
        leader, *followers = leader_first(cluster)
        with writing(cluster.servers, interval=0) as load:
            for follower in followers:
                load.wait_for(20)
                follower.restart()
            load.wait_for(20)
        wait_converged(cluster.servers)
        load.assert_no_write_lost(cluster.servers)
        assert cluster.leader() is leader


def test_killing_all_members_under_load_loses_no_write(cluster: Cluster) -> None:
    with writing(cluster.servers, interval=0) as load:
        load.wait_for(50)
        for server in cluster.servers:
            server.signal(signal.SIGKILL)
        for server in cluster.servers:
            server.wait_end()
        cluster.start()
        load.wait_for(20)
    wait_converged(cluster.servers)
    load.assert_no_write_lost(cluster.servers)


def test_a_deposed_leader_serves_no_stale_read_when_it_resumes(cluster: Cluster) -> None:
    write_with_retry(cluster.servers[0], "key", "before")
    leader, survivor, _ = leader_first(cluster)
    leader.pause()
    try:
        with leader.connect() as connection:
            # This read waits in the socket of a member that still believes it is the leader.
            connection.send(request_bytes("GET", "/v2/keys/key?quorum=true"))
            write_with_retry(survivor, "key", "after")
            leader.resume()
            assert b'"value":"after"' in connection.read("GET").body
        assert value_of(leader, "key", quorum=True) == "after"
    finally:
        leader.resume()
    wait_until(
        lambda: leader_name(leader) not in (None, leader.endpoint.name), "the old leader follows"
    )
    wait_converged(cluster.servers)


@pytest.mark.smoke
def test_a_terminated_leader_transfers_leadership_before_it_exits() -> None:
    with stable_cluster() as cluster:
        leader = cluster.leader()
        watch = open_watch(leader.port, "/v2/keys/handover?wait=true&stream=true")
        assert leader.terminate() == -signal.SIGTERM
        successor = cluster.leader()
        shutdown_log = leader.log().partition("stopping signal=SIGTERM")[2]
        assert f"leader id={successor.endpoint.member_id}" in shutdown_log
        write(successor, "key", "1")
        with pytest.raises(ConnectionEnded):
            watch.wait_end()
        leader.start()
        wait_converged(cluster.servers)


def test_a_terminated_single_member_keeps_its_acknowledged_writes() -> None:
    with start_server("vard") as server:
        index = write(server, "kept", "yes")
        assert server.terminate() == -signal.SIGTERM
        server.start()
        assert value_of(server, "kept") == "yes"
        assert get(server, "/v2/keys/kept").head.get("X-Etcd-Index") == str(index + 1)
        with server.connect() as connection:
            assert put(connection, "kept", "still").status == 200
