"""Members start with etcd's flags on etcd's directories, and follow the advice if they cannot."""

import contextlib
import json
import os
import shutil
import subprocess

import pytest

from tests.e2e.migration.replacement import (
    checksums,
    data_of,
    replace_program,
    return_to_etcds_files,
    start_as,
    stopped_etcd,
)
from tests.harness.clients import v2, v3
from tests.harness.clients.etcd_tools import etcdctl
from tests.harness.servers.cluster import running_cluster
from tests.harness.servers.membership import members
from tests.harness.servers.processes import Server, start_server
from tests.harness.servers.repairs import (
    REJOIN,
    assert_healthy,
    damage,
    failure_of,
    force,
    learners,
    wait_for_log,
)
from tests.harness.servers.stable_clusters import STABLE_LEADER, leader_first
from tests.harness.servers.transfers import AS_ROOT, cluster_created_by, data_dirs, enable_auth, run
from tests.harness.waiting import wait_until
from vard_http.embed import Server as EmbeddedServer

pytestmark = pytest.mark.etcd

NO_RECONFIG_CHECK = "--strict-reconfig-check=false"


@contextlib.contextmanager
def stopped_cluster():
    """Yields three members. The last one lacks the key, which the others have acknowledged."""
    with running_cluster("etcd", 3, [STABLE_LEADER]) as cluster:
        servers = leader_first(cluster)
        servers[-1].kill()
        v2.write(servers[0], "key", "old")
        v3.put(servers[0], "key", "old")
        for server in servers[:-1]:
            server.kill()
        yield servers


def assert_serves(server, value="old"):
    server.wait_ready()
    assert (v2.value_of(server, "key", quorum=True), v3.get(server, "key")) == (value, value)


@pytest.mark.ci
def test_a_cluster_serves_etcds_data_with_its_members_and_leaves_its_files_until_a_write():
    with stopped_cluster() as servers:
        before = [checksums(server) for server in servers]
        replace_program(servers)
        for server in servers:
            assert_serves(server)
        listed = {(each["id"], each["name"], *each["peerURLs"]) for each in members(servers[0])}
        endpoints = [server.endpoint for server in servers]
        assert listed == {(each.member_id, each.name, each.peer_url) for each in endpoints}
        servers[0].restart()
        assert_serves(servers[0])
        assert [checksums(server) for server in servers] == before
        assert_healthy(servers)
        for server in servers:
            wait_until((data_of(server) / "member").is_file, "the write has outdated etcd's files")


def test_watches_ttls_leases_and_both_apis_passwords_continue():
    with start_server("etcd", ["--bcrypt-cost=4"]) as server:
        index = v2.write(server, "_hidden/key", "1", ttl=6000)
        v3.post_v3(server, "lease/grant", ID="7", TTL="6000")
        revision = v3.put(server, "a", "1", lease="7")
        v3.put(server, "a", "2", lease="7")
        v3.enable_auth(server)
        enable_auth(server)
        server.kill()
        start_as("vard", server)
        watch = f"/v2/keys/_hidden/key?wait=true&waitIndex={index}"
        assert "expiration" in json.loads(v2.get(server, watch, AS_ROOT).body)["node"]
        assert v2.get(server, "/v2/auth/users/ann").status == 401
        assert v2.get(server, "/v2/auth/users/ann", AS_ROOT).status == 200
        assert "error" in v3.post_v3(server, "kv/range", key=v3.to_base64("a"))
        token = v3.log_in(server, "u")
        assert v3.get(server, "a", revision=revision, token=token) == "1"
        lease = v3.post_v3(server, "lease/timetolive", ID="7", keys=True, token=token)
        assert lease["keys"] == [v3.to_base64("a")]


@pytest.mark.ci
@pytest.mark.parametrize("kept", ["etcd's", "ours"])
def test_after_etcd_has_run_again_the_user_chooses_a_store(kept):
    with stopped_etcd() as server:
        start_as("vard", server)
        start_as("etcd", server)
        assert_serves(server)
        v2.write(server, "key", "new")
        v3.put(server, "key", "new")
        server.terminate()
        server.kind = "vard"
        data = data_of(server)
        failure = failure_of(server)
        assert f"move {data}/member away" in failure
        assert f"move {data}/vard.db* away" in failure
        for path in data.glob("member" if kept == "ours" else "vard.db*"):
            path.rename(server.directory / path.name)
        server.start()
        assert_serves(server, "old" if kept == "ours" else "new")


def test_a_member_waits_while_etcd_runs():
    with start_server("etcd") as etcd, Server("vard", etcd.endpoint) as server:
        server.extra_flags = (f"--data-dir={data_of(etcd)}",)
        server.spawn()
        wait_for_log(server, "etcd still runs")
        v2.write(etcd, "key", "old")
        v3.put(etcd, "key", "old")
        etcd.terminate()
        assert_serves(server)


def test_a_missing_member_is_waited_for_or_left_out_by_an_import():
    with stopped_cluster() as (missing, latest, lagging):
        for server in (latest, lagging):
            server.kind = "vard"
            server.spawn()
        names = sorted(server.endpoint.name for server in (latest, lagging))
        wait_for_log(lagging, f"with the directories of {', '.join(names)}")
        assert f"start vard-http at {missing.endpoint.peer_url}" in lagging.log()
        for server in (latest, lagging):
            server.terminate()
            assert not (data_of(server) / "vard.db").exists()
        with cluster_created_by(2, "import", *data_dirs([lagging, latest])) as cluster:
            assert_serves(cluster.servers[1])


def test_empty_members_do_not_outvote_the_one_with_etcds_data():
    with stopped_cluster() as servers:
        for server in servers[1:]:
            data_of(server).rename(server.directory / "elsewhere")
        for server in servers:
            server.kind = "vard"
            server.spawn()
        for server in servers[1:]:
            wait_for_log(server, "has etcd's data")
        for server in servers[1:]:
            server.terminate()
            (server.directory / "elsewhere").rename(data_of(server))
            server.spawn()
        for server in servers:
            assert_serves(server)


def tear_log(server):
    (log,) = data_of(server).glob("member/wal/*.wal")
    end = -(-len(log.read_bytes().rstrip(b"\0")) // 8) * 8
    with log.open("r+b") as file:
        file.seek(end)
        file.write((4096).to_bytes(8, "little") + b"half of a record")


@pytest.mark.parametrize("remedy", ["etcd", "import"])
def test_a_torn_log_is_repaired_by_etcd_or_imported_at_a_risk(remedy, tmp_path):
    with stopped_etcd() as server:
        tear_log(server)
        server.kind = "vard"
        assert "may lack acknowledged writes" in failure_of(server)
        if remedy == "etcd":
            start_as("etcd", server)
        else:
            directories = ("--data-dir", data_of(server), "--into", tmp_path / "new")
            run("import", *directories, status=1)
            run("import", *directories, "--allow-loss")
            server.extra_flags = (f"--data-dir={tmp_path / 'new'}",)
        start_as("vard", server)
        assert_serves(server)


def test_one_torn_log_of_three_is_no_obstacle():
    with stopped_cluster() as servers:
        tear_log(servers[0])
        replace_program(servers)
        assert_serves(servers[0])


def run_without_data_dir(server, working_directory):
    words_of = server.command

    def command():
        words = words_of()
        at = words.index("--data-dir")
        return ["env", "-C", str(working_directory), *words[:at], *words[at + 2 :]]

    server.command = command


def test_a_default_directory_does_not_hide_later_writes_in_the_other(tmp_path):
    with Server("vard") as server:
        run_without_data_dir(server, tmp_path)
        server.start()
        start_as("etcd", server)
        server.terminate()
        server.kind = "vard"
        assert "two data directories" in failure_of(server)


def test_a_cluster_that_has_grown_since_keeps_its_founder_from_importing_again():
    with stopped_etcd() as founder, Server("vard") as joiner:
        start_as("vard", founder)
        url = joiner.endpoint.peer_url
        v3.post_v3(founder, "cluster/member/add", peerURLs=[url])
        cluster = f"--initial-cluster=default={founder.endpoint.peer_url},joiner={url}"
        joiner.extra_flags = ("--name=joiner", cluster, "--initial-cluster-state=existing")
        joiner.spawn()
        wait_until(lambda: all(each["name"] for each in members(founder)), "the joiner has started")
        founder.kill()
        return_to_etcds_files(founder)
        for path in data_of(founder).glob("vard.db*"):
            path.unlink()
        founder.extra_flags = (cluster, "--initial-cluster-state=existing")
        founder.spawn()
        wait_for_log(founder, "already has data of its own")


def test_etcds_default_directory_and_its_wal_directory_are_found(tmp_path):
    with Server("etcd", extra_flags=[f"--wal-dir={tmp_path / 'wal'}"]) as server:
        run_without_data_dir(server, tmp_path)
        server.start()
        v2.write(server, "key", "old")
        v3.put(server, "key", "old")
        for _ in range(2):
            start_as("vard", server)
            assert_serves(server)
        assert sorted(os.listdir(tmp_path)) == ["default.etcd", "wal"]
        start_as("etcd", server)
        server.terminate()
        server.kind = "vard"
        assert "there are two stores" in failure_of(server)


def test_directories_that_etcds_tool_has_restored_are_served(tmp_path):
    with running_cluster("etcd", 3, [STABLE_LEADER]) as cluster:
        first = cluster.servers[0]
        revision = v3.put(first, "key", "saved")
        etcdctl("--endpoints", first.endpoint.client_url, "snapshot", "save", tmp_path / "s.db")
        for server in cluster.servers:
            server.kill()
            shutil.rmtree(data_of(server))
            etcdctl(
                *("snapshot", "restore", tmp_path / "s.db", f"--data-dir={data_of(server)}"),
                f"--name={server.endpoint.name}",
                f"--initial-cluster={cluster.initial_cluster}",
                f"--initial-advertise-peer-urls={server.endpoint.peer_url}",
            )
        replace_program(cluster.servers)
        assert_healthy(cluster.servers)
        assert v3.get(first, "key") == "saved"
        assert v3.put(first, "key", "next") == revision + 1


def test_a_cluster_that_has_shrunk_to_one_member_starts_and_a_removed_member_does_not():
    with running_cluster("etcd", 2, [STABLE_LEADER, NO_RECONFIG_CHECK]) as cluster:
        kept, removed = leader_first(cluster)
        v2.write(kept, "key", "old")
        v3.put(kept, "key", "old")
        etcdctl(
            "--endpoints", kept.endpoint.client_url, "member", "remove", removed.endpoint.member_id
        )
        removed.wait_end()
        start_as("vard", kept)
        assert_serves(kept)
        removed.kind = "vard"
        removed.spawn()
        wait_for_log(removed, f"move {data_of(removed)}/member away")
        assert_healthy([kept])


def test_a_learner_stays_one():
    with start_server("etcd", [NO_RECONFIG_CHECK]) as voter, Server("etcd") as learner:
        url = learner.endpoint.peer_url
        v3.post_v3(voter, "cluster/member/add", peerURLs=[url], isLearner=True)
        learner.extra_flags = (
            "--name=learner",
            f"--initial-cluster=default={voter.endpoint.peer_url},learner={url}",
            "--initial-cluster-state=existing",
        )
        learner.spawn()
        wait_until(lambda: "name" in learners(voter)[0], "the learner has started")
        v3.put(voter, "key", "old")
        for server in (learner, voter):
            server.kill()
        replace_program([learner, voter])
        wait_until(lambda: v3.get(learner, "key", serializable=True), "the learner has the key")
        assert [each["name"] for each in learners(voter)] == ["learner"]


def test_a_learner_that_has_never_started_is_not_waited_for_and_can_join():
    with start_server("etcd", [NO_RECONFIG_CHECK]) as voter, Server("vard") as learner:
        url = learner.endpoint.peer_url
        v3.post_v3(voter, "cluster/member/add", peerURLs=[url], isLearner=True)
        v3.put(voter, "key", "old")
        start_as("vard", voter)
        assert len(learners(voter)) == 1
        assert (data_of(voter) / "member").is_dir()
        v3.put(voter, "key", "new")
        wait_until((data_of(voter) / "member").is_file, "the write has outdated etcd's files")
        learner.extra_flags = (
            "--name=learner",
            f"--initial-cluster=default={voter.endpoint.peer_url},learner={url}",
            "--initial-cluster-state=existing",
        )
        learner.spawn()
        wait_for_log(learner, "serving HTTP")
        wait_until(lambda: v3.get(learner, "key", serializable=True) == "new", "it has the key")


@pytest.mark.parametrize("moved", [0, 1, 2])
def test_a_member_may_have_a_new_peer_url_that_only_the_flags_know(moved):
    with stopped_cluster() as servers, Server("vard") as address:
        url = address.endpoint.peer_url
        urls = {server.endpoint.name: server.endpoint.peer_url for server in servers}
        urls[servers[moved].endpoint.name] = url
        for server in servers:
            server.extra_flags += ("--initial-cluster=" + ",".join(map("=".join, urls.items())),)
        servers[moved].extra_flags += (
            f"--listen-peer-urls={url}",
            f"--initial-advertise-peer-urls={url}",
        )
        replace_program(servers)
        for server in servers:
            assert_serves(server)
        assert {each["peerURLs"][0] for each in members(servers[0])} == set(urls.values())


@pytest.mark.parametrize("with_v3", [False, True])
@pytest.mark.parametrize("snapshot_count", [5, 100_000])
def test_a_copy_by_etcdctl_backup_starts_once_it_is_forced(snapshot_count, with_v3):
    with running_cluster("etcd", 3, [f"--snapshot-count={snapshot_count}"]) as cluster:
        first = cluster.servers[0]
        for number in range(12):
            v3.put(first, "key", str(number))
            v2.write(first, "key", str(number))
        served = v2.list_keys(first)
        for server in cluster.servers:
            server.terminate()
        with Server("vard") as server:
            command = ["backup", "--data-dir", data_of(first), "--backup-dir", data_of(server)]
            environment = os.environ | {"ETCDCTL_API": "2"}
            subprocess.run(
                ["etcdctl", *command, *["--with-v3"] * with_v3], env=environment, check=True
            )
            if snapshot_count > 5:
                assert "start on it once with --force-new-cluster" in failure_of(server)
            force(server)
            # Without a snapshot, the copy lacks the indexes that etcd's members have used up.
            assert v2.value_of(server, "key") == served["key"][0]
            assert v3.get(server, "key") == ("11" if with_v3 else None)
            assert_healthy([server])
            server.restart()


def test_what_a_failed_join_has_left_is_no_data():
    with Server("etcd") as server, Server("etcd") as absent:
        cluster = f"default={server.endpoint.peer_url},absent={absent.endpoint.peer_url}"
        server.extra_flags = (f"--initial-cluster={cluster}", "--initial-cluster-state=existing")
        server.spawn()
        assert server.wait_end() != 0
        assert (data_of(server) / "member/snap/db").exists()
        server.extra_flags = ()
        start_as("vard", server)
        v2.write(server, "key", "new")
        server.restart()
        assert v2.value_of(server, "key") == "new"


def test_a_missing_log_is_an_error_until_the_data_is_imported(tmp_path):
    with stopped_etcd(f"--wal-dir={tmp_path / 'wal'}") as server:
        server.kind = "vard"
        (tmp_path / "wal").rename(tmp_path / "unmounted")
        assert f"there is no {tmp_path / 'wal'}" in failure_of(server)
        (tmp_path / "unmounted").rename(tmp_path / "wal")
        server.start()
        for deleted in (tmp_path / "wal", data_of(server) / "member"):
            shutil.rmtree(deleted)
            server.restart()
            assert_serves(server)


def test_machines_that_etcd_has_served_as_separate_stores_say_so():
    with stopped_etcd() as first, Server("vard") as second, Server("vard") as address:
        shutil.copytree(data_of(first), data_of(second))
        urls = (address.endpoint.peer_url, second.endpoint.peer_url)
        for server, name, url in zip((first, second), "ab", urls, strict=True):
            server.kind = "vard"
            flags = (
                f"--name={name}",
                f"--listen-peer-urls={url}",
                f"--initial-advertise-peer-urls={url}",
            )
            server.extra_flags = (*flags, "--initial-cluster=a={},b={}".format(*urls))
            assert "as a store of its own" in failure_of(server)
            server.extra_flags = (*flags, f"--initial-cluster={name}={url}")
        for server in (first, second):
            server.start()
            assert_serves(server)


def test_force_new_cluster_continues_with_one_directory():
    with stopped_cluster() as (survivor, *_):
        survivor.extra_flags = (*survivor.extra_flags, "--force-new-cluster")
        replace_program([survivor])
        assert_serves(survivor)
        assert_healthy([survivor])


def test_a_forgotten_force_flag_yields_to_a_later_log():
    with stopped_cluster() as (*others, lagging):
        for server in others:
            server.kind = "vard"
            server.spawn()
            wait_for_log(server, "must compare")
        flags = lagging.extra_flags
        lagging.kind = "vard"
        lagging.extra_flags = (*flags, "--force-new-cluster")
        assert "has a later log" in failure_of(lagging)
        lagging.extra_flags = flags
        lagging.spawn()
        assert_serves(lagging)


def test_a_member_that_loses_its_own_data_does_not_return_to_etcds():
    with stopped_cluster() as servers:
        for server in servers:
            server.extra_flags = (*server.extra_flags, REJOIN)
        replace_program(servers)
        v2.write_with_retry(servers[0], "key", "new")
        v3.put(servers[0], "key", "new")
        damaged, emptied, _ = servers
        damage(damaged)
        damaged.start()
        assert_healthy(servers)
        emptied.terminate()
        return_to_etcds_files(emptied)
        for path in data_of(emptied).glob("vard.db*"):
            path.unlink()
        emptied.spawn()
        wait_for_log(emptied, f"move {data_of(emptied)}/member away")
        emptied.kill()
        shutil.rmtree(data_of(emptied) / "member")
        emptied.start()
        assert_healthy(servers)
        assert_serves(emptied, "new")


def test_the_only_member_does_not_return_to_etcds_data_if_its_database_is_missing():
    with stopped_etcd() as server:
        start_as("vard", server)
        v2.write(server, "key", "new")
        server.terminate()
        return_to_etcds_files(server)
        (data_of(server) / "vard.db").unlink()
        assert "has had data of its own" in failure_of(server)


def test_an_embedded_server_starts_on_etcds_data():
    with stopped_etcd() as etcd, EmbeddedServer(data_dir=data_of(etcd)) as server:
        assert etcdctl("--endpoints", server.endpoint, "get", "key").split() == ["key", "old"]
