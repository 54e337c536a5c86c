"""Somebody deletes, moves or replaces the files of a running member."""

import shutil
import time

import pytest

from tests.harness.clients import v3
from tests.harness.clients.v2 import get, list_keys, put, write, write_with_retry
from tests.harness.clients.vardctl import run
from tests.harness.servers.cluster import running_cluster
from tests.harness.servers.processes import start_server
from tests.harness.servers.repairs import REJOIN, assert_healthy, wait_for_log
from tests.harness.servers.stable_clusters import leader_first
from tests.harness.servers.transfers import cluster_created_by, only
from tests.harness.waiting import wait_until

SUSPENDED = "do not stop this member"
REJECTION = "data files were deleted"


def empty(data):
    for path in data.iterdir():
        path.unlink()


def replace_by_copy(data):
    copy = shutil.copytree(data, data.with_name("copy"))
    shutil.rmtree(data)
    copy.rename(data)


def write_until_rejected(server):
    acknowledged = set()

    def is_rejected():
        key = f"k{len(acknowledged)}"
        with server.connect() as connection:
            response = put(connection, key, "1")
        if response.status == 201:
            acknowledged.add(key)
        return REJECTION.encode() in response.body

    wait_until(is_rejected, "a rejected write")
    return acknowledged


def keys_of(server):
    return {key.lstrip("/") for key in list_keys(server)}


@pytest.mark.ci
@pytest.mark.parametrize("slip", [empty, shutil.rmtree, replace_by_copy])
def test_the_only_member_rejects_writes_and_gives_a_backup(slip, tmp_path):
    large = "x" * 600_000
    flags = ["--bcrypt-cost=4", "--snapshot-count=5", "--unauthenticated-api=v2"]
    with start_server("vard", flags) as server:
        for key in "abc":
            v3.put(server, key, large)
        v3.enable_auth(server)
        server.restart()  # The values are now only on the disk.
        token = v3.log_in(server, "root")
        slip(server.directory / "data")
        acknowledged = write_until_rejected(server)

        assert SUSPENDED in server.log()
        assert REJECTION in v3.post_v3(server, "kv/put", token=token, key="YQ==")["error"]
        for path in ("/health", "/readyz"):
            assert get(server, path).status == 503
        for path in ("/health?serializable=true", "/livez", "/metrics"):
            assert get(server, path).status == 200
        assert REJECTION in " ".join(run(server, "check").out.split())
        assert get(server, "/vard/backup").status == 401
        saved = run(server, "--user", "root:root", "backup", str(tmp_path / "last.backup"))
        assert saved.status == 0, saved.err
    with cluster_created_by(1, "restore", tmp_path / "last.backup") as cluster:
        restored = only(cluster)
        listed = run(restored, "--user", "root:root", "--v2", "ls").out
        assert {key.lstrip("/") for key in listed.split()} == acknowledged
        assert v3.get(restored, "a", token=v3.log_in(restored, "root")) == large


def test_a_member_resumes_when_its_directory_is_back():
    with start_server("vard") as server:
        moved = (server.directory / "data").rename(server.directory / "moved")
        acknowledged = write_until_rejected(server)
        moved.rename(server.directory / "data")
        write_with_retry(server, "later")
        server.restart()
        assert keys_of(server) == {*acknowledged, "later"}


def test_a_deleted_wal_loses_nothing():
    with start_server("vard") as server:
        write(server, "before", "1")
        (server.directory / "data" / "vard.db-wal").unlink()
        write(server, "during", "1")
        wait_for_log(server, "saved from the open file")
        write(server, "after", "1")
        server.restart()
        assert keys_of(server) == {"before", "during", "after"}


@pytest.mark.ci
def test_one_of_three_exits_and_says_how_to_replace_it():
    with running_cluster("vard", 3) as cluster:
        leader, follower, _ = leader_first(cluster)
        empty(follower.directory / "data")
        assert follower.wait_end() == 1
        assert "add it again" in follower.log()
        write_with_retry(leader, "after")


def test_one_of_three_repairs_itself():
    with running_cluster("vard", 3, [REJOIN]) as cluster:
        leader = cluster.leader()
        write(leader, "before", "1")
        empty(leader.directory / "data")
        wait_for_log(leader, "it will rejoin the cluster")
        assert_healthy([leader, *(each for each in cluster.servers if each is not leader)])
        leader.restart()
        assert "before" in keys_of(leader)


def test_a_backup_is_possible_after_all_three_are_deleted(tmp_path):
    with running_cluster("vard", 3, [REJOIN]) as cluster:
        leader = cluster.leader()
        write(leader, "before", "1")
        for server in cluster.servers:
            empty(server.directory / "data")
        for server in cluster.servers:
            wait_for_log(server, SUSPENDED)
        time.sleep(7)  # A member beside a working quorum would have given its files up by now.
        assert not any("will rejoin" in server.log() for server in cluster.servers)
        assert run(leader, "--no-sync", "backup", str(tmp_path / "last.backup")).status == 0
    with cluster_created_by(1, "restore", tmp_path / "last.backup") as restored:
        assert keys_of(only(restored)) == {"before"}
