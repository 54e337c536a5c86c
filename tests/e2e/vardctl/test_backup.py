"""Tests that run `vardctl backup` against a running member and on stopped data directories."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.clients.vardctl import run, run_with_environment
from tests.harness.samples.backup_content import replayed, tree_json, unpack
from tests.harness.servers.cluster import Cluster
from tests.harness.servers.processes import Server, start_server
from tests.harness.servers.transfers import only
from vard_http._backup.archive_content import read_backup
from vard_http._backup.stopped_member import read_member


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    with start_server("vard") as running:
        yield running


@pytest.mark.ci
def test_running_member_is_backed_up_to_a_file(server: Server, tmp_path: Path) -> None:
    run(server, "set", "k", "1")
    file = tmp_path / "backup"
    result = run(server, "backup", str(file))
    assert (result.status, result.out) == (0, "")
    assert f"index {read_backup(file).store.index}," in result.err


def test_copied_data_directory_starts_a_new_cluster(tmp_path: Path) -> None:
    cluster = Cluster("vard", 1)
    try:
        with start_server("vard") as server:
            run(server, "set", "k", "1")
            source = server.directory / "data"
            target = only(cluster).directory / "data"
            flags = ["backup", "--data-dir", str(source), "--backup-dir", str(target)]
            assert "in use by process" in run_with_environment(flags, {}).err
            server.terminate()
            result = run_with_environment(flags, {})
            assert (result.status, result.out) == (0, "")
            assert read_member(target).cluster_id != read_member(source).cluster_id
        cluster.start()
        assert run(only(cluster), "get", "k").out == "1\n"
    finally:
        cluster.close()


def test_etcd_data_directory_is_converted(tmp_path: Path) -> None:
    source = unpack("single", tmp_path / "etcd")
    target = tmp_path / "made"
    result = run_with_environment(
        ["backup", "--data-dir", str(source), "--backup-dir", str(target)], {}
    )
    assert (result.status, result.out) == (0, "")
    original = replayed(source).store
    assert tree_json(read_member(target).store) == tree_json(original)


@pytest.mark.parametrize(
    ("arguments", "reason"),
    [
        ([], "Give a FILE, or --data-dir and --backup-dir"),
        (["--data-dir", "a"], "Give a FILE, or --data-dir and --backup-dir"),
        (["f", "--data-dir", "a", "--backup-dir", "b"], "Give a FILE"),
        (
            ["--data-dir", "a", "--backup-dir", "b", "--backup-wal-dir", "c"],
            "--backup-wal-dir is not supported",
        ),
        (["--data-dir", "/none", "--backup-dir", "b"], "/none"),
    ],
)
def test_invalid_arguments_are_rejected(arguments: list[str], reason: str) -> None:
    result = run_with_environment(["backup", *arguments], {})
    assert (result.status, result.out) == (1, "")
    assert reason in result.err
