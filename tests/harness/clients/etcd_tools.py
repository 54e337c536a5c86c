"""Runs etcd's own command-line tools."""

import os
import subprocess
from pathlib import Path

from tests.harness.servers.processes import etcd_release
from tests.harness.timeouts import TIMEOUT_SECONDS


def etcdctl(*arguments: object) -> str:
    """Runs etcdctl with the v3 API and returns its stdout."""
    return _run(
        "etcdctl",
        f"--dial-timeout={TIMEOUT_SECONDS}s",
        f"--command-timeout={TIMEOUT_SECONDS}s",
        *arguments,
    )


def restore_snapshot(file: Path, data_dir: Path) -> None:
    """Creates a data directory from a snapshot file, using etcd's own tool."""
    tool = "etcdutl" if etcd_release() >= (3, 6) else "etcdctl"
    _run(tool, "snapshot", "restore", file, "--data-dir", data_dir)


def _run(*command: object) -> str:
    environment = {**os.environ, "ETCDCTL_API": "3"}
    result = subprocess.run(
        [*map(str, command)], env=environment, capture_output=True, text=True, check=False
    )
    assert result.returncode == 0, result.stderr
    return result.stdout
