"""Members whose IDs are equal, but whose data is of different histories."""

import re
import shutil
from contextlib import closing

import pytest

from tests.harness.clients.v2 import list_keys, value_of, wait_converged, write
from tests.harness.servers.cluster import Cluster
from tests.harness.servers.membership import add_member
from tests.harness.servers.repairs import (
    EXISTING,
    REJOIN,
    assert_healthy,
    damage,
    force,
    wait_for_log,
    wipe,
)
from tests.harness.servers.stable_clusters import STABLE_LEADER, leader_first, stable_cluster
from tests.harness.servers.transfers import run


def history_of(server):
    wait_for_log(server, "data has the ID")
    return "incarnation " + re.findall(r"data has the ID (\w+)", server.log())[-1]


def unmount(server):
    if server.alive:
        server.kill()
    (server.directory / "data").rename(server.directory / "volume")


def mount(server):
    if server.alive:
        server.kill()
    shutil.rmtree(server.directory / "data")
    (server.directory / "volume").rename(server.directory / "data")


def restore(cluster, servers, backup):
    for server in servers:
        wipe(server)
    for server in servers:
        run(
            *("restore", backup, "--data-dir", server.directory / "data"),
            *("--name", server.endpoint.name, "--initial-cluster", cluster.initial_cluster),
        )


def assert_exits_and_keeps_its_data(server, *histories):
    assert server.wait_end() == 1
    message = server.log().splitlines()[-1]
    assert all(text in message for text in ("cannot be merged", *histories)), message
    assert (server.directory / "data/vard.db").exists()
    assert not (server.directory / "data/set-aside").exists()


@pytest.mark.ci
@pytest.mark.parametrize(("accidental_writes", "flags"), [(60, [REJOIN]), (0, [])])
def test_the_real_data_survives_a_boot_without_volumes(accidental_writes, flags):
    with closing(Cluster("vard", 3, [STABLE_LEADER])) as cluster:
        first, *others = cluster.servers
        cluster.start()
        for number in range(30):
            write(first, f"real/{number}", "")
        wait_converged(cluster.servers)
        for server in cluster.servers:
            unmount(server)
            server.extra_flags = [STABLE_LEADER, *flags]
        cluster.start()
        for number in range(accidental_writes):
            write(first, f"accident/{number}", "")

        mount(first)
        first.spawn()
        assert_exits_and_keeps_its_data(first, history_of(others[0]))
        assert all(server.alive for server in others)
        for server in others:
            mount(server)
        cluster.start()
        assert set(list_keys(first)) == {f"real/{number}" for number in range(30)}
        assert_healthy(cluster.servers)


def test_a_damaged_database_of_another_history_is_not_set_aside():
    with stable_cluster(REJOIN) as cluster:
        first, second, _ = cluster.servers
        damage(first)
        for server in cluster.servers:
            unmount(server)
        cluster.start()
        mount(first)
        first.spawn()
        assert_exits_and_keeps_its_data(first, history_of(second))


@pytest.mark.ci
@pytest.mark.parametrize("returns", ["first", "last"])
def test_a_machine_that_has_missed_the_second_restore_is_not_accepted(returns, tmp_path):
    backup = tmp_path / "all.backup"
    with stable_cluster() as cluster:
        *others, absent = cluster.servers
        write(absent, "key", "backed up")
        run("backup", "--endpoint", absent.endpoint.client_url, backup)
        restore(cluster, cluster.servers, backup)
        cluster.start()
        write(absent, "key", "used")
        absent.kill()
        restore(cluster, others, backup)
        if returns == "first":
            absent.spawn()
        for server in others:
            server.spawn()
        for server in others:
            server.wait_ready()
        if returns == "last":
            absent.spawn()
        assert_exits_and_keeps_its_data(absent, history_of(absent), history_of(others[0]))

        assert EXISTING in absent.log().splitlines()[-1]
        unmount(absent)
        absent.extra_flags = [*absent.extra_flags, EXISTING]
        absent.spawn()
        assert_healthy(cluster.servers)
        assert value_of(absent, "key", quorum=True) == "backed up"


def test_self_repair_does_not_undo_a_restore_of_one_member_at_a_time(tmp_path):
    backup = tmp_path / "all.backup"
    with stable_cluster(REJOIN) as cluster:
        run("backup", "--endpoint", cluster.leader().endpoint.client_url, backup)
        restore(cluster, cluster.servers, backup)
        cluster.start()
        *others, first = leader_first(cluster)
        write(first, "key", "used")
        restore(cluster, [first], backup)
        first.spawn()
        assert_exits_and_keeps_its_data(first, "a restored backup")
        restore(cluster, others, backup)
        cluster.start()
        assert value_of(first, "key", quorum=True) is None


def test_the_members_that_were_forced_out_do_not_serve_again():
    with stable_cluster(REJOIN) as cluster:
        survivor, intact, damaged = cluster.servers
        damage(damaged)
        intact.kill()
        force(survivor)
        damaged.spawn()
        assert_exits_and_keeps_its_data(damaged, history_of(survivor))
        assert "member add" not in damaged.log(), "that would cost the survivor its quorum"

        add_member(survivor, intact.endpoint)
        intact.spawn()
        assert_exits_and_keeps_its_data(intact, history_of(survivor))
        survivor.kill()
        intact.spawn()
        assert_exits_and_keeps_its_data(intact, history_of(survivor))
        unmount(intact)
        survivor.spawn()
        intact.spawn()
        assert_healthy([survivor, intact])
