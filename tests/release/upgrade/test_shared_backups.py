"""The release before shares a member's scheduled backups with this one."""

import subprocess
import sys

import pytest

from loadtest.releases import last_source
from tests.harness.clients.v3 import put
from tests.harness.servers.backups import keys, metric, state_in
from tests.harness.servers.processes import start_server
from tests.harness.waiting import wait_until

pytestmark = pytest.mark.ci


def test_each_release_restores_and_rotates_the_backups_of_the_other(tmp_path):
    location = tmp_path / "location"
    old_source = last_source()

    def await_rotation():
        """The second round replaces any backup that was being written at the call."""
        for _ in range(2):
            wait_until(lambda: any(location.glob("*.backup")))
            newest = max(location.glob("*.backup"))
            wait_until(lambda newest=newest: min(location.glob("*.backup")) > newest)

    flags = [f"--backup-dir={location}", "--backup-interval=200ms", "--backup-keep=2"]
    with start_server("vard", flags) as server:
        put(server, "a", "v")
        await_rotation()
        server.kill()
        assert (server.directory / "data" / "backups.json").exists()
        restore = ["restore", location, "--data-dir", tmp_path / "restored"]
        subprocess.run([sys.executable, "-m", "vard_http", *restore], cwd=old_source, check=True)
        assert list(state_in(tmp_path / "restored")["keys"]) == ["a"]

        server.source = old_source
        server.start()
        put(server, "b", "v")
        await_rotation()
        server.kill()
        assert keys(location) == "ab"

        server.source = None
        server.start()
        await_rotation()
        assert metric(server.endpoint.client_url, "foreign_files") == 0
    assert keys(location) == "ab"
