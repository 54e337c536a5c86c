"""What happens to a member's data directory, and what an operator does about it."""

import re
import shlex
import shutil
import subprocess
import sys

from tests.harness.clients import v3
from tests.harness.clients.v2 import wait_converged, write, write_with_retry
from tests.harness.timeouts import TIMEOUT_SECONDS
from tests.harness.waiting import wait_until

REJOIN = "--auto-rejoin"
EXISTING = "--initial-cluster-state=existing"


def wipe(server, leader=None):
    server.kill()
    shutil.rmtree(server.directory / "data")


def set_back(server, leader):
    server.kill()
    shutil.copytree(server.directory / "data", server.directory / "image")
    server.start()
    write(server, "acknowledged", "1")
    write(server, "acknowledged", "2")
    wipe(server)
    (server.directory / "image").rename(server.directory / "data")


def damage(server, leader=None):
    server.terminate()
    with (server.directory / "data" / "vard.db").open("r+b") as file:
        file.truncate(5000)


def force(server):
    """Starts the member once with --force-new-cluster."""
    flags = server.extra_flags
    server.extra_flags = [*flags, "--force-new-cluster"]
    server.restart()
    server.extra_flags = flags


def vardctl(server, *arguments):
    command = [
        sys.executable,
        "-m",
        "vard_http._vardctl",
        "--endpoints",
        server.endpoint.client_url,
    ]
    return subprocess.Popen([*command, "--no-sync", *arguments], stdout=subprocess.PIPE, text=True)


def run_advice(through, text, meanwhile=None):
    """Runs each `vardctl` command that `text` quotes, once and in order. Returns the output.

    The server `meanwhile` is started with the settings that `member add` prints.
    """
    commands = dict.fromkeys(re.findall(r"`vardctl (.*?)`", text))
    assert commands, text
    output = ""
    for command in commands:
        with vardctl(through, *shlex.split(command)) as process:
            if meanwhile and command.startswith("member add"):
                line = next(line for line in process.stdout if "ETCD_INITIAL_CLUSTER=" in line)
                members = "--initial-cluster=" + line.split('"')[1]
                meanwhile.extra_flags = [*meanwhile.extra_flags, EXISTING, members]
                meanwhile.spawn()
            output += process.communicate(timeout=TIMEOUT_SECONDS)[0]
            assert process.returncode == 0, command
    return output


def wait_for_log(server, text, count=1):
    wait_until(lambda: server.log().count(text) >= count, text)


def learners(server):
    listed = v3.post_v3(server, "cluster/member/list")["members"]
    return [member for member in listed if member.get("isLearner")]


def assert_healthy(servers):
    """Exactly these are the members. All vote, accept writes and have the same state."""
    for server in servers:
        server.wait_ready()
        write_with_retry(server, "healthy")
    wait_converged(servers)
    assert len(v3.post_v3(servers[0], "cluster/member/list")["members"]) == len(servers)
    assert not learners(servers[0])


def failure_of(server):
    server.spawn()
    assert server.wait_end() == 1
    return server.log().splitlines()[-1]


def advised(text, subcommand, **placeholders):
    (command,) = re.findall(rf"`vard-http ({subcommand}.*?)`", text)
    return [placeholders.get(word, word) for word in shlex.split(command)]
