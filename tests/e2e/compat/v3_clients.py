"""Runs the client programs in v3/ on etcd and on vard_http, and compares their output.

    python -m tests.e2e.compat.v3_clients

It does not run in CI, where the client libraries are not installed. A program whose library is
missing is reported and skipped. Go needs Debian's `golang-etcd-server-dev`. Node needs npm's
`etcd3` in NODE_PATH. Each variable in PYTHON_VARIABLES names an interpreter that has `etcd3`,
`aetcd` or `etcd-client-py`.
"""

import os
import shutil
import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from tests.harness.servers.processes import Kind, start_server

PROGRAMS: Final = Path(__file__).parent / "v3"
TIMEOUT_SECONDS: Final = 300
GO_SOURCES: Final = "/usr/share/gocode"
PYTHON_VARIABLES: Final = {
    "client_etcd3.py": "ETCD3_PYTHON",
    "client_aetcd.py": "AETCD_PYTHON",
    "client_rust.py": "ETCD_CLIENT_PYTHON",
}


def find_launchers() -> Mapping[str, Sequence[str]]:
    """Returns the command that runs each program whose client library is installed."""
    launchers: dict[str, Sequence[str]] = {}
    if shutil.which("go") and Path(GO_SOURCES, "src/go.etcd.io/etcd/clientv3").exists():
        launchers["client.go"] = ("go", "run")
    if shutil.which("node") and os.environ.get("NODE_PATH"):
        launchers["client_etcd3.js"] = ("node",)
    for program, variable in PYTHON_VARIABLES.items():
        if python := os.environ.get(variable):
            launchers[program] = (python,)
    return launchers


def run_program(kind: Kind, program: str, command: Sequence[str]) -> str:
    """Runs a program against a new server, and returns its stdout followed by its exit status."""
    environment = {**os.environ, "GO111MODULE": "off", "GOPATH": GO_SOURCES}
    with start_server(kind) as server:
        arguments = [*command, str(PROGRAMS / program), f"127.0.0.1:{server.port}"]
        result = subprocess.run(
            arguments, env=environment, stdout=subprocess.PIPE, text=True, timeout=TIMEOUT_SECONDS
        )
    return f"{result.stdout}status {result.returncode}"


def main() -> int:
    """Returns 1 if a program failed or its output differed."""
    failures = 0
    launchers = find_launchers()
    for program in sorted(path.name for path in PROGRAMS.iterdir()):
        if program not in launchers:
            print(f"{program}: its client is not installed")
            continue
        etcd, vard = (run_program(kind, program, launchers[program]) for kind in ("etcd", "vard"))
        if etcd == vard and vard.endswith("status 0"):
            print(f"{program}: equal", flush=True)
        else:
            failures += 1
            print(f"{program}: etcd: {etcd} vard_http: {vard}", flush=True)
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
