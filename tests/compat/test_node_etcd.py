"""node-etcd, Node's client of the v2 API, on a member, on etcd and through a gateway."""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from tests.harness.gateway import v2_on_v3
from tests.harness.processes import Server, start_server
from tests.harness.timeouts import PATIENCE

PROGRAM = Path(__file__).with_name("node_etcd.js")

pytestmark = pytest.mark.skipif(
    not (shutil.which("node") and shutil.which("npm")) and not os.environ.get("CI"),
    reason="node and npm are not installed (Debian's nodejs and npm); CI insists on them",
)


@pytest.fixture(scope="module")
def modules(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Where Node finds node-etcd. Its scripts would only compile what it brings with it."""
    directory = tmp_path_factory.mktemp("node")
    command = ["npm", "install", "--ignore-scripts", "--no-audit", "--no-fund", "node-etcd@7.0.0"]
    done = subprocess.run(command, cwd=directory, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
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


def test_its_methods_do_what_they_say(server: Server, modules: Path) -> None:
    done = subprocess.run(
        ["node", str(PROGRAM), f"127.0.0.1:{server.port}"],
        env={**os.environ, "NODE_PATH": str(modules)},
        capture_output=True,
        text=True,
        timeout=PATIENCE,
        check=False,
    )
    assert done.returncode == 0, done.stderr
