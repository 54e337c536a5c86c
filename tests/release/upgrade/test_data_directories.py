"""Opens the data directory that each release wrote, and restores its backup."""

import json
import re
import subprocess
import sys

import pytest

from loadtest.releases import ARCHIVES, VERSIONS, source_of, unpack
from tests.harness.clients.v2 import write
from tests.harness.paths import ROOT
from tests.harness.samples.release_content import FLAGS, summarize
from tests.harness.servers.processes import Server
from tests.harness.servers.transfers import run
from tests.harness.tiers import first_in_smoke
from vard_http import __version__

pytestmark = pytest.mark.ci

NOT_ARCHIVED = {"0.3.0", "0.4.0"}


@pytest.mark.smoke
def test_every_earlier_release_is_archived():
    listed = re.findall(r"(?m)^## \[([\d.]+)\]", (ROOT / "CHANGELOG.md").read_text())
    assert set(listed) - {*VERSIONS, __version__} == NOT_ARCHIVED


@pytest.mark.parametrize("version", first_in_smoke(reversed(VERSIONS)))
def test_a_directory_has_the_content_and_hash_that_its_release_reported(version):
    expected = json.loads((ARCHIVES / version / "expected.json").read_text())["content"]
    with Server("vard", extra_flags=FLAGS) as server:
        unpack(version, server.directory, "data")
        server.start()
        assert summarize(server, version) == expected
        server.restart()
        assert summarize(server, version) == expected
        write(server, "new", "value")


@pytest.mark.parametrize("version", VERSIONS)
def test_a_backup_by_a_release_restores_the_content_and_hash_that_it_reported(version, tmp_path):
    expected = json.loads((ARCHIVES / version / "expected.json").read_text())["content"]
    backup = tmp_path / "old.backup"
    with Server("vard", extra_flags=FLAGS) as old:
        old.source = source_of(version)
        unpack(version, old.directory, "data")
        old.start()
        flags = [f"--endpoint={old.endpoint.client_url}", "--user=root:root"]
        command = [sys.executable, "-m", "vard_http", "backup", *flags, backup]
        subprocess.run(command, cwd=old.source, check=True)
    with Server("vard", extra_flags=FLAGS) as new:
        members = f"--initial-cluster=default={new.endpoint.peer_url}"
        run("restore", backup, "--data-dir", new.directory / "data", members)
        new.start()
        assert summarize(new, version) == expected
        write(new, "new", "value")
