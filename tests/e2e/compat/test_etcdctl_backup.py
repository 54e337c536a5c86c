"""`etcdctl backup`, which reads an etcd data directory and needs no server."""

from pathlib import Path

import pytest

from tests.e2e.compat.etcdctl import Command, Etcdctl, ctl
from tests.e2e.compat.etcdctl_commands import BACKUP, BACKUP_WITH_SEPARATE_WAL
from tests.harness.clients.v2 import value_of, write
from tests.harness.samples.backup_content import files
from tests.harness.servers.processes import start_server
from tests.harness.servers.transfers import cluster_created_by, only, run

pytestmark = pytest.mark.etcd


def _backup_command(line: str, data: Path, output: Path) -> Command:
    """Returns a command that reads `data` and writes to `backup` and `wal` below `output`."""
    return ctl(line.format(data=data, backup=output / "backup", wal=output / "wal"))


def test_backup_of_etcd_can_be_imported(tmp_path: Path) -> None:
    plain = tmp_path / "plain"
    split = tmp_path / "split"
    with start_server("etcd") as etcd:
        write(etcd, "k", "1")
        etcd.terminate()
        for line, output in ((BACKUP, plain), (BACKUP_WITH_SEPARATE_WAL, split)):
            output.mkdir()
            command = _backup_command(line, etcd.directory / "data", output)
            assert Etcdctl([etcd]).run(command).status == 0
    run("import", "--data-dir", split / "backup", "--wal-dir", split / "wal", "--into", plain / "n")
    with cluster_created_by(1, "import", "--data-dir", plain / "backup") as new:
        assert value_of(only(new), "k") == "1"


def test_backup_fails_on_a_vard_http_directory_and_leaves_it_unchanged(tmp_path: Path) -> None:
    with start_server("vard") as server:
        write(server, "k", "1")
        server.terminate()
        data = server.directory / "data"
        before = files(data)
        outcome = Etcdctl([server]).run(_backup_command(BACKUP, data, tmp_path))
        assert outcome.status == 1
        assert outcome.stderr[0].endswith(f"open {data}/member/snap: not a directory\n")
        assert files(data) == before
