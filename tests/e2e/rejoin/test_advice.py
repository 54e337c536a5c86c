"""Follows the advice of log lines and findings to the letter, and expects a healthy cluster.

tests/unit/test_advice.py checks that each recommended recovery has such a test, here or elsewhere.
"""

import json
import re
import shutil
from contextlib import closing

import pytest

from tests.harness.clients import v3
from tests.harness.clients.v2 import value_of, write, write_with_retry
from tests.harness.clients.vardctl import run_with_environment
from tests.harness.servers.cluster import Cluster, running_cluster
from tests.harness.servers.membership import NO_RECONFIG_CHECK, id_of
from tests.harness.servers.ports import lease_port
from tests.harness.servers.processes import Server, start_server
from tests.harness.servers.repairs import (
    EXISTING,
    REJOIN,
    advised,
    assert_healthy,
    damage,
    failure_of,
    force,
    run_advice,
    vardctl,
    wait_for_log,
    wipe,
)
from tests.harness.servers.stable_clusters import STABLE_LEADER, leader_first, stable_cluster
from tests.harness.servers.transfers import run
from tests.harness.waiting import wait_until


def start_as_printed(server, output):
    shutil.rmtree(server.directory / "data", ignore_errors=True)
    (members,) = re.findall(r'ETCD_INITIAL_CLUSTER="(.*)"', output)
    server.extra_flags = [*server.extra_flags, EXISTING, f"--initial-cluster={members}"]
    server.spawn()
    server.wait_ready()


def replace(server, through):
    name = server.endpoint.name
    commands = (
        f"`vardctl member remove {id_of(through, name)}`"
        f" `vardctl member add {name} {server.endpoint.peer_url}`"
    )
    start_as_printed(server, run_advice(through, commands))


def back_up(server, tmp_path):
    write(server, "key", "kept")
    run("backup", "--endpoint", server.endpoint.client_url, tmp_path / "all.backup")
    return tmp_path / "all.backup"


def restore(server, backup, members=None):
    if server.alive:
        server.kill()
    data = server.directory / "data"
    shutil.rmtree(data, ignore_errors=True)
    name = server.endpoint.name
    members = members or f"{name}={server.endpoint.peer_url}"
    run("restore", backup, "--data-dir", data, "--name", name, "--initial-cluster", members)


def test_a_member_that_is_damaged_or_restored_alone_is_replaced(tmp_path):
    with stable_cluster() as cluster:
        leader, _, victim = leader_first(cluster)
        backup = back_up(leader, tmp_path)
        damage(victim)
        assert "add it again with an empty data directory" in failure_of(victim)
        replace(victim, leader)

        restore(victim, backup)
        assert "`vardctl member remove` and `vardctl member add`" in failure_of(victim)
        replace(victim, leader)

        restore(victim, backup, cluster.initial_cluster)
        victim.spawn()
        wait_for_log(victim, "replace the one that differs")
        victim.kill()
        replace(victim, leader)
        assert_healthy(cluster.servers)


def test_two_lost_disks_are_replaced_without_self_repair():
    with running_cluster("vard", 3) as cluster:
        survivor, *victims = cluster.servers
        write(survivor, "key", "kept")
        for victim in victims:
            wipe(victim)
        messages = list(map(failure_of, victims))
        force(survivor)
        for victim, message in zip(victims, messages, strict=True):
            assert "--force-new-cluster in place of the removal" in message
            without_removal = re.sub("`vardctl member remove .*?`", "", message)
            start_as_printed(victim, run_advice(survivor, without_removal))
        assert_healthy(cluster.servers)
        assert value_of(victims[1], "key") == "kept"


def test_a_backup_is_restored_when_no_member_has_usable_data(tmp_path):
    with stable_cluster(REJOIN) as cluster:
        first = cluster.servers[0]
        backup = back_up(first, tmp_path)
        for server in cluster.servers:
            damage(server)
        for server in cluster.servers:
            server.spawn()
        wait_for_log(first, "no other member has usable data; restore a backup")
        for server in cluster.servers:
            restore(server, backup, cluster.initial_cluster)
        cluster.start()
        assert_healthy(cluster.servers)
        assert value_of(first, "key") == "kept"


@pytest.mark.parametrize("remedy", ["put back", "restore", "start over"])
def test_the_only_member_recovers_from_the_loss_of_its_database(remedy, tmp_path):
    with start_server("vard", [REJOIN]) as server:
        backup = back_up(server, tmp_path)
        server.kill()
        database = server.directory / "data/vard.db"
        shutil.move(database, tmp_path)
        server.spawn()
        wait_for_log(server, "If this is the only one")
        server.terminate()
        if remedy == "put back":
            shutil.move(tmp_path / "vard.db", database)
        elif remedy == "restore":
            restore(server, backup)
        else:
            shutil.rmtree(database.parent)
        server.start()
        assert_healthy([server])
        assert value_of(server, "key") == (None if remedy == "start over" else "kept")


def test_the_only_member_starts_over_after_it_had_joined():
    with Server("vard", extra_flags=[REJOIN, EXISTING]) as server:
        server.spawn()
        wait_for_log(server, "If this is the only one")
        server.terminate()
        server.extra_flags = [REJOIN, EXISTING, *re.findall(r"over with ([\w=-]+)", server.log())]
        server.start()
        assert_healthy([server])


def test_a_member_without_data_rejoins_once_the_others_are_listed():
    with stable_cluster(REJOIN) as cluster:
        leader, _, victim = leader_first(cluster)
        write(leader, "key", "kept")
        wipe(victim)
        only_itself = f"--initial-cluster={victim.endpoint.name}={victim.endpoint.peer_url}"
        victim.extra_flags = [*victim.extra_flags, EXISTING, only_itself]
        victim.spawn()
        wait_for_log(victim, "list all present members there")
        victim.terminate()
        victim.extra_flags.remove(only_itself)
        victim.spawn()
        assert_healthy(cluster.servers)
        assert value_of(victim, "key") == "kept"


def start_on_copy(server, owner):
    """Stops both, and starts `server` on a copy of the directory of `owner`. Returns its error."""
    write(owner, "key", "kept")
    for each in (server, owner):
        each.terminate()
    (server.directory / "data").rename(server.directory / "own")
    shutil.copytree(owner.directory / "data", server.directory / "data")
    error = failure_of(server)
    assert f"directory of another member, {owner.endpoint.name}" in error
    return error


@pytest.mark.ci
@pytest.mark.parametrize("remedy", ["own directory", "self-repair", "replacement"])
def test_a_member_recovers_from_a_start_on_anothers_directory(remedy):
    flags = [REJOIN] if remedy == "self-repair" else []
    with stable_cluster(NO_RECONFIG_CHECK, *flags) as cluster:
        leader, owner, victim = leader_first(cluster)
        start_on_copy(victim, owner)
        owner.start()
        (victim.directory / "data").rename(victim.directory / "copy")
        if remedy == "own directory":
            (victim.directory / "own").rename(victim.directory / "data")
        if remedy == "replacement":
            run_advice(leader, failure_of(victim), meanwhile=victim)
        else:
            victim.spawn()
        assert_healthy(cluster.servers)
        assert value_of(victim, "key") == "kept"
        assert id_of(leader, owner.endpoint.name) == owner.endpoint.member_id


@pytest.mark.parametrize("keeps_url", [True, False])
def test_a_member_moves_to_the_machine_of_another(keeps_url):
    """With five members, the others have a quorum for the change of the URL."""
    with stable_cluster(NO_RECONFIG_CHECK, size=3 if keeps_url else 5) as cluster:
        leader, owner, moved, *_ = leader_first(cluster)
        error = start_on_copy(moved, owner)
        moved.extra_flags = [*moved.extra_flags, re.search(r"--name=\w+", error)[0]]
        if keeps_url:
            for flag in ("--listen-peer-urls", "--initial-advertise-peer-urls"):
                moved.extra_flags.append(f"{flag}={owner.endpoint.peer_url}")
        else:
            assert "remove the member that has it now" in error
            run_advice(leader, f"`vardctl member remove {moved.endpoint.member_id}`")
            run_advice(leader, error.replace("URL`", f"{moved.endpoint.peer_url}`"))
        moved.start()
        write_with_retry(moved, "moved")
        assert value_of(moved, "key") == "kept"


def advice_of(server, check):
    """Returns what `vardctl check` advises for `check`, as soon as it has such advice."""
    arguments = ["--endpoints", server.endpoint.client_url, "check", "-o", "json"]
    advice = []

    def has_advice():
        findings = json.loads(run_with_environment(arguments, {}).out)["findings"]
        advice.extend(
            each["advice"] for each in findings if each["check"] == check and each["advice"]
        )
        return bool(advice)

    wait_until(has_advice, f"advice about {check}")
    return advice[0]


def restore_all_from(chosen, cluster, advice, backup):
    for server in cluster.alive():
        server.terminate()
    run(*advised(advice, "backup", DIR=chosen.directory / "data", FILE=backup))
    for server in cluster.servers:
        restore(server, backup, cluster.initial_cluster)
    cluster.start()


@pytest.mark.ci
def test_a_lost_quorum_is_restored_from_the_survivor(tmp_path):
    with stable_cluster() as cluster:
        survivor, *victims = leader_first(cluster)
        write(survivor, "key", "kept")
        for victim in victims:
            wipe(victim)
        restore_all_from(survivor, cluster, advice_of(survivor, "quorum"), tmp_path / "last")
        assert_healthy(cluster.servers)
        assert value_of(victims[0], "key") == "kept"


def test_without_a_majority_the_chosen_member_is_restored(tmp_path):
    with stable_cluster() as cluster:
        chosen, other, _ = leader_first(cluster)
        write(chosen, "key", "kept")
        v3.post_v3(chosen, "maintenance/alarm", action="ACTIVATE", alarm="CORRUPT", memberID="0")
        advice = advice_of(chosen, "data")
        restore_all_from(chosen, cluster, advice, tmp_path / "chosen")
        run_advice(chosen, advice)
        assert not v3.post_v3(chosen, "maintenance/alarm").get("alarms")
        assert_healthy(cluster.servers)
        assert value_of(other, "key") == "kept"


def test_two_voters_get_a_third():
    with stable_cluster() as cluster:
        leader, _, third = leader_first(cluster)
        name = third.endpoint.name
        wipe(third)
        run_advice(leader, f"`vardctl member remove {id_of(leader, name)}`")
        advice = advice_of(leader, "quorum")
        command = advice.replace("NAME PEER_URL", f"{name} {third.endpoint.peer_url}")
        run_advice(leader, command, meanwhile=third)
        assert_healthy(cluster.servers)


def test_a_learner_is_promoted():
    with stable_cluster() as cluster:
        leader, _, learner = leader_first(cluster)
        name = learner.endpoint.name
        wipe(learner)
        commands = (
            f"`vardctl member remove {id_of(leader, name)}`"
            f" `vardctl member add --learner {name} {learner.endpoint.peer_url}`"
        )
        run_advice(leader, commands, meanwhile=learner)
        run_advice(leader, advice_of(leader, "members"))
        assert_healthy(cluster.servers)


@pytest.mark.ci
def test_the_only_copy_is_salvaged(tmp_path):
    with start_server("vard") as server:
        write(server, "key", "kept")
        server.terminate()
        server.start()
        server.kill()
        (server.directory / "data/vard.db-wal").unlink()
        run(*advised(failure_of(server), "salvage", FILE=tmp_path / "salvaged"))
        restore(server, tmp_path / "salvaged")
        server.start()
        assert_healthy([server])
        assert value_of(server, "key") == "kept"


@pytest.mark.etcd
def test_a_wrong_peer_url_is_updated():
    unused = lease_port()
    with closing(Cluster("vard", 3, [STABLE_LEADER])) as cluster:
        cluster.start()
        leader, _, victim = leader_first(cluster)
        wrong = f"{victim.endpoint.member_id} http://127.0.0.1:{unused.port}"
        run_advice(leader, f"`vardctl member update {wrong}`")
        victim.kill()
        victim.spawn()
        wait_for_log(leader, "correct the URL with `vardctl member update`")
        commands = []

        def check():
            with vardctl(leader, "check") as process:
                output = " ".join(process.stdout.read().split())
            commands[:] = re.findall("`vardctl member update .*?`", output)
            return commands

        wait_until(check, "vardctl check advises an update")
        run_advice(leader, commands[0].replace("URL", victim.endpoint.peer_url))
        assert_healthy(cluster.servers)
    unused.release()
