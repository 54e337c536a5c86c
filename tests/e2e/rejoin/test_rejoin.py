"""Members whose data directory is empty, outdated or damaged, with and without --auto-rejoin."""

import re
import shlex
import shutil
import sqlite3
from contextlib import closing

import pytest

from tests.harness.clients.v2 import metric_samples, value_of, wait_converged, write
from tests.harness.servers.cluster import running_cluster
from tests.harness.servers.membership import NO_RECONFIG_CHECK, id_of
from tests.harness.servers.processes import Endpoint, Server
from tests.harness.servers.repairs import (
    EXISTING,
    REJOIN,
    damage,
    set_back,
    vardctl,
    wait_for_log,
    wipe,
)
from tests.harness.servers.stable_clusters import leader_first, stable_cluster
from tests.harness.timeouts import TIMEOUT_SECONDS


def alter_snapshot(server, leader):
    """Unlike `damage`, this is found only after the database has been opened and locked."""
    taken = server.log().count("snapshot taken")
    while server.log().count("snapshot taken") == taken:
        write(server, "filler", "1")
    server.terminate()
    with closing(sqlite3.connect(server.directory / "data" / "vard.db")) as database, database:
        database.execute("UPDATE snapshot_chunk SET crc = crc + 1")


@pytest.mark.ci
def test_a_member_repairs_each_kind_of_loss_without_an_election():
    with stable_cluster(REJOIN, "--snapshot-count=10") as cluster:
        leader, _, victim = leader_first(cluster)
        ids = [id_of(leader, victim.endpoint.name)]
        for lose in (wipe, set_back, damage, alter_snapshot):
            write(leader, "key", lose.__name__)
            lose(victim, leader)
            victim.module = "tests.e2e.rejoin.freed_state" if lose is set_back else "vard_http"
            victim.start()
            assert value_of(victim, "key") == lose.__name__
            assert (victim.directory / "data/set-aside/vard.db").exists() == (lose is not wipe)
            ids.append(id_of(leader, victim.endpoint.name))
        wait_converged(cluster.servers)
        assert "a state machine was freed" in victim.log()
        assert len(set(ids)) == 5
        assert cluster.leader() is leader
        assert metric_samples(leader)["vard_member_rejoins_total", frozenset()] == 4
        assert metric_samples(victim)["etcd_server_is_learner", frozenset()] == 0


def test_two_of_five_rejoin_one_after_the_other():
    with stable_cluster(REJOIN, size=5) as cluster:
        leader, *victims, _, _ = leader_first(cluster)
        for step in (wipe, lambda victim: victim.spawn(), lambda victim: victim.wait_ready()):
            for victim in victims:
                step(victim)
        wait_converged(cluster.servers)
        changes = re.findall(r"change=(\w+)", leader.log())
        assert changes == ["learn", "remove", "add"] * 2


def test_two_empty_members_wait_for_the_third_and_do_not_outvote_it():
    with stable_cluster(REJOIN) as cluster:
        intact, *victims = leader_first(cluster)
        write(intact, "key", "kept")
        intact.kill()
        for victim in victims:
            wipe(victim)
        for victim in victims:
            victim.spawn()
            wait_for_log(victim, "a first start needs all members")
        intact.spawn()
        for victim in victims:
            wait_for_log(victim, "the other members have no quorum")
            assert not (victim.directory / "data/vard.db").exists()


def test_a_first_member_whose_flags_list_only_itself_founds_no_second_cluster():
    with stable_cluster(REJOIN) as cluster:
        *_, victim = leader_first(cluster)
        wipe(victim)
        victim.extra_flags = [
            *victim.extra_flags,
            f"--initial-cluster={victim.endpoint.name}={victim.endpoint.peer_url}",
        ]
        victim.spawn()
        wait_for_log(victim, "a member that is not in --initial-cluster has data")
        assert not (victim.directory / "data/vard.db").exists()


@pytest.mark.parametrize(("lose", "options"), [(wipe, []), (set_back, ["--learner", "--promote"])])
def test_by_default_it_exits_and_prints_the_commands_that_repair_it(lose, options):
    with stable_cluster(NO_RECONFIG_CHECK) as cluster:
        leader, _, victim = leader_first(cluster)
        write(leader, "key", "kept")
        lose(victim, leader)
        victim.extra_flags = [*victim.extra_flags, EXISTING]
        victim.spawn()
        assert victim.wait_end() == 1
        remove, add = map(shlex.split, re.findall(r"`vardctl (.*?)`", victim.log()))
        with vardctl(leader, *remove) as removing:
            assert removing.wait(TIMEOUT_SECONDS) == 0
        shutil.rmtree(victim.directory / "data", ignore_errors=True)
        with vardctl(leader, *add, *options) as adding:
            assert adding.stdout.readline().startswith("Added member")
            victim.start()
            assert adding.wait(TIMEOUT_SECONDS) == 0
        wait_converged(cluster.servers)
        assert value_of(victim, "key") == "kept"
        assert metric_samples(victim)["etcd_server_is_learner", frozenset()] == 0


def test_an_empty_member_does_not_elect_one_that_lacks_a_write():
    with running_cluster("vard", 3) as cluster:
        leader, lagging, victim = leader_first(cluster)
        write(lagging, "key", "old")
        lagging.kill()
        write(leader, "key", "acknowledged")
        leader.kill()
        wipe(victim)
        victim.spawn()
        lagging.spawn()
        assert victim.wait_end() == 1
        assert "has already been bootstrapped" in victim.log()
        victim.spawn()
        assert victim.wait_end() == 1
        assert not (victim.directory / "data").exists()
        victim.extra_flags = [EXISTING]
        victim.spawn()
        assert victim.wait_end() == 1
        leader.start()
        assert value_of(leader, "key") == "acknowledged"


@pytest.mark.ci
@pytest.mark.parametrize("flags", [[], [REJOIN]])
def test_a_member_that_was_found_outdated_does_not_vote_after_a_restart(flags):
    with stable_cluster(*flags) as cluster:
        leader, lagging, victim = leader_first(cluster)
        lagging.kill()
        set_back(victim, leader)
        victim.spawn()
        wait_for_log(victim, "earlier copy of its data")
        leader.kill()
        if flags:
            victim.kill()
        victim.wait_end()
        lagging.spawn()
        victim.spawn()
        wait_for_log(victim, "earlier copy of its data", count=2)
        leader.start()
        assert value_of(leader, "acknowledged", quorum=True) == "2"


@pytest.mark.parametrize("remedy", ["current files", "force"])
def test_a_verdict_does_not_outlast_its_remedy(remedy):
    with stable_cluster() as cluster:
        leader, _, victim = leader_first(cluster)
        data = victim.directory / "data"
        victim.terminate()
        old = (data / "vard.db").read_bytes()
        victim.start()
        for number in range(10):
            write(victim, "key", str(number))
        victim.terminate()
        current = (data / "vard.db").read_bytes()
        (data / "vard.db").write_bytes(old)
        (data / "vard.db-commit").unlink()  # Without it, only the other members notice the loss.
        victim.spawn()
        assert victim.wait_end() == 1
        if remedy == "force":
            leader.kill()
            victim.extra_flags = ["--force-new-cluster"]
        else:
            (data / "vard.db").write_bytes(current)
        victim.start()
        assert value_of(victim, "key") == (None if remedy == "force" else "9")


@pytest.mark.ci
def test_a_second_machine_with_the_settings_of_a_member_never_replaces_it():
    with stable_cluster(REJOIN) as cluster:
        leader, _, real = leader_first(cluster)
        name = real.endpoint.name
        flags = [REJOIN, f"--initial-advertise-peer-urls={real.endpoint.peer_url}"]
        second = Server(
            "vard", Endpoint(name), initial_cluster=cluster.initial_cluster, extra_flags=flags
        )
        with second:
            real.terminate()
            second.spawn()
            wait_for_log(second, "if that is another machine, stop this one")
            real.start()
            assert second.wait_end() == 1
            assert "a second process with its settings" in second.log()
        assert id_of(leader, name) == real.endpoint.member_id
