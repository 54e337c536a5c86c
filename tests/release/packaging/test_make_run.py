"""Runs the README's server with `make run`, and checks which HTTP server it and others choose."""

import os
import re
import shlex
import signal
import subprocess
import sys
from dataclasses import replace

import pytest

from tests.harness.clients.curl import needs_curl
from tests.harness.paths import ROOT
from tests.harness.servers.processes import Server
from tests.release.packaging.examples import find_examples, output_matches, run_example
from vard_http._config import load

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
def test_aiohttp_serves_the_curl_command_of_the_readme():
    (example,) = find_examples((ROOT / "README.md").read_text())
    with MakeRun("vard") as server:
        server.start()
        command = example.command.replace("curl ", "curl --include ")
        head, _, body = run_example(replace(example, command=command), server).partition("\n\n")
        assert output_matches(example.output, body)
        assert re.search(r"^Server: .*aiohttp", head, re.MULTILINE)
        assert "the aiohttp application serves HTTP/1" in server.log()
        server.signal(signal.SIGINT)
        server.wait_end()
        assert "Traceback" not in server.log()


@pytest.mark.parametrize("target", ["run", "cluster"])
@pytest.mark.parametrize(
    ("environ", "flags", "expected"),
    [
        ({}, "", "aiohttp"),
        ({}, "--http-server=builtin", "builtin"),
        ({"VARD_HTTP_SERVER": "builtin"}, "", "builtin"),
        ({"ETCD_HTTP_SERVER": "builtin"}, "", "builtin"),
        ({"VARD_HTTP_SERVER": "aiohttp"}, "", "aiohttp"),
    ],
)
def test_the_targets_choose_aiohttp_unless_the_user_chooses(target, environ, flags, expected):
    command = [*MAKE, "--dry-run", "--no-print-directory", target, f"FLAGS={flags}"]
    recipe = subprocess.check_output(command, env=os.environ | environ, text=True)
    _, *arguments = shlex.split(recipe.replace("\\\n", "").partition(";")[0])
    if target == "cluster":
        # `vard-http dev` passes on what follows `--`, and no variables.
        arguments, environ = arguments[arguments.index("--") + 1 :], {}
    assert load(arguments, environ).http_server == expected


def test_the_example_configuration_chooses_aiohttp_and_the_default_stays_builtin():
    example = ROOT / "config" / "vard-http.example.yaml"
    assert load([f"--config-file={example}"], {}).http_server == "aiohttp"
    assert load([], {}).http_server == "builtin"
