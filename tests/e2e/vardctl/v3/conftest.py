"""Fixtures that share one etcd and one vard_http among the tests of vardctl's v3 commands."""

import shlex

import pytest

from tests.harness.clients.vardctl import run_with_environment
from tests.harness.servers.processes import start_server
from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http.client import v3


@pytest.fixture(scope="session", params=[pytest.param("etcd", marks=pytest.mark.etcd), "vard"])
def server(request):
    with start_server(request.param) as running:
        yield running


@pytest.fixture
def client(server):
    """Yields a v3 client, and deletes all keys and leases afterwards."""
    with v3.Client(server.endpoint.client_url, timeout=TIMEOUT_SECONDS) as client:
        yield client
        client.delete("", prefix=True)
        for lease in client.leases():
            client.revoke(lease)


@pytest.fixture
def vardctl(server, client, tmp_path):
    """Returns a function that runs a command line, with more variables as keyword arguments."""

    def run(line, stdin=b"", **variables):
        environ = {
            "PATH": "/usr/bin:/bin",
            "XDG_CONFIG_HOME": str(tmp_path),
            "ETCDCTL_ENDPOINTS": server.endpoint.client_url.removeprefix("http://"),
            "ETCDCTL_DIAL_TIMEOUT": f"{TIMEOUT_SECONDS}s",
            "ETCDCTL_COMMAND_TIMEOUT": f"{TIMEOUT_SECONDS}s",
        }
        return run_with_environment(shlex.split(line), environ | variables, stdin)

    return run
