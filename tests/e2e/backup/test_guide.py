"""Follows the advice in docs/guides/backups.md that no message prints."""

import shutil
from contextlib import closing

import pytest

from tests.harness.clients import v3
from tests.harness.clients.vardctl import run_with_environment
from tests.harness.servers.backups import (
    inspect,
    keys,
    new_key,
    put,
    rejection,
    restored,
    ship,
    wait_until_shipped,
)
from tests.harness.servers.cluster import Cluster
from tests.harness.servers.disks import small_disk
from tests.harness.servers.transfers import run
from tests.harness.waiting import wait_until
from vard_http.client import Client
from vard_http.embed import Server

BUMP = ("--bump-revision", 1_000_000_000, "--mark-compacted")
MB = 1_000_000


def raft_index_of(file):
    return int(file.name.split("-")[3])


def test_a_purged_value_is_erased_with_the_files_before_the_next_full_backup(member, location):
    with member() as server:
        ship(server, "a")
        put(server, "secret", "to be erased")
        put(server, "secret", "replaced")
        for command in (["compact"], ["history", "purge", "secret"]):
            result = run_with_environment(["--endpoints", server.endpoint, *command, "--yes"], {})
            assert result.status == 0, result.err
        ship(server, "b")
    with member(backup_interval="100ms", backup_keep=1000) as server:
        full = wait_until(lambda: min(location.glob("*-full-*-r5-*"), default=None))
        ship(server, "c")

    def files_with_the_value():
        return [file for file in location.iterdir() if b"to be erased" in file.read_bytes()]

    assert files_with_the_value()
    for file in list(location.iterdir()):
        if raft_index_of(file) < raft_index_of(full):
            file.unlink()
    assert files_with_the_value() == []
    assert keys(location) == "abcsecret"
    inspect(location)


def test_after_a_change_of_keys_a_restore_takes_both(member, location, tmp_path):
    old, new = tmp_path / "old.key", tmp_path / "new.key"
    with member(backup_recipient=[new_key(old)]) as server:
        ship(server, "a")
    with member(backup_recipient=[new_key(new)]) as server:
        ship(server, "b")
    assert keys(location, "--identity", old, "--identity", new) == "ab"
    rejection(location, "--identity", old)


def test_inspect_finds_damage_in_an_older_backup(location):
    location.mkdir()
    with Server() as server:
        for key in "abc":
            put(server, key)
            run("backup", "--endpoint", server.endpoint, location)
    inspect(location)
    oldest = min(location.iterdir())
    content = bytearray(oldest.read_bytes())
    content[-20] ^= 1
    oldest.write_bytes(content)
    assert oldest.name in str(inspect(location, status=1))


def test_a_v2_key_whose_ttl_has_passed_is_deleted_at_the_start(clock, tmp_path):
    with Server() as server, Client([server.endpoint]) as client:
        client.set("mortal", "x", ttl=3600)
        client.set("kept", "x")
        run("backup", "--endpoint", server.endpoint, tmp_path / "file")
    assert set(restored(tmp_path / "file")["v2"]) == {"mortal", "kept"}
    run("restore", tmp_path / "file", "--data-dir", tmp_path / "new")
    clock.offset_ns = 7200 * 10**9
    with Server(data_dir=tmp_path / "new") as server, Client([server.endpoint]) as client:
        wait_until(lambda: [node.key for node in client.get("/").node.nodes] == ["/kept"])


@pytest.mark.parametrize("is_continuous", [False, True])
def test_a_restore_fits_on_a_disk_of_twice_the_data_plus_100_mib(
    is_continuous, member, location, tmp_path
):
    megabytes = 150  # A third copy would not fit.
    with member() as server:
        ship(server, "")
        for number in range(megabytes):
            put(server, str(number), "v" * MB)
        ship(server, "")
        run("backup", "--endpoint", server.endpoint, tmp_path / "file")
    (tmp_path / "disk").mkdir()
    with small_disk(tmp_path / "disk", 2 * megabytes * MB + (100 << 20)) as disk:
        run("restore", location if is_continuous else tmp_path / "file", "--data-dir", disk)


def test_a_member_that_is_restored_late_from_the_same_state_joins(location):
    flags = ["--auto-rejoin", f"--backup-dir={location}", "--backup-continuous"]
    with closing(Cluster("vard", 3, flags)) as cluster:
        first, second, late = cluster.servers

        def restore(server):
            data = server.directory / "data"
            shutil.rmtree(data)
            members = ("--name", server.endpoint.name, "--initial-cluster", cluster.initial_cluster)
            timeline = ("--cluster", original["timeline"])
            run("restore", location, *timeline, *BUMP, "--data-dir", data, *members)

        cluster.start()
        v3.put(cluster.leader(), "key", "saved")
        wait_until_shipped(cluster.leader().endpoint.client_url)
        for server in cluster.servers:
            server.kill()
        (original,) = inspect(location)["backups"]
        for server in (first, second):
            restore(server)
        first.spawn()
        second.start()
        wait_until(lambda: len(inspect(location)["backups"]) == 2, "the new cluster has a backup")

        restore(late)
        late.start()
        assert v3.get(late, "key") == "saved"
