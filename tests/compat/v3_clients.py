"""Programs with clients of v3, on etcd and on vard_http: what they print must be equal.

    python -m tests.compat.v3_clients

Not in CI, which has not installed them. What is missing is left out, and that is said: Debian's
`golang-etcd-server-dev`, npm's `etcd3`, whose directory the variable NODE_PATH names, and Pythons
that have `etcd3`, `aetcd` and `etcd-client-py`, named by the variables in PYTHONS.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from tests.harness.processes import Kind, start_server

PROGRAMS: Final = Path(__file__).parent / "v3"
SECONDS: Final = 300
GO_SOURCES: Final = "/usr/share/gocode"
PYTHONS: Final = {
    "client_etcd3.py": "ETCD3_PYTHON",
    "client_aetcd.py": "AETCD_PYTHON",
    "client_rust.py": "ETCD_CLIENT_PYTHON",
}


def commands() -> Mapping[str, Sequence[str]]:
    """What runs each program whose client is here."""
    found: dict[str, Sequence[str]] = {}
    if shutil.which("go") and Path(GO_SOURCES, "src/go.etcd.io/etcd/clientv3").exists():
        found["client.go"] = ("go", "run")
    if shutil.which("node") and os.environ.get("NODE_PATH"):
        found["client_etcd3.js"] = ("node",)
    for program, variable in PYTHONS.items():
        if python := os.environ.get(variable):
            found[program] = (python,)
    return found


def printed(kind: Kind, program: str, command: Sequence[str]) -> str:
    """What a program says of a fresh server; its last line is its status."""
    environment = {**os.environ, "GO111MODULE": "off", "GOPATH": GO_SOURCES}
    with start_server(kind) as server:
        arguments = [*command, str(PROGRAMS / program), f"127.0.0.1:{server.port}"]
        done = subprocess.run(
            arguments, env=environment, stdout=subprocess.PIPE, text=True, timeout=SECONDS
        )
    return f"{done.stdout}status {done.returncode}"


def main() -> int:
    """1 if a program failed, or saw a difference."""
    failures = 0
    chosen = commands()
    for program in sorted(path.name for path in PROGRAMS.iterdir()):
        if program not in chosen:
            print(f"{program}: its client is not installed")
            continue
        etcd, vard = (printed(kind, program, chosen[program]) for kind in ("etcd", "vard"))
        good = etcd == vard and vard.endswith("status 0")
        failures += not good
        print(f"{program}: {'equal' if good else f'etcd: {etcd} vard_http: {vard}'}", flush=True)
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
