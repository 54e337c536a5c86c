"""Runs the README's server with `make run`, and checks which HTTP server it and others choose."""

import os
import signal
import sys

import pytest

from tests.harness.clients.curl import needs_curl
from tests.harness.paths import ROOT
from tests.harness.servers.processes import Server
from tests.release.packaging.examples import find_examples, output_matches, run_example

pytestmark = pytest.mark.smoke

MAKE = (
    *("env", "-u", "MAKEFLAGS", "-u", "FLAGS", "make", f"--file={ROOT / 'Makefile'}"),
    # It uses the tests' own environment, and must not install anything there.
    *(f"VENV={sys.prefix}", f"--assume-old={sys.prefix}/.run"),
)


class MakeRun(Server):
    """Runs `make run` in the server's directory, on leased ports."""

    def command(self):
        client, peer = self.endpoint.client_url, self.endpoint.peer_url
        flags = (
            f"--listen-client-urls={client} --advertise-client-urls={client}"
            f" --listen-peer-urls={peer} --initial-advertise-peer-urls={peer}"
            f" --initial-cluster=default={peer}"
        )
        return [*MAKE, f"--directory={self.directory}", "run", f"FLAGS={flags}"]

    def signal(self, number):
        os.killpg(self.pid, number)


@needs_curl
def test_aiohttp_serves_the_curl_commands_of_the_readme():
    put, get = find_examples((ROOT / "README.md").read_text())
    with MakeRun("vard") as server:
        server.start()
        for example in (put, get):
            assert output_matches(example.output, run_example(example, server))
        assert "server=aiohttp" in server.log()
        server.signal(signal.SIGINT)
        server.wait_end()
        assert "Traceback" not in server.log()
