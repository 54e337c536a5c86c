"""`vardctl backup`, on a running node and on stopped members."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.cluster.transfers import only
from tests.ctl.in_process import run, run_with_environment
from tests.harness.cluster import Cluster
from tests.harness.processes import Server, start_server
from tests.unit.backup.support import tree_json, unpack
from vard_http.backup.archive import read_backup
from vard_http.backup.etcd import read_data_directory
from vard_http.backup.stopped_member import read_member


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    with start_server("vard") as running:
        yield running


def test_a_running_node_is_backed_up_to_a_file(server: Server, tmp_path: Path) -> None:
    run(server, "set", "k", "1")
    file = tmp_path / "backup"
    ran = run(server, "backup", str(file))
    assert (ran.status, ran.out) == (0, "")
    assert f"index {read_backup(file).store.index}," in ran.err


def test_a_data_directory_begins_another_cluster(tmp_path: Path) -> None:
    cluster = Cluster("vard", 1)
    try:
        with start_server("vard") as server:
            run(server, "set", "k", "1")
            source = server.directory / "data"
            target = only(cluster).directory / "data"
            flags = ["backup", "--data-dir", str(source), "--backup-dir", str(target)]
            assert "in use by process" in run_with_environment(flags, {}).err
            server.terminate()
            ran = run_with_environment(flags, {})
            assert (ran.status, ran.out) == (0, "")
            assert read_member(target).cluster_id != read_member(source).cluster_id
        cluster.start()
        assert run(only(cluster), "get", "k").out == "1\n"
    finally:
        cluster.close()


def test_a_data_directory_of_etcd_becomes_one_of_ours(tmp_path: Path) -> None:
    source, target = unpack("single", tmp_path / "etcd"), tmp_path / "made"
    ran = run_with_environment(
        ["backup", "--data-dir", str(source), "--backup-dir", str(target)], {}
    )
    assert (ran.status, ran.out) == (0, "")
    there = read_data_directory(source).store
    assert tree_json(read_member(target).store) == tree_json(there)


@pytest.mark.parametrize(
    ("arguments", "reason"),
    [
        ([], "Give a FILE, or --data-dir and --backup-dir"),
        (["--data-dir", "a"], "Give a FILE, or --data-dir and --backup-dir"),
        (["f", "--data-dir", "a", "--backup-dir", "b"], "Give a FILE"),
        (
            ["--data-dir", "a", "--backup-dir", "b", "--backup-wal-dir", "c"],
            "--backup-wal-dir is not for",
        ),
        (["--data-dir", "/none", "--backup-dir", "b"], "/none"),
    ],
)
def test_what_backup_refuses(arguments: list[str], reason: str) -> None:
    ran = run_with_environment(["backup", *arguments], {})
    assert (ran.status, ran.out) == (1, "")
    assert reason in ran.err
