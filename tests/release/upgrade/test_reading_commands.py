"""A command that only reads leaves the directory of every release as it was."""

import shutil
import subprocess
import sys
import tempfile
from unittest import mock

import pytest
from pyrage import x25519

from loadtest.releases import LAST_RELEASE, VERSIONS, unpack
from tests.harness.clients.vardctl import run as vardctl
from tests.harness.samples.release_content import FLAGS, expected_content, summarize
from tests.harness.servers.namespaces import needs_namespaces
from tests.harness.servers.processes import Server, start_server
from tests.harness.servers.read_only import ONLY_ONE_WRITABLE
from tests.harness.servers.transfers import cluster_created_by, only, run
from vard_http._cli.main import SUBCOMMANDS

READING = {
    "backup --data-dir {data} {out}/plain.backup": 0,
    "backup --data-dir {data} --reset-root {out}/reset.backup": 0,
    "salvage --data-dir {data} {out}/salvaged.backup": 0,
    "salvage --data-dir {data} --allow-gaps {out}/gaps.backup": 0,
    "inspect {data}": 0,
    "inspect {data}/vard.db --log": 0,
    "inspect {data} --sqlite {out}/plain.db": 0,
    # These take no data directory of ours, but an operator may try.
    "restore {data} --data-dir {out}/restored": 1,
    "restore {data}/vard.db --data-dir {out}/restored": 1,
    "import --data-dir {data} --into {out}/imported": 1,
}
"""Maps each command line to its exit status."""


def image(directory):
    """The directory's own time exposes a file that was created and deleted again."""
    paths = (directory, *directory.rglob("*"))
    return {path: (path.stat().st_mtime_ns, path.is_file() and path.read_bytes()) for path in paths}


@pytest.mark.ci
def test_every_command_is_tried():
    modules = ("vard_http._cli.backup:", "vard_http._cli.inspect:")
    commands = {name for name, path in SUBCOMMANDS.items() if path.startswith(modules)}
    assert {line.split()[0] for line in READING} == commands


@pytest.mark.ci
@pytest.mark.parametrize("ending", ["killed", "stopped"])
@pytest.mark.parametrize("version", VERSIONS)
def test_no_byte_changes(version, ending, tmp_path, monkeypatch):
    monkeypatch.setattr("getpass.getpass", lambda _: "new")
    with Server("vard", extra_flags=FLAGS) as old:
        data = unpack(version, old.directory, ending) / "data"
        assert (data / "vard.db-wal").exists() == (ending == "killed")
        before = image(data)
        for line, status in READING.items():
            run(*line.format(data=data, out=tmp_path).split(), status=status)
            assert image(data) == before, line
        copied = vardctl(old, "backup", f"--data-dir={data}", f"--backup-dir={tmp_path}/copy")
        assert copied.status == 0, copied.err
        assert image(data) == before
        assert not list(tmp_path.glob(".*"))
    with cluster_created_by(1, "restore", tmp_path / "plain.backup") as restored:
        assert summarize(only(restored), version) == expected_content(version)


@pytest.fixture
def data(tmp_path):
    return unpack(LAST_RELEASE, tmp_path, "killed") / "data"


@needs_namespaces
@pytest.mark.parametrize("command", ["backup", "salvage"])
def test_only_the_directory_of_the_backup_has_to_be_writable(command, data, tmp_path):
    out = tmp_path / "out"
    out.mkdir()
    confined = ["unshare", "--mount", "sh", "-c", ONLY_ONE_WRITABLE, out]
    arguments = [command, "--data-dir", data, out / "a.backup"]
    subprocess.run([*confined, sys.executable, "-m", "vard_http", *arguments], check=True)
    run("inspect", out / "a.backup")


def test_no_plaintext_goes_beside_an_encrypted_backup(data, tmp_path, monkeypatch):
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / "missing"))
    key = f"--recipient={x25519.Identity.generate().to_public()}"
    assert "set TMPDIR" in run("backup", "--data-dir", data, key, tmp_path / "a.age", status=1)


def test_a_copy_that_cannot_fit_is_not_begun(data, tmp_path, monkeypatch):
    monkeypatch.setattr(shutil, "disk_usage", lambda _: mock.Mock(free=1000))
    error = run("backup", "--data-dir", data, tmp_path / "a.backup", status=1)
    assert f"cannot be made in {tmp_path}: there is not enough space" in error


def test_damage_is_reported_for_the_original(data, tmp_path):
    data = data.rename(tmp_path / "my data")
    (data / "vard.db-wal").unlink()
    error = run("backup", "--data-dir", data, tmp_path / "a.backup", status=1)
    assert f"{data}/vard.db is damaged" in error
    assert f"salvage --data-dir '{data}' FILE" in error


def test_a_running_member_is_not_copied_even_without_its_lock_file(tmp_path):
    with start_server("vard") as server:
        arguments = ("backup", "--data-dir", server.directory / "data", tmp_path / "a.backup")
        assert f"in use by process {server.pid}" in run(*arguments, status=1)
        (server.directory / "data" / "LOCK").unlink()
        assert "in use" in run(*arguments, status=1)
