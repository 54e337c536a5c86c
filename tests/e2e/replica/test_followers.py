"""Tests of requests that are sent to a follower, and the indexes of a new cluster."""

import json
from collections.abc import Iterator

import pytest

from tests.harness.clients.v2 import etcd_index, get, put, value_of, wait_converged, write
from tests.harness.servers.cluster import Cluster, running_cluster
from tests.harness.servers.stable_clusters import STABLE_LEADER, leader_first, stable_cluster


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with stable_cluster() as cluster:
        yield cluster


@pytest.mark.ci
def test_a_follower_reads_its_own_writes(cluster: Cluster) -> None:
    with cluster.followers()[0].connect() as connection:
        for number in range(200):
            written = put(connection, "own", str(number))
            index = json.loads(written.body)["node"]["modifiedIndex"]
            assert written.head.get("X-Etcd-Index") == str(index)
            read = connection.request("GET", "/v2/keys/own")
            assert json.loads(read.body)["node"]["value"] == str(number)
            assert int(read.head.get("X-Etcd-Index") or 0) >= index


@pytest.mark.smoke
def test_a_quorum_read_sees_what_any_other_member_acknowledged(cluster: Cluster) -> None:
    servers = cluster.servers
    for number in range(60):
        write(servers[number % 3], "shared", str(number))
        assert value_of(servers[(number + 1) % 3], "shared", quorum=True) == str(number)


@pytest.mark.ci
def test_a_follower_returns_key_errors(cluster: Cluster) -> None:
    follower = cluster.followers()[0]
    write(follower, "old", "1")
    with follower.connect() as connection:
        mismatch = put(connection, "old", "2", prevValue="other")
        missing = connection.request("DELETE", "/v2/keys/none")
    assert (mismatch.status, json.loads(mismatch.body)["errorCode"]) == (412, 101)
    assert (missing.status, json.loads(missing.body)["errorCode"]) == (404, 100)
    wait_converged(cluster.servers)


@pytest.mark.smoke
def test_a_watch_on_a_follower_sees_a_write_on_the_leader(cluster: Cluster) -> None:
    leader, follower, _ = leader_first(cluster)
    with follower.connect() as connection:
        since = write(leader, "seen", "before")
        target = f"/v2/keys/seen?wait=true&waitIndex={since + 1}"
        connection.send(f"GET {target} HTTP/1.1\r\nHost: localhost\r\n\r\n".encode())
        index = write(leader, "seen", "after")
        event = json.loads(connection.read("GET").body)
    assert (event["node"]["value"], event["node"]["modifiedIndex"]) == ("after", index)


@pytest.mark.parametrize("size", [1, 3, 5, 7])
def test_a_new_cluster_of_n_members_starts_at_index_2n_plus_1(size: int) -> None:
    with stable_cluster(size=size) as cluster:
        assert wait_converged(cluster.servers).etcd_index == 2 * size + 1
        assert {etcd_index(server) for server in cluster.servers} == {2 * size + 1}
        assert write(cluster.servers[-1], "first", "1") == 2 * size + 2


@pytest.mark.etcd
@pytest.mark.parametrize("size", [1, 3])
def test_the_first_indexes_match_etcd(size: int) -> None:
    with (
        running_cluster("etcd", size, [STABLE_LEADER]) as theirs,
        stable_cluster(size=size) as ours,
    ):
        seen = []
        # The ID of the history takes two entries.
        for cluster, own_entries in ((theirs, 0), (ours, 2)):
            first = write(cluster.servers[-1], "first", "1")
            response = get(cluster.servers[-1], "/v2/keys/first")
            raft_index = int(response.head.get("X-Raft-Index")) - own_entries
            seen.append((first, response.head.get("X-Etcd-Index"), raft_index))
        assert seen[0] == seen[1]
