"""What a killed command leaves on the disk is removed by the next one."""

import os
import signal
import subprocess
import sys

import pytest
from pyrage import encrypt, x25519

from tests.harness.samples.etcd_files import write_file

pytestmark = pytest.mark.ci

KILLED_AT_CALL = """
import os, pkgutil, runpy, signal, sys
owner, _, name = sys.argv.pop(1).rpartition(".")
setattr(pkgutil.resolve_name(owner), name, lambda *_, **__: os.kill(os.getpid(), signal.SIGKILL))
runpy.run_module("vard_http", run_name="__main__")
"""
HANGS_AFTER_SIGTERM = """
import runpy, signal
from vard_http._storage.storage import Storage
def close(_):
    try:
        signal.raise_signal(signal.SIGTERM)
    finally:
        signal.raise_signal(signal.SIGALRM)  # The time for the cleanup is over.
Storage.close = close
runpy.run_module("vard_http", run_name="__main__")
"""
CLEANUP = "shutil.rmtree"
PUBLICATION = "pathlib.Path.replace"


@pytest.fixture
def run(tmp_path):
    """Returns a function that runs `vard-http` beside an encrypted snapshot and a member's data."""

    def run(command, killed_at=None):
        program = ["-c", KILLED_AT_CALL, killed_at] if killed_at else ["-m", "vard_http"]
        environment = os.environ | {"TMPDIR": str(tmp_path / "tmp")}
        words = command.format(key=identity.to_public()).split()
        result = subprocess.run([sys.executable, *program, *words], cwd=tmp_path, env=environment)
        assert result.returncode == (-signal.SIGKILL if killed_at else 0)

    identity = x25519.Identity.generate()
    (tmp_path / "tmp").mkdir()
    (tmp_path / "out").mkdir()
    (tmp_path / "key").write_text(str(identity))
    snapshot = write_file(tmp_path / "saved.db").read_bytes()
    (tmp_path / "saved.age").write_bytes(encrypt(snapshot, [identity.to_public()]))
    run("restore saved.db --data-dir data")
    return run


@pytest.mark.parametrize(
    ("command", "killed_at"),
    [
        ("backup --data-dir data out", CLEANUP),
        ("backup --data-dir data out", PUBLICATION),
        ("backup --data-dir data --recipient {key} out", CLEANUP),
        ("salvage --data-dir data out/a.backup", CLEANUP),
        ("inspect --identity key saved.age", CLEANUP),
        ("restore --identity key saved.age --data-dir new", CLEANUP),
        ("restore --identity key saved.age --data-dir new", "pathlib.Path.rename"),
        ("restore --identity key saved.age --data-dir out", "pathlib.Path.rename"),
    ],
)
def test_the_next_run_removes_what_a_killed_one_has_left(command, killed_at, run, tmp_path):
    run(command, killed_at)
    assert list(tmp_path.rglob("*.partial"))
    run(command)
    assert not list(tmp_path.rglob("*.partial"))


@pytest.mark.usefixtures("run")
@pytest.mark.parametrize("command", ["inspect", "restore --data-dir new"])
def test_a_terminated_command_leaves_no_database_even_if_its_cleanup_hangs(command, tmp_path):
    words = [*command.split(), "--identity", "key", "saved.age"]
    environment = os.environ | {"TMPDIR": str(tmp_path / "tmp")}
    program = [sys.executable, "-c", HANGS_AFTER_SIGTERM, *words]
    assert subprocess.run(program, cwd=tmp_path, env=environment).returncode == 128 + signal.SIGTERM
    assert not list(tmp_path.rglob("*.partial"))


def test_a_decrypted_snapshot_has_no_name(run, tmp_path):
    run("inspect --identity key saved.age", CLEANUP)
    files = [path for path in (tmp_path / "tmp").rglob("*") if path.is_file()]
    assert (tmp_path / "saved.db").read_bytes() not in [path.read_bytes() for path in files]


@pytest.mark.parametrize("killed_at", [CLEANUP, PUBLICATION])
def test_the_location_of_an_encrypted_backup_gets_no_plain_data(killed_at, run, tmp_path):
    run("backup --data-dir data --recipient {key} out", killed_at)
    for path in (tmp_path / "out").iterdir():
        assert path.read_bytes().startswith(b"age-encryption.org/")
