"""After a start or a command as root, the service's user still owns all of its directory."""

import os
import shutil
import subprocess
import sys

import pytest

from tests.harness.clients.v2 import write
from tests.harness.clients.vardctl import run as vardctl
from tests.harness.servers.processes import Server
from tests.harness.servers.repairs import force, wait_for_log
from tests.harness.servers.transfers import run
from tests.harness.waiting import wait_until
from vard_http._storage import set_aside
from vard_http._util.files import create_file

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="needs root")

SERVICE = (2379, 2380)


def owner(path):
    return path.stat().st_uid, path.stat().st_gid


def foreign_files(directory):
    paths = directory.rglob("*")
    return [path for path in paths if owner(path) != SERVICE and not is_unused_temporary(path)]


def is_unused_temporary(path):
    """A kill can come between a file's creation and its chown. No start opens that name again."""
    return path.suffix == ".partial" and not path.stat().st_size


@pytest.mark.parametrize(
    "flags",
    [
        ["--log-outputs=stderr,{home}/log"],
        ["--log-outputs=stderr,{home}/logs/log", "--enable-log-rotation", "--backup-continuous"],
    ],
)
def test_all_that_root_creates_belongs_to_the_owner_of_the_directory(flags, tmp_path):
    os.chown(tmp_path, *SERVICE)
    data = tmp_path / "members" / "data"
    with Server("vard") as server:
        server.extra_flags = [
            *(flag.format(home=tmp_path) for flag in flags),
            "--logger=zap",
            f"--data-dir={data}",
            f"--backup-dir={data}/backups/daily",
            f"--listen-client-urls={server.endpoint.client_url},https://127.0.0.1:0",
            "--auto-tls",
            "--auto-rejoin",
        ]
        server.start()
        write(server, "key", "1")
        wait_until(lambda: any(data.glob("backups/daily/[!.]*")), "a backup")
        assert vardctl(server, "history", "purge", "--yes").status == 0
        wait_for_log(server, "purged history is erased")
        force(server)
        server.kill()
    run("backup", "--data-dir", data, data / "manual.backup")
    run("restore", data / "manual.backup", "--data-dir", tmp_path / "restored" / "data")
    set_aside.move_database(data)
    created = {path.name for path in tmp_path.rglob("*")}
    assert created >= {"LOCK", "vard.db-wal", "vard.db-notes", "key.pem", "history-erased", "log"}
    assert foreign_files(tmp_path) == []

    # Elsewhere, the owner of a directory is not thereby entitled to the secrets in a backup.
    run("backup", "--data-dir", data / "set-aside", tmp_path / "private.backup")
    assert foreign_files(tmp_path) == [tmp_path / "private.backup"]


@pytest.mark.skipif(not shutil.which("setpriv"), reason="needs setpriv")
@pytest.mark.parametrize(
    ("capabilities", "mode"),
    [("+chown,+setuid,+setgid", 0o777), ("+chown,+dac_override", 0o1777), ("+fowner", 0o777)],
)
def test_root_keeps_its_files_if_it_could_not_use_another_users(capabilities, mode, tmp_path):
    volume = tmp_path / "volume"
    volume.mkdir()
    volume.chmod(mode)
    os.chown(volume, *SERVICE)
    limited = ["setpriv", f"--bounding-set=-all,{capabilities}", "--inh-caps=-all"]
    flags = [f"--data-dir={volume}/data", f"--backup-dir={volume}"]
    with Server("vard", extra_flags=flags) as server:
        command = server.command()
        server.command = lambda: [*limited, *command]
        server.start()
        write(server, "key", "1")
        wait_for_log(server, "backup written")
    (backup,) = volume.glob("*.backup")
    restore = ["-m", "vard_http", "restore", backup, "--data-dir", volume / "restored"]
    subprocess.run([*limited, sys.executable, *restore], check=True)
    assert {owner(path) for path in volume.rglob("*")} == {(0, 0)}


@pytest.mark.parametrize("link", [os.link, os.symlink])
def test_an_existing_file_is_not_given_away(link, tmp_path):
    os.chown(tmp_path, *SERVICE)
    (tmp_path / "of-root").touch()
    link(tmp_path / "of-root", tmp_path / "LOCK")
    create_file(tmp_path / "LOCK")
    assert owner(tmp_path / "of-root") == (0, 0)
