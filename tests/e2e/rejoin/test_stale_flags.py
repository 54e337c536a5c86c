"""Flags that were left set, or that no longer agree with the data."""

import re
import shutil
from contextlib import closing

import pytest

from tests.harness.clients.v2 import value_of, wait_converged, write, write_with_retry
from tests.harness.servers.cluster import Cluster, running_cluster
from tests.harness.servers.membership import NO_RECONFIG_CHECK, dynamic_cluster
from tests.harness.servers.repairs import (
    REJOIN,
    advised,
    assert_healthy,
    failure_of,
    force,
    run_advice,
    wait_for_log,
    wipe,
)
from tests.harness.servers.stable_clusters import STABLE_LEADER, leader_first, stable_cluster
from tests.harness.servers.transfers import run

FORCE = "--force-new-cluster"
STARTED = "listening for peers"


def restart_without_quorum(server, flags):
    starts = server.log().count(STARTED)
    if server.alive:
        server.kill()
    server.extra_flags = flags
    server.spawn()
    wait_for_log(server, STARTED, starts + 1)


@pytest.mark.ci
def test_a_force_that_stays_set_does_not_act_while_the_others_are_down():
    with dynamic_cluster() as cluster:
        first = cluster.bootstrap()
        first.extra_flags = [NO_RECONFIG_CHECK, FORCE]
        first.restart()
        others = [cluster.join("n2"), cluster.join("n3")]
        assert_healthy(cluster.servers)
        first.terminate()
        write_with_retry(others[0], "key", "kept")
        for server in others:
            server.kill()
        restart_without_quorum(first, [FORCE])
        for server in others:
            server.spawn()
        assert_healthy(cluster.servers)
        assert value_of(first, "key") == "kept"


def test_a_force_that_was_ignored_does_not_act_later():
    with stable_cluster() as cluster:
        *others, victim = leader_first(cluster)
        victim.extra_flags = [FORCE]
        victim.restart()
        for server in others:
            server.kill()
        restart_without_quorum(victim, [FORCE])
        assert "forcing a new cluster" not in victim.log()
        restart_without_quorum(victim, [])
        force(victim)
        assert_healthy([victim])


def test_a_second_recovery_works_as_the_logs_say():
    flags = [REJOIN, "--auto-resize"]
    with running_cluster("vard", 2, flags) as cluster:
        survivor, victim = cluster.servers
        write_with_retry(survivor, "key", "kept")
        for is_second in (False, True):
            wipe(victim)
            victim.spawn()
            if is_second:
                wait_for_log(victim, "restart it once without that setting, and then with it")
                restart_without_quorum(survivor, flags)
            force(survivor)
            victim.wait_ready()
            assert_healthy(cluster.servers)
        assert value_of(victim, "key") == "kept"


@pytest.mark.parametrize("wanted", ["forced", "superseded"])
def test_members_that_run_when_they_are_superseded_fail_and_keep_their_data(wanted):
    with stable_cluster() as cluster:
        *others, forced = leader_first(cluster)
        forced.kill()
        write(others[0], "key", "only here")
        for server in others:
            server.kill()
        force(forced)
        forced.kill()
        for server in others:
            server.spawn()
        for server in others:
            server.wait_ready()
        forced.start()
        for server in others:
            assert server.wait_end() == 1
            assert "must be removed" not in server.log()
        if wanted == "forced":
            message = failure_of(others[0])
            shutil.rmtree(others[0].directory / "data")
            run_advice(forced, message, meanwhile=others[0])
            assert_healthy(cluster.alive())
        else:
            forced.kill()
            for server in others:
                (name,) = re.findall(r"delete (\S+) on those", server.log())
                (server.directory / "data" / name).unlink()
                server.spawn()
            others[0].wait_ready()
            assert value_of(others[0], "key", quorum=True) == "only here"


def test_members_on_new_addresses_say_so_and_move_as_the_manual_says(tmp_path):
    with stable_cluster() as old, closing(Cluster("vard", 3, [STABLE_LEADER])) as new:
        wait_converged(old.servers)
        leader, _, lagging = leader_first(old)
        lagging.kill()
        write(leader, "key", "kept")
        for server in old.alive():
            server.kill()
        for before, server in zip(old.servers, new.servers, strict=True):
            (before.directory / "data").rename(server.directory / "data")
            server.spawn()
        positions = {}
        for server in new.servers:
            wait_for_log(server, "the peer URLs in the flags differ")
            server.terminate()
            backup = tmp_path / server.endpoint.name
            output = run(*advised(server.log(), "backup", FILE=backup))
            positions[backup] = [
                int(re.search(rf"{name} (\d+)", output)[1]) for name in ("term", "Raft index")
            ]
        for server in new.servers:
            data = server.directory / "data"
            data.rename(server.directory / "data.old")
            run(
                *("restore", max(positions, key=positions.get), "--data-dir", data),
                *("--name", server.endpoint.name, "--initial-cluster", new.initial_cluster),
            )
        new.start()
        assert_healthy(new.servers)
        assert value_of(new.servers[0], "key") == "kept"
