"""All disks go back to images of different moments, as from snapshots of virtual machines."""

import shutil

import pytest

from loadtest.releases import LAST_RELEASE, last_source
from tests.harness.clients import v3
from tests.harness.clients.v2 import wait_converged
from tests.harness.servers.processes import Server
from tests.harness.servers.repairs import (
    REJOIN,
    advised,
    assert_healthy,
    failure_of,
    force,
    run_advice,
    set_back,
    wait_for_log,
    wipe,
)
from tests.harness.servers.stable_clusters import leader_first, stable_cluster
from tests.harness.servers.transfers import run
from tests.harness.waiting import wait_until


def take_image(server):
    server.pause()
    shutil.copytree(server.directory / "data", server.directory / "image")
    server.resume()


def revert(servers):
    for server in servers:
        wipe(server)
        (server.directory / "image").rename(server.directory / "data")


def transfer_leadership(cluster, server):
    target = str(int(server.endpoint.member_id, 16))
    v3.post_v3(cluster.leader(), "maintenance/transfer-leadership", targetID=target)


def diverge(cluster, elections=0, source=None):
    """Two members run, and have the key "new". The third is down, and alone has the key "old"."""
    *earlier, later = cluster.servers
    wait_converged(cluster.servers)
    for server in earlier:
        take_image(server)
    for _ in range(elections):
        transfer_leadership(cluster, leader_first(cluster)[1])
    for _ in range(20):
        v3.put(later, "old", "x" * 75_000)
    take_image(later)
    revert(cluster.servers)
    for server in earlier:
        server.source = source
        server.spawn()
    for server in earlier:
        server.wait_ready()
    for _ in range(60):
        v3.put(earlier[0], "new", "value")


@pytest.mark.parametrize(
    ("elections", "release", "flags", "wanted"),
    [
        (0, None, [], "new"),
        (1, None, [REJOIN], "new"),
        (3, None, [], "old"),
        (0, LAST_RELEASE, [], "old"),
    ],
)
def test_a_later_image_never_serves_beside_two_earlier_ones(
    elections, release, flags, wanted, tmp_path
):
    """By the number of elections, its last term is below, equal to or above their new one."""
    with stable_cluster(*flags) as cluster:
        first, second, later = cluster.servers
        diverge(cluster, elections, release and last_source())
        served = later.log().count("ready to serve")
        message = failure_of(later)
        assert "committed different entries" in message
        assert later.log().count("ready to serve") == served > 0
        v3.put(second, "new", "still writable")
        run(*advised(message, "backup", FILE=tmp_path / "saved"))
        if wanted == "old":
            first.kill()
            second.kill()
            assert "committed different entries" in failure_of(later)
            force(later)
        else:
            shutil.rmtree(later.directory / "data")
            if not flags:
                run_advice(first, message, meanwhile=later)
            else:
                later.start()
        assert_healthy(cluster.alive())
        assert [key for key in ("old", "new") if v3.get(later, key)] == [wanted]


@pytest.mark.parametrize("leaders", [(1,), (1, 0, 2)], ids=["equal terms", "it led a later term"])
def test_a_member_that_was_suspended_meanwhile_exits_and_the_others_go_on(leaders):
    with stable_cluster() as cluster:
        wait_converged(cluster.servers)
        *earlier, later = servers = leader_first(cluster)
        for server in earlier:
            take_image(server)
        for index in leaders:
            transfer_leadership(cluster, servers[index])
        for _ in range(20):
            v3.put(later, "old", "value")
        later.pause()
        revert(earlier)
        for step in (Server.spawn, Server.wait_ready):
            for server in earlier:
                step(server)
        for number in range(60):
            v3.put(earlier[0], f"new{number}", "value")
        later.resume()
        wait_until(lambda: not later.alive, "the exit")
        assert "committed different entries" in later.log()
        for server in earlier:
            v3.put(server, "key", "still writable")
            assert v3.get(server, "new0")


@pytest.mark.ci
def test_two_diverged_members_wait_until_one_is_forced():
    with stable_cluster() as cluster:
        first, second, later = cluster.servers
        diverge(cluster)
        second.kill()
        first.kill()
        first.spawn()
        later.spawn()
        wait_for_log(first, "start the remaining members")
        later.kill()
        force(first)
        assert v3.get(first, "new")


def test_one_of_two_is_not_told_to_use_a_quorum_that_is_gone():
    with stable_cluster(size=2) as cluster:
        leader, victim = leader_first(cluster)
        set_back(victim, leader)
        for _ in range(2):
            message = failure_of(victim)
            assert f"{leader.endpoint.peer_url} once with --force-new-cluster" in message
        force(leader)
        shutil.rmtree(victim.directory / "data")
        run_advice(leader, message, meanwhile=victim)
        assert_healthy(cluster.servers)
