"""Checks that a member and `vard-http restore` write only to the data directory."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.harness.clients import v3
from tests.harness.clients.etcd_tools import etcdctl
from tests.harness.clients.v2 import put, value_of
from tests.harness.servers.processes import Server
from tests.harness.servers.read_only import ONLY_ONE_WRITABLE


def confined(writable: Path, *command: str) -> list[str]:
    """Returns a command line that runs `command` under ONLY_ONE_WRITABLE in a mount namespace."""
    unshare = ["unshare", "--map-root-user", "--mount"]
    return [*unshare, "sh", "-c", ONLY_ONE_WRITABLE, str(writable), *command]


class ConfinedServer(Server):
    def command(self) -> list[str]:
        return confined(self.directory, *super().command())


@pytest.fixture(autouse=True)
def needs_namespaces(tmp_path: Path) -> None:
    probe = subprocess.run(["env", *confined(tmp_path, "true")], capture_output=True, check=False)
    if probe.returncode:
        pytest.skip(f"no mount namespace can be made here: {probe.stderr!r}")


@pytest.mark.ci
def test_a_member_writes_compacts_defragments_and_restarts() -> None:
    with ConfinedServer("vard", extra_flags=["--snapshot-count=500"]) as server:
        server.start()
        with server.connect() as connection:
            for number in range(1200):
                assert put(connection, f"k{number % 50}", "v" * 4000).status < 300
        for number in range(1200):
            revision = v3.put(server, f"k{number % 600}", "v" * 2000)
        assert "error" not in v3.post_v3(server, "kv/compaction", revision=revision, physical=True)
        assert v3.post_v3(server, "maintenance/defragment") == {}
        v3.put(server, "last", "1")
        server.restart()
        assert (v3.get(server, "last"), value_of(server, "k0")) == ("1", "v" * 4000)


@pytest.mark.etcd
def test_a_snapshot_is_restored_below_and_into_a_mount_point(tmp_path: Path) -> None:
    saved = tmp_path / "saved.db"
    with ConfinedServer("vard") as server:
        server.start()
        v3.put(server, "key", "value")
        etcdctl("--endpoints", server.endpoint.client_url, "snapshot", "save", saved)
    volume = tmp_path / "volume"
    (volume / "lost+found").mkdir(parents=True)
    for writable, data_dir in ((tmp_path, tmp_path / "new" / "data"), (volume, volume)):
        restore = ["restore", str(saved), "--data-dir", str(data_dir)]
        command = confined(writable, sys.executable, "-m", "vard_http", *restore)
        result = subprocess.run(command, capture_output=True, text=True, check=False)
        assert result.returncode == 0, result.stderr
        assert (data_dir / "vard.db").exists()
    assert not list(tmp_path.rglob("*.partial"))
