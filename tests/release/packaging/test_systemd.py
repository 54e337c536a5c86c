"""Checks that systemd accepts the unit file, and that the unit confines the service."""

import os
import re
import shutil
import socket
import subprocess
import sys
from configparser import ConfigParser
from pathlib import Path

import pytest

from tests.harness.paths import DOCS, ROOT
from vard_http._config import load

pytestmark = pytest.mark.ci

UNIT = ROOT / "vard_http" / "_cli" / "deploy" / "systemd" / "vard-http.service"
EXAMPLE = ROOT / "config" / "vard-http.example.yaml"
WORST_EXPOSURE = 15
"""This is systemd's exposure score in tenths; an unconfined service scores 100."""

needs_systemd = pytest.mark.skipif(
    shutil.which("systemd-analyze") is None, reason="needs Debian's systemd"
)


@pytest.fixture
def installed(tmp_path: Path) -> Path:
    """Returns a copy of the unit whose ExecStart names a program that exists."""
    text = UNIT.read_text()
    command = re.search(r"^ExecStart=(\S+)", text, re.MULTILINE)
    assert command is not None
    unit = tmp_path / UNIT.name
    unit.write_text(text.replace(command[1], sys.executable))
    return unit


def analyze(*arguments: str) -> subprocess.CompletedProcess[str]:
    command = ("systemd-analyze", "--no-pager", *arguments)
    return subprocess.run(command, capture_output=True, text=True)


@needs_systemd
def test_systemd_finds_nothing_wrong_with_the_unit(installed: Path) -> None:
    result = analyze("verify", "--man=no", str(installed))
    # systemd knows these two keys from version 254 on.
    newer = ("'RestartSteps'", "'RestartMaxDelaySec'")
    problems = [
        line for line in result.stderr.splitlines() if not any(key in line for key in newer)
    ]
    assert (result.returncode, problems) == (0, [])


@needs_systemd
def test_the_exposure_score_is_low(installed: Path) -> None:
    limit = f"--threshold={WORST_EXPOSURE}"
    result = analyze("security", "--offline=yes", limit, str(installed))
    assert result.returncode == 0, result.stdout


def test_the_example_file_keeps_its_data_where_the_unit_may_write() -> None:
    unit = ConfigParser(strict=False, interpolation=None)
    unit.read(UNIT)
    config = load(["--config-file", str(EXAMPLE)], {})
    assert Path(config.data_dir).parent == Path("/var/lib", unit["Service"]["StateDirectory"])


def test_the_unit_may_write_to_the_documented_backup_directory() -> None:
    unit = ConfigParser(strict=False, interpolation=None)
    unit.read(UNIT)
    directory = unit["Service"]["ReadWritePaths"].removeprefix("-")
    assert f"backup-dir: {directory}\n" in (DOCS / "guides/backups.md").read_text()
    assert f"d {directory} 0700 vard-http" in UNIT.with_suffix(".tmpfiles").read_text()


def test_a_member_that_fails_or_hangs_is_restarted_as_the_manual_says() -> None:
    unit = ConfigParser(strict=False, interpolation=None)
    unit.read(UNIT)
    service, limits = unit["Service"], unit["Unit"]
    assert (service["Type"], service["Restart"]) == ("notify", "on-failure")
    assert service["WatchdogSec"] == "60"
    assert limits["StartLimitIntervalSec"] == "0"


@pytest.mark.ci
@pytest.mark.parametrize(
    ("flag", "is_restarted"),
    [("--heartbeat-interval=x", False), ("--heartbeat-interval=9999", False), ("--name=a", True)],
)
def test_only_invalid_settings_end_the_restarts(flag, is_restarted, tmp_path) -> None:
    unit = ConfigParser(strict=False, interpolation=None)
    unit.read(UNIT)
    with socket.create_server(("127.0.0.1", 0)) as taken:
        urls = f"--listen-peer-urls=http://127.0.0.1:{taken.getsockname()[1]}"
        environment = os.environ | {"NOTIFY_SOCKET": str(tmp_path / "notify")}
        command = [sys.executable, "-m", "vard_http", urls, flag]
        status = subprocess.run(command, cwd=tmp_path, env=environment).returncode
    assert status
    assert (str(status) != unit["Service"]["RestartPreventExitStatus"]) == is_restarted
