"""Tests that run the v3 examples of docs/guides/python-client.md, some while members are killed."""

import contextlib
import io
import re
import subprocess
import sys
from collections.abc import Callable, Iterator
from typing import cast

import pytest

from tests.harness.paths import DOCS
from tests.harness.servers.cluster import Cluster, running_cluster
from tests.harness.servers.processes import Kind, Server, etcd_release
from tests.harness.waiting import wait_until
from vard_http.client.v3 import Client

pytestmark = pytest.mark.ci

PAGE = (DOCS / "guides/python-client.md").read_text()
BLOCKS = re.findall(r"```python\n(.*?)```", PAGE.partition("\n## v2\n")[0], re.DOTALL)
CONFIGURATION, WORKER, REGISTRY = BLOCKS[4:]

REQUEST_TIMEOUT_SECONDS = 15.0
"""A member may drop a request that it forwarded to the killed leader; the client then retries."""

OUTPUT = [
    r"/colours/sky blue b'/colours/sky' b'blue'\n/colours/sky grey\n",
    r"2 are left\n",
    r"/colours/grass green False\n",
    r"/jobs/1 build\n",
]


@pytest.mark.parametrize(("block", "output"), list(zip(BLOCKS[:4], OUTPUT, strict=True)))
def test_the_example_prints_the_expected_output(
    block: str, output: str, server: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    url = server.endpoint.client_url
    program = block.replace("http://127.0.0.1:2379", url).replace("Client()", f'Client("{url}")')
    printed = io.StringIO()
    with contextlib.redirect_stdout(printed):
        exec(compile(program, "docs/guides/python-client.md", "exec"), {"__name__": "example"})
    assert re.fullmatch(output, printed.getvalue())
    with Client(url) as client:
        client.delete("/", prefix=True)


@pytest.fixture(scope="module", params=[pytest.param("etcd", marks=pytest.mark.etcd), "vard"])
def cluster(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    with running_cluster(cast(Kind, request.param), 3) as cluster:
        yield cluster


Run = Callable[..., "subprocess.Popen[str]"]


@pytest.fixture
def run(cluster: Cluster) -> Iterator[Run]:
    """Yields a function that starts a program. Restarts killed members afterwards."""
    endpoints = ",".join(server.endpoint.client_url for server in cluster.servers)
    with contextlib.ExitStack() as stack:

        def start(program: str, *arguments: str) -> subprocess.Popen[str]:
            started = subprocess.Popen(
                [sys.executable, "-c", program, *arguments],
                env={"ETCDCTL_ENDPOINTS": endpoints},
                stdout=subprocess.PIPE,
                text=True,
            )
            stack.enter_context(started)
            stack.callback(started.kill)
            return started

        yield start
    for server in cluster.servers:
        if not server.alive:
            server.start()


def read_until(program: subprocess.Popen[str], line: str) -> None:
    assert program.stdout is not None
    assert line in (printed.strip() for printed in program.stdout)


def test_the_programs_survive_the_death_of_the_leader(cluster: Cluster, run: Run) -> None:
    urls = [server.endpoint.client_url for server in cluster.servers]
    configuration = run(CONFIGURATION)
    one = run(REGISTRY, "one")
    two = run(REGISTRY, "two")
    first = run(WORKER, "first")
    read_until(configuration, "colour: none")
    read_until(one, "there are one two")
    read_until(first, "leads")
    second = run(WORKER, "second")
    killed = cluster.leader()
    with Client(killed.endpoint.client_url, timeout=REQUEST_TIMEOUT_SECONDS) as client:
        assert set(client.sync()) == set(urls)
        # A campaign fails if its first request gets no response, as during etcd's election.
        wait_until(lambda: len(list(client.range("/worker/"))) == 2, "the second candidate")
        killed.kill()
        with client.watch("/done") as done:
            assert next(done).kv.revision < next(done).kv.revision
        client.transact(lambda txn: txn.put("/config/colour", "blue"))
        read_until(configuration, "colour: blue")
        two.kill()
        read_until(one, "there are one")
        first.kill()
        read_until(second, "leads")
        leader = client.election("/worker", ttl=3).leader()
        assert leader is not None
        assert leader.value == "second"


def test_the_registry_program_also_works_with_the_v2_client(cluster: Cluster, run: Run) -> None:
    if cluster.servers[0].kind == "etcd" and etcd_release() >= (3, 6):
        pytest.skip("this etcd has no v2 API")
    program = REGISTRY.replace("vard_http.client.v3", "vard_http.client")
    one = run(program, "one")
    two = run(program, "two")
    read_until(one, "there are one two")
    killed = cluster.servers[0]  # the programs are connected to this one
    run(program, "three")
    read_until(one, "there are one three two")
    killed.kill()
    two.kill()
    read_until(one, "there are one three")
