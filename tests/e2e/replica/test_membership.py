"""Tests that add, remove and update members of a running cluster (v2 contract 13)."""

from collections.abc import Iterator

import pytest

from tests.harness.clients.failover import REQUESTS_PER_SYNC
from tests.harness.clients.load import failover_load, writing
from tests.harness.clients.v2 import (
    etcd_index,
    get,
    link_labels,
    list_keys,
    metric_samples,
    value_of,
    wait_converged,
    write,
    write_with_retry,
)
from tests.harness.clients.wire import request_bytes
from tests.harness.servers.cluster import running_cluster
from tests.harness.servers.membership import (
    NO_RECONFIG_CHECK,
    add_member,
    apply_change,
    dynamic_cluster,
    id_of,
    joining_server,
    member_names,
    members,
    members_via_peer_port,
    remove_member,
    request_change,
)
from tests.harness.servers.processes import Endpoint, Server, start_server
from tests.harness.servers.stable_clusters import STABLE_LEADER, leader_first, stable_cluster
from tests.harness.waiting import wait_until

REMOVED = "node: the member has been permanently removed from the cluster"


def assert_ended_as_removed(server: Server) -> None:
    assert server.wait_end() == 0
    assert REMOVED in server.log()


@pytest.mark.smoke
def test_a_cluster_grows_from_one_to_three_under_writes() -> None:
    with dynamic_cluster() as cluster:
        first = cluster.bootstrap([STABLE_LEADER, NO_RECONFIG_CHECK])
        with writing([first]) as load:
            load.wait_for(20)
            for name in ("n2", "n3"):
                cluster.join(name, [STABLE_LEADER, NO_RECONFIG_CHECK])
                load.wait_for(20)
        wait_converged(cluster.servers)
        load.assert_no_write_lost(cluster.servers)
        assert member_names(first) == {"n1", "n2", "n3"}


def test_indexes_of_a_growing_and_shrinking_cluster() -> None:
    """An add, a first start and an update each use one index, and a removal two (v2 contract 3)."""
    with dynamic_cluster() as cluster:
        first = cluster.bootstrap([STABLE_LEADER, NO_RECONFIG_CHECK])
        assert write(first, "a", "1") == 4
        endpoint = Endpoint("n2")
        added = add_member(first, endpoint)
        assert etcd_index(first) == 5
        second = cluster.start(joining_server(first, endpoint, [STABLE_LEADER]))
        assert wait_converged([first, second]).etcd_index == 6
        apply_change(first, "PUT", f"/{added}", endpoint.peer_url)
        assert wait_converged([first, second]).etcd_index == 7
        remove_member(first, added)
        assert etcd_index(first) == 9


def test_a_new_member_serves_earlier_writes() -> None:
    with dynamic_cluster() as cluster:
        first = cluster.bootstrap([STABLE_LEADER, "--snapshot-count=100"])
        for number in range(300):
            write(first, f"k{number}", str(number))
        second = cluster.join("n2", [STABLE_LEADER])
        before = {key: stored for key, stored in list_keys(first).items() if key.startswith("k")}
        assert list_keys(second) == before
        assert value_of(second, "k299", quorum=True) == "299"
        assert wait_converged([first, second])


def test_an_added_member_counts_towards_the_quorum_before_it_starts() -> None:
    """One of two members is no quorum, even after a restart, until the second one starts."""
    with dynamic_cluster() as cluster:
        first = cluster.bootstrap()
        endpoint = Endpoint("n2")
        add_member(first, endpoint)
        assert get(first, "/health").status == 503
        second = joining_server(first, endpoint)
        first.kill()
        first.spawn()
        wait_until(lambda: len(members_via_peer_port(first)) == 2, "the first member is back")
        cluster.start(second)
        first.wait_ready()
        assert member_names(second) == {"n1", "n2"}
        write_with_retry(first, "b", "2")
        wait_converged(cluster.servers)


@pytest.mark.smoke
def test_a_follower_and_then_the_leader_are_removed() -> None:
    with stable_cluster(NO_RECONFIG_CHECK) as cluster:
        leader, follower, other = leader_first(cluster)
        with writing([other]) as load:
            load.wait_for(10)
            remove_member(other, id_of(other, follower.endpoint.name))
            assert_ended_as_removed(follower)
            load.wait_for(10)
            remove_member(leader, id_of(other, leader.endpoint.name))
            assert_ended_as_removed(leader)
            load.wait_for(10)
        load.assert_no_write_lost([other])
        assert member_names(other) == {other.endpoint.name}
        assert cluster.leader() is other


def test_a_removed_member_cannot_return() -> None:
    with stable_cluster(NO_RECONFIG_CHECK) as cluster:
        first, second, third = leader_first(cluster)
        removed = id_of(first, third.endpoint.name)
        remove_member(first, removed)
        assert_ended_as_removed(third)
        again = request_change(second, "DELETE", f"/{removed.upper()}")
        assert (again.status, again.body) == (
            410,
            b'{"message":"Member permanently removed: %s"}' % removed.encode(),
        )
        assert request_change(first, "PUT", f"/{removed}", "http://127.0.0.1:9").status == 500
        third.spawn()
        assert third.wait_end() == 0
        assert third.log().count(REMOVED) == 2


def test_a_member_that_was_down_when_removed_learns_of_it_when_it_starts() -> None:
    with stable_cluster(NO_RECONFIG_CHECK) as cluster:
        first, _, third = leader_first(cluster)
        removed = id_of(first, third.endpoint.name)
        third.kill()
        remove_member(first, removed)
        third.spawn()
        assert_ended_as_removed(third)


def test_each_member_is_replaced_under_writes_and_quorum_reads() -> None:
    """No acknowledged write is lost, and no quorum read fails or is stale.

    A client whose member is removed fails over. A read fails only if it fails on all members.
    """
    with running_cluster("vard", 3) as initial, dynamic_cluster() as cluster:
        cluster.adopt(initial)
        with failover_load(initial.servers) as load:
            load.wait_for(REQUESTS_PER_SYNC)
            for number, server in enumerate(list(initial.servers), 4):
                through = next(
                    other_member for other_member in cluster.alive() if other_member is not server
                )
                remove_member(through, id_of(through, server.endpoint.name))
                assert_ended_as_removed(server)
                cluster.join(f"n{number}", through=through)
                load.wait_for(2 * REQUESTS_PER_SYNC)
        load.assert_reads_were_current()
        wait_converged(cluster.alive())
        load.assert_no_write_lost(cluster.alive())
        assert member_names(cluster.alive()[0]) == {"n4", "n5", "n6"}


def test_a_member_that_lost_its_data_comes_back_under_a_new_id() -> None:
    with stable_cluster(NO_RECONFIG_CHECK) as initial, dynamic_cluster() as cluster:
        first, second, third = leader_first(initial)
        write(first, "a", "1")
        old = id_of(first, third.endpoint.name)
        third.kill()
        (third.directory / "data").rename(third.directory / "lost")
        third.spawn()
        assert third.wait_end() == 1
        assert f"member {old} has already been bootstrapped" in third.log()
        remove_member(first, old)
        new = add_member(first, third.endpoint)
        assert new != old
        cluster.start(joining_server(first, third.endpoint, [STABLE_LEADER]))
        rejoined = cluster.servers[0]
        assert id_of(rejoined, third.endpoint.name) == new
        assert value_of(rejoined, "a") == "1"
        wait_converged([first, second, rejoined])


def test_a_member_moves_to_another_peer_url() -> None:
    with running_cluster("vard", 3) as cluster:
        first, _, third = cluster.servers
        moved = Endpoint("moved")
        apply_change(first, "PUT", f"/{id_of(first, third.endpoint.name)}", moved.peer_url)
        third.kill()
        write_with_retry(first, "a", "1")
        third.extra_flags = (
            f"--listen-peer-urls={moved.peer_url}",
            f"--initial-advertise-peer-urls={moved.peer_url}",
        )
        third.start()
        wait_until(lambda: value_of(third, "a") == "1", "the moved member has caught up")
        urls = [member["peerURLs"] for member in members(third) if member["name"] == "n3"]
        assert urls == [[moved.peer_url]]
        for server in cluster.servers[:2]:
            server.restart()
        write_with_retry(first, "b", "2")


def test_a_member_rejoins_after_a_peer_changed_its_url_while_it_was_down() -> None:
    with running_cluster("vard", 3) as cluster:
        first, second, third = cluster.servers
        third.kill()
        moved = Endpoint("moved")
        flags = (
            f"--listen-peer-urls={moved.peer_url}",
            f"--initial-advertise-peer-urls={moved.peer_url}",
        )
        apply_change(second, "PUT", f"/{id_of(second, first.endpoint.name)}", moved.peer_url)
        first.kill()
        first.extra_flags = flags
        first.start()
        write_with_retry(first, "a", "1")
        second.kill()
        third.spawn()
        # This needs the votes of the member that moved and of the one that missed the move.
        write_with_retry(first, "b", "2")
        wait_until(lambda: value_of(third, "b") == "2", "the returned member has caught up")


def test_a_change_is_immediately_visible_on_the_member_that_made_it() -> None:
    with stable_cluster(NO_RECONFIG_CHECK) as cluster:
        for number, follower in enumerate(cluster.followers()):
            added = add_member(follower, Endpoint(f"later{number}"))
            assert added in {member["id"] for member in members(follower)}
            remove_member(follower, added)
            assert added not in {member["id"] for member in members(follower)}


def test_concurrent_adds_of_the_same_url_succeed_once_and_then_conflict() -> None:
    with stable_cluster(NO_RECONFIG_CHECK) as cluster:
        connections = [server.connect() for server in cluster.servers]
        headers = {"Content-Type": "application/json"}
        body = b'{"peerURLs":["http://127.0.0.1:7"]}'
        for connection in connections:
            connection.send(request_bytes("POST", "/v2/members", headers, body))
        statuses = sorted(connection.read("POST").status for connection in connections)
        assert statuses == [201, 409, 409]
        assert len(members(cluster.servers[0])) == 4
        for connection in connections:
            connection.close()


@pytest.fixture
def single() -> Iterator[Server]:
    with start_server("vard") as server:
        yield server


def test_the_strict_reconfig_check_rejects_changes_that_lose_the_quorum(single: Server) -> None:
    only = members(single)[0]["id"]
    assert request_change(single, "DELETE", f"/{only}").status == 500
    assert request_change(single, "POST", "", "http://127.0.0.1:7").status == 201
    rejected = request_change(single, "POST", "", "http://127.0.0.1:8")
    assert (rejected.status, rejected.body) == (500, b'{"message":"Internal Server Error"}')


def test_the_strict_reconfig_check_lets_only_the_dead_member_of_three_leave() -> None:
    with stable_cluster() as cluster:
        leader, healthy, dead = leader_first(cluster)
        never_started = add_member(leader, Endpoint("n4"))
        remove_member(leader, never_started)

        dead.kill()
        active = ("etcd_network_active_peers", link_labels(leader, dead))
        wait_until(lambda: metric_samples(leader)[active] == 0, "the leader notices the failure")
        for asked in (leader, healthy):
            rejected = request_change(asked, "DELETE", f"/{healthy.endpoint.member_id}")
            assert rejected.status == 500
            assert f"no response from {dead.endpoint.name}," in rejected.body.decode()
        assert request_change(leader, "POST", "", "http://127.0.0.1:7").status == 500
        assert request_change(leader, "DELETE", f"/{dead.endpoint.member_id}").status == 204


def test_the_last_member_cannot_be_removed_even_without_the_check() -> None:
    with start_server("vard", [NO_RECONFIG_CHECK]) as server:
        assert request_change(server, "DELETE", f"/{members(server)[0]['id']}").status == 500
        assert write(server, "a", "1")


@pytest.mark.ci
def test_force_new_cluster_lets_one_survivor_continue_alone() -> None:
    with stable_cluster() as cluster:
        first, second, third = cluster.servers
        write(first, "a", "1")
        index = wait_converged(cluster.servers).etcd_index
        for server in (first, second, third):
            server.kill()
        third.extra_flags = ("--force-new-cluster",)
        third.members = 1
        third.start()
        assert member_names(third) == {"n3"}
        assert list_keys(third)["a"] == ("1", index)
        assert etcd_index(third) == index + 2 * 2 + 1
        third.extra_flags = ()
        third.restart()
        assert etcd_index(third) == index + 2 * 2 + 2
        write(third, "b", "2")
        first.spawn()
        assert first.wait_end() == 1
        assert "which has removed this member" in first.log()


def test_a_forced_cluster_can_grow_again() -> None:
    with running_cluster("vard", 3) as initial, dynamic_cluster() as cluster:
        survivor = initial.leader()
        for server in initial.servers:
            server.kill()
        survivor.extra_flags = ("--force-new-cluster",)
        survivor.members = 1
        survivor.start()
        write(survivor, "a", "1")
        joined = cluster.join("n4", through=survivor)
        assert value_of(joined, "a") == "1"


@pytest.mark.parametrize(
    ("initial_cluster", "reason"),
    [
        ("{n1},{me}", ": member count is unequal"),
        ("{me}", "cannot fetch cluster info from peer urls: could not retrieve"),
        ("{n1},other=http://127.0.0.1:7", 'couldn\'t find local name "n2"'),
    ],
)
def test_a_member_that_was_not_added_cannot_join(
    single: Server, initial_cluster: str, reason: str
) -> None:
    endpoint = Endpoint("n2")
    text = initial_cluster.format(
        n1=f"default={single.endpoint.peer_url}", me=f"n2={endpoint.peer_url}"
    )
    server = Server(
        "vard", endpoint, initial_cluster=text, initial_cluster_state="existing", members=2
    )
    with server:
        server.spawn()
        assert server.wait_end() == 1
        assert reason in server.log()
        assert not (server.directory / "data").exists()


def test_a_joining_member_keeps_its_id_if_killed_before_it_receives_the_log() -> None:
    with dynamic_cluster() as cluster:
        first = cluster.bootstrap()
        endpoint = Endpoint("n2")
        added = add_member(first, endpoint)
        with joining_server(first, endpoint) as second:
            second.spawn()
            wait_until(lambda: "member id=" in second.log(), "the member has an identity")
            first.kill()
            second.kill()
            second.spawn()
            first.spawn()
            second.wait_ready()
            assert id_of(second, "n2") == added
