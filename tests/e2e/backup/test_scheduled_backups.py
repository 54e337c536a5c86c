"""Runs a member with --backup-dir, as an operator would."""

import json

import pytest
from click.testing import CliRunner

from tests.harness.clients import v3
from tests.harness.clients.v2 import value_of, write
from tests.harness.servers.processes import start_server
from tests.harness.servers.transfers import cluster_created_by, only
from tests.harness.waiting import wait_until
from vard_http._vardctl.main import vardctl

pytestmark = pytest.mark.ci


def backup_finding(server):
    arguments = ["--endpoints", server.endpoint.client_url, "-o", "json", "check"]
    findings = json.loads(CliRunner().invoke(vardctl, arguments).stdout)["findings"]
    (finding,) = (finding for finding in findings if finding["check"] == "backup")
    return finding


def test_a_failure_is_reported_and_after_the_repair_both_apis_are_backed_up(tmp_path):
    backups = tmp_path / "backups"
    backups.touch()
    with start_server("vard", [f"--backup-dir={backups}", "--backup-interval=200ms"]) as server:
        write(server, "old", "v2")
        v3.put(server, "new", "v3")
        finding = backup_finding(server)
        assert finding["level"] == "fail"
        assert "Not a directory" in finding["finding"]
        backups.unlink()
        wait_until(lambda: any(backups.glob("*.backup")), "a backup is written")
        assert "the last good backup is" in backup_finding(server)["finding"]
        server.kill()
    with cluster_created_by(1, "restore", max(backups.glob("*.backup"))) as cluster:
        restored = only(cluster)
        assert (value_of(restored, "old"), v3.get(restored, "new")) == ("v2", "v3")
