"""Builds and runs the Go program in workloads/, which generates the v3 load."""

import os
import shutil
import subprocess
import tempfile
from collections.abc import Sequence
from functools import cache
from pathlib import Path

import msgspec

from loadtest.cluster import Cluster, clean_environment

SOURCE = Path(__file__).parent / "workloads"

_GOPATH = Path("/usr/share/gocode")
_SETUP_TIMEOUT_SECONDS = 330.0


class WorkloadFailed(RuntimeError):
    """The program could not be built, or could not complete a cell."""


class CellResult(msgspec.Struct):
    """The program's output; see `result` in workloads/result.go."""

    operations: int
    seconds: float
    p50_ms: float
    p99_ms: float
    errors: int
    incorrect: int
    first_error: str
    client_cpu_seconds: float
    disk_bytes: int
    value_bytes: int
    elections: int
    cpu_seconds: list[float] = []
    p90_ms: float = 0.0
    get_p90_ms: float = 0.0


class Workloads:
    """Holds the compiled program and its certificates in a temporary directory."""

    def __init__(self) -> None:
        """Builds the program. Raises WorkloadFailed."""
        if not shutil.which("go") or not (_GOPATH / "src/go.etcd.io/etcd/clientv3").is_dir():
            raise WorkloadFailed("the v3 load needs Debian's golang-go and golang-etcd-server-dev")
        self._directory = tempfile.TemporaryDirectory(prefix="loadtest-workloads-")
        self.certificates = Path(self._directory.name)
        self._program = os.path.join(self._directory.name, "workloads")
        _run(["go", "build", "-o", self._program, "."], _SETUP_TIMEOUT_SECONDS)
        _run([self._program, "-cell=certs", f"-certs={self.certificates}"], _SETUP_TIMEOUT_SECONDS)

    def run(
        self,
        cell: str,
        cluster: Cluster,
        seconds: float,
        flags: Sequence[str] = (),
        setup_timeout_seconds: float = _SETUP_TIMEOUT_SECONDS,
    ) -> CellResult:
        """Runs one cell against the cluster. Raises WorkloadFailed."""
        command = [
            self._program,
            f"-cell={cell}",
            f"-seconds={seconds}",
            "-ports=" + ",".join(str(member.port) for member in cluster.members),
            "-groups=" + ",".join(str(member.pid) for member in cluster.members),
            f"-certs={cluster.certificates or ''}",
            *flags,
        ]
        output = _run(command, seconds + setup_timeout_seconds)
        return msgspec.json.decode(output.splitlines()[-1], type=CellResult)


@cache
def workloads() -> Workloads:
    """Returns the program, which the first call builds. Raises WorkloadFailed."""
    return Workloads()


def _run(command: Sequence[str], timeout_seconds: float) -> str:
    # The build uses Debian's sources of etcd's client, and downloads nothing.
    go_settings = {
        "GO111MODULE": "off",
        "GOPATH": str(_GOPATH),
        "GOPROXY": "off",
        "GOFLAGS": "",
        "CGO_ENABLED": "0",
    }
    try:
        done = subprocess.run(
            command,
            capture_output=True,
            text=True,
            check=False,
            cwd=SOURCE,
            env=clean_environment() | go_settings,
            timeout=timeout_seconds,
        )
    except subprocess.TimeoutExpired as error:
        raise WorkloadFailed(f"the load did not end within {timeout_seconds:g} s") from error
    if done.returncode != 0:
        raise WorkloadFailed(done.stderr.strip()[-2000:] or f"exit status {done.returncode}")
    return done.stdout
