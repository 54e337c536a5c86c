"""Compares the results of Python's `etcd3` test suite on etcd and on vard_http.

    pip install etcd3 'protobuf<3.21' 'tenacity<7' 'hypothesis<5' mock 'pytest<8'  # not in .venv
    pip download --no-deps --no-binary etcd3 etcd3==0.12.0 && tar xf etcd3-0.12.0.tar.gz
    TEST_ETCD_VERSION=v3.3 python -m tests.e2e.compat.etcd3_suite THAT_PYTHON etcd3-0.12.0

It does not run in CI. Each server is a single member on a free port, so tests that need three
members or port 2379 fail on both.
"""

import os
import re
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from tests.harness.servers.processes import Server, start_server


def run_suite(python: str, source: str, server: Server) -> dict[str, str]:
    """Returns PASSED, FAILED, ERROR or SKIPPED for each test name."""
    result = subprocess.run(
        [python, "-m", "pytest", "-v", "--tb=no", "-p", "no:cacheprovider", "tests"],
        cwd=source,
        env=os.environ | {"PYTHON_ETCD_HTTP_URL": server.endpoint.client_url},
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
    )
    return dict(re.findall(r"^tests/\S+?::(\S+) ([A-Z]+)", result.stdout, re.MULTILINE))


def main(python: str, source: str) -> int:
    """Returns 1 if any result differs or no test passed."""
    with start_server("etcd") as etcd, start_server("vard") as vard, ThreadPoolExecutor() as pool:
        theirs, ours = pool.map(partial(run_suite, python, source), (etcd, vard))
    for name in sorted(theirs.keys() | ours.keys()):
        if not theirs.get(name) == ours.get(name) == "PASSED":
            print(f"{name}: etcd {theirs.get(name)}, vard_http {ours.get(name)}")
    passed = [[*side.values()].count("PASSED") for side in (theirs, ours)]
    print(f"of {len(theirs)} tests {passed[0]} pass on etcd, {passed[1]} on vard_http")
    return int(theirs != ours or not passed[1])


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
