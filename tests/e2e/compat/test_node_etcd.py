"""Runs node-etcd, a v2 client for Node, on vard_http, on etcd and through a gateway."""

import os
import shutil
import subprocess
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from tests.harness.servers.gateway import v2_on_v3
from tests.harness.servers.processes import Server, start_server
from tests.harness.timeouts import TIMEOUT_SECONDS

PROGRAM = Path(__file__).with_name("node_etcd.js")

pytestmark = [
    pytest.mark.skipif(
        not (shutil.which("node") and shutil.which("npm")),
        reason="node and npm are not installed (Debian's nodejs and npm); CI requires them",
    ),
    pytest.mark.ci,
]


@pytest.fixture(scope="module")
def modules(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Installs node-etcd. Its install scripts are skipped, as they only rebuild shipped files."""
    directory = tmp_path_factory.mktemp("node")
    command = ["npm", "install", "--ignore-scripts", "--no-audit", "--no-fund", "node-etcd@7.0.0"]
    result = subprocess.run(command, cwd=directory, capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stderr
    return directory / "node_modules"


@pytest.fixture(
    params=[
        partial(start_server, "vard"),
        pytest.param(partial(start_server, "etcd"), marks=pytest.mark.etcd),
        pytest.param(partial(v2_on_v3, "etcd"), marks=pytest.mark.etcd),
    ],
    ids=["a member", "etcd", "a gateway to etcd"],
)
def server(request: pytest.FixtureRequest) -> Iterator[Server]:
    with request.param() as server:
        yield server


def test_node_etcd_methods_work(server: Server, modules: Path) -> None:
    result = subprocess.run(
        ["node", str(PROGRAM), f"127.0.0.1:{server.port}"],
        env={**os.environ, "NODE_PATH": str(modules)},
        capture_output=True,
        text=True,
        timeout=TIMEOUT_SECONDS,
        check=False,
    )
    assert result.returncode == 0, result.stderr
