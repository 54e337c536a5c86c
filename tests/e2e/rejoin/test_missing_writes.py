"""A member whose files have lost acknowledged writes says so, and a leftover WAL undoes none."""

import shutil

import pytest

from tests.harness.clients.v2 import get, list_keys, write
from tests.harness.servers.cluster import running_cluster
from tests.harness.servers.processes import start_server
from tests.harness.servers.repairs import REJOIN, assert_healthy, wait_for_log
from tests.harness.servers.stable_clusters import leader_first
from tests.harness.servers.transfers import cluster_created_by, only, run
from tests.harness.waiting import wait_until
from vard_http._storage.commit_record import read_record

MISSING = "its latest writes are missing"


def write_keys(server, numbers):
    for number in numbers:
        write(server, f"k{number}", "1")


def numbers_of(server):
    return sorted(int(key[1:]) for key in list_keys(server) if key.startswith("k"))


def kill_when_recorded(server):
    index = int(get(server, "/v2/keys?quorum=true").head.get("X-Raft-Index"))

    def is_recorded():
        record = read_record(server.directory / "data")
        return record is not None and record.position.entry_index >= index

    wait_until(is_recorded, "the commit record")
    server.kill()


def lose_half_of_the_wal(server, *, keeps_size):
    wal = server.directory / "data" / "vard.db-wal"
    content = wal.read_bytes()
    half = content[: len(content) // 2]
    wal.write_bytes(half.ljust(len(content), b"\0") if keeps_size else half)


@pytest.mark.ci
@pytest.mark.parametrize("keeps_size", [True, False], ids=["zeros", "cut off"])
def test_the_only_member_exits_and_salvage_saves_the_rest(keeps_size, tmp_path):
    with start_server("vard") as server:
        write_keys(server, range(100))
        kill_when_recorded(server)
        lose_half_of_the_wal(server, keeps_size=keeps_size)
        server.spawn()
        assert server.wait_end() == 1
        assert MISSING in server.log()
        source = ("--data-dir", server.directory / "data", tmp_path / "backup")
        assert MISSING in run("backup", *source, status=1)
        assert "the latest writes are missing" in run("salvage", *source)
    with cluster_created_by(1, "restore", tmp_path / "backup") as cluster:
        saved = numbers_of(only(cluster))
    assert 0 < len(saved) < 100
    assert saved == list(range(len(saved)))


def test_one_of_three_repairs_itself():
    with running_cluster("vard", 3, [REJOIN]) as cluster:
        leader, follower, other = leader_first(cluster)
        write_keys(leader, range(100))
        kill_when_recorded(follower)
        lose_half_of_the_wal(follower, keeps_size=True)
        follower.start()
        wait_for_log(follower, MISSING)
        assert_healthy([follower, leader, other])
        assert numbers_of(follower) == list(range(100))


@pytest.mark.ci
def test_a_copy_over_the_copy_of_a_running_member_has_all_writes():
    with start_server("vard") as server:
        data = server.directory / "data"
        write_keys(server, range(50))
        copy = shutil.copytree(
            data, server.directory / "copy", ignore=shutil.ignore_patterns("*.partial")
        )
        write_keys(server, range(50, 100))
        server.terminate()
        shutil.copytree(data, copy, dirs_exist_ok=True)
        shutil.rmtree(data)
        copy.rename(data)
        server.start()
        assert numbers_of(server) == list(range(100))
