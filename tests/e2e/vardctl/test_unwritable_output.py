"""Checks how `vard-http` and `vardctl` end if their standard output cannot be written."""

import errno
import json
import os
import subprocess
import sys

from tests.harness.paths import ROOT
from tests.harness.servers.processes import start_server
from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http._util.output import is_closed_output


def outcomes_of(commands):
    """Returns the status and the standard error of each, on a closed pipe and on a full disk."""
    # Without buffering, Python would have nothing left to write when it exits.
    environment = {name: value for name, value in os.environ.items() if name != "PYTHONUNBUFFERED"}
    output = subprocess.check_output(
        [sys.executable, "-m", "tests.e2e.vardctl.unwritable_output"],
        input=json.dumps(commands).encode(),
        cwd=ROOT,
        env=environment,
        timeout=len(commands) * TIMEOUT_SECONDS,
    )
    return json.loads(output)


def test_a_closed_pipe_ends_a_command_quietly_and_a_full_disk_with_one_line():
    """Has one command for each piece of code that prints, or that handles errors."""
    with start_server("vard") as server:
        vardctl = ["vardctl", "--endpoints", server.endpoint.client_url]
        commands = [
            ["vard-http", "--help"],
            *(["vard-http", name, "--help"] for name in ("backup", "init", "dev", "gateway")),
            ["vardctl", "--version"],
            [*vardctl, "status"],
        ]
        outcomes = outcomes_of(commands)
    for command, (on_closed_pipe, (status, message)) in zip(commands, outcomes, strict=True):
        assert on_closed_pipe == [1, ""], command
        assert (status, message.count("\n")) == (1, 1), (command, message)
        assert "No space left on device" in message, command


def test_a_closed_pipe_is_quiet_with_unbuffered_python_too():
    reader, writer = os.pipe()
    os.close(reader)
    with open(writer, "wb") as closed_pipe:
        ended = subprocess.run(
            [sys.executable, "-u", "-m", "vard_http._vardctl", "--version"],
            stdout=closed_pipe,
            stderr=subprocess.PIPE,
            timeout=TIMEOUT_SECONDS,
        )
    assert (ended.returncode, ended.stderr) == (1, b"")


def test_a_broken_socket_is_not_taken_for_a_closed_output():
    assert not is_closed_output(BrokenPipeError(errno.EPIPE, "Broken pipe"))
