"""Checks that v2 keys expire consistently, across leader failures and restarts."""

import time

import pytest

from tests.harness.clients.v2 import list_keys, put, read_events, value_of, wait_converged, write
from tests.harness.clients.wire import open_watch
from tests.harness.servers.cluster import running_cluster
from tests.harness.servers.processes import start_server
from tests.harness.servers.stable_clusters import stable_cluster
from tests.harness.waiting import wait_until


@pytest.mark.smoke
def test_a_key_expires_on_all_members_at_the_same_index() -> None:
    with stable_cluster() as cluster:
        watches = [
            open_watch(server.port, "/v2/keys/brief?wait=true&stream=true")
            for server in cluster.servers
        ]
        started = time.monotonic()
        index = write(cluster.followers()[0], "brief", "1", ttl=1)
        expirations = []
        for watch in watches:
            expirations.append(read_events(watch, 2)[1])
            watch.connection.close()
        assert time.monotonic() - started >= 0.9
        assert [event["action"] for event in expirations] == ["expire"] * 3
        assert {event["node"]["modifiedIndex"] for event in expirations} == {index + 1}
        wait_converged(cluster.servers)


def test_keys_expire_after_the_leader_is_killed() -> None:
    with running_cluster("vard", 3) as cluster:
        leader = cluster.leader()
        with leader.connect() as connection:
            for number in range(20):
                assert put(connection, f"many/{number}", "1", ttl=1 + number % 3).status == 201
        wait_converged(cluster.servers)
        leader.kill()
        survivors = cluster.alive()
        wait_until(lambda: not any(list_keys(server, "many") for server in survivors), "all expire")
        leader.start()
        wait_converged(cluster.servers)
        assert list_keys(leader, "many") == {}


def test_after_a_restart_a_key_expires_and_a_refreshed_one_does_not() -> None:
    with start_server("vard") as server:

        def set_and_refresh() -> bool:
            write(server, "refreshed", "1", ttl=1)
            with server.connect() as connection:
                target = "/v2/keys/refreshed?ttl=1000&refresh=true&prevExist=true"
                return connection.request("PUT", target).status == 200

        wait_until(set_and_refresh, "the key is refreshed before it expires")
        write(server, "long", "1", ttl=1000)
        # This key expires after the original TTL of the refreshed one.
        write(server, "short", "1", ttl=1)
        server.restart()
        wait_until(lambda: value_of(server, "short") is None, "the key expires")
        assert value_of(server, "long") == "1"
        assert value_of(server, "refreshed") == "1"
