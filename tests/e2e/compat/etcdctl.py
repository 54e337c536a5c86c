"""Runs etcdctl with the v2 API and normalizes its output.

Normalizing replaces what differs between any two clusters (IDs, ports, times and TTLs), so that
the output for vard_http can be compared with the output for etcd.
"""

import os
import re
import shlex
import shutil
import signal
import subprocess
import threading
from collections.abc import Sequence
from dataclasses import dataclass

from tests.harness.servers.processes import EtcdMissing, Server
from tests.harness.timeouts import TIMEOUT_SECONDS
from tests.harness.waiting import wait_until

TIMEOUT = f"{TIMEOUT_SECONDS:g}s"
"""Replaces etcdctl's default timeouts of 2 s and 5 s, which a busy machine can exceed."""

_TIME = re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d[.\d]*Z")
_TTL = re.compile(r"(TTL: |\"ttl\":|<nil> )\d{3}\b")
_ID = re.compile(r"\b[0-9a-f]{12,16}\b")
# etcdctl pads an ID with spaces in place of leading zeros.
_ID_PADDING = re.compile(r"(?<=\w ) +(?=<id)")


@dataclass(frozen=True)
class Command:
    """One command line and its input.

    In an argument, `{id:NAME}`, `{client:NAME}` and `{peer:NAME}` expand to the ID and the URLs of
    the member NAME, and `{endpoints}` expands to the client's endpoints. Set `any_order` if etcd
    prints the lines in random order.
    """

    arguments: tuple[str, ...]
    stdin: str = ""
    any_order: bool = False

    def __str__(self) -> str:
        return " ".join(argument or "''" for argument in self.arguments)


@dataclass(frozen=True)
class Watch:
    """A command that waits for events, plus the commands that trigger those events.

    If `until` is set, the command is interrupted after it prints that line. Otherwise it must exit
    by itself.
    """

    command: Command
    triggers: tuple[Command, ...] = ()
    until: str | None = None

    def __str__(self) -> str:
        return str(self.command)


Step = Command | Watch


@dataclass(frozen=True)
class Outcome:
    """Holds the exit status and the normalized output lines of a command."""

    status: int
    stdout: tuple[str, ...]
    stderr: tuple[str, ...]


def ctl(line: str, stdin: str = "", *, any_order: bool = False) -> Command:
    """Parses a command line that uses shell quoting."""
    return Command(tuple(shlex.split(line)), stdin, any_order)


class Etcdctl:
    """Runs etcdctl against one cluster.

    `endpoints` defaults to the client URLs of all members. `launcher` is a command prefix, such as
    `unshare`, that starts etcdctl.
    """

    def __init__(
        self,
        servers: Sequence[Server],
        endpoints: str | None = None,
        launcher: Sequence[str] = (),
    ) -> None:
        self.servers = servers
        self._launcher = launcher
        self.endpoints = endpoints or ",".join(server.endpoint.client_url for server in servers)

    def run_step(self, step: Step) -> Outcome:
        """Runs either a command or a watch."""
        return self.run(step) if isinstance(step, Command) else self.run_watch(step)

    def run(self, command: Command) -> Outcome:
        """Runs a command until it exits."""
        with self.start(command) as process:
            try:
                stdout, stderr = process.communicate(command.stdin, TIMEOUT_SECONDS)
            finally:
                process.kill()
        return self._outcome(command, process.returncode, stdout, stderr)

    def run_watch(self, watch: Watch) -> Outcome:
        """Starts a watch, runs its triggers once it is registered, and waits for it to exit."""
        if watch.triggers:
            # The watcher of an earlier step must not be mistaken for this one.
            wait_until(lambda: self._count_watchers() == 0, "earlier watchers are gone")
        with self.start(watch.command) as process:

            def is_watching_or_done() -> bool:
                return self._count_watchers() == 1 or process.poll() is not None

            watchdog = threading.Timer(TIMEOUT_SECONDS, process.kill)
            watchdog.start()
            try:
                for trigger in watch.triggers:
                    # etcdctl sends a new request after each event, and prints the store's index at
                    # the time of that request. Waiting before every trigger makes it reproducible.
                    wait_until(is_watching_or_done, f"{watch} is registered")
                    self.run(trigger)
                stdout = "" if watch.until is None else _interrupt_after(process, watch.until)
                rest, stderr = process.communicate(timeout=TIMEOUT_SECONDS)
            finally:
                watchdog.cancel()
                process.kill()
        return self._outcome(watch.command, process.returncode, stdout + rest, stderr)

    def start(self, command: Command) -> subprocess.Popen[str]:
        """Starts a command, which the caller must stop. Invalid UTF-8 is read as surrogates."""
        return subprocess.Popen(
            [*self._launcher, *self._program(), *self.arguments(command)],
            env=self._environment(),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
            errors="surrogateescape",
        )

    def _program(self) -> Sequence[str]:
        path = shutil.which("etcdctl")
        if path is None:
            raise EtcdMissing("no `etcdctl` on the PATH: install Debian's etcd-client 3.4")
        return [path]

    def arguments(self, command: Command) -> list[str]:
        """Returns the arguments that follow the program's name, with placeholders expanded."""
        names = (name for name in ("--timeout", "--total-timeout") if name not in command.arguments)
        timeouts = [word for name in names for word in (name, TIMEOUT)]
        return [*timeouts, *map(self._expand, command.arguments)]

    def _environment(self) -> dict[str, str]:
        return {
            "PATH": os.environ["PATH"],
            "ETCDCTL_API": "2",
            "ETCDCTL_ENDPOINTS": self.endpoints,
        }

    def _expand(self, argument: str) -> str:
        if "{endpoints}" in argument:
            return argument.replace("{endpoints}", self.endpoints)
        for server in self.servers:
            endpoint = server.endpoint
            argument = argument.replace(f"{{id:{endpoint.name}}}", endpoint.member_id)
            argument = argument.replace(f"{{client:{endpoint.name}}}", endpoint.client_url)
            argument = argument.replace(f"{{peer:{endpoint.name}}}", endpoint.peer_url)
        return argument

    def _count_watchers(self) -> int:
        with self.servers[0].connect() as connection:
            body = connection.request("GET", "/v2/stats/store").body
        match = re.search(rb'"watchers":(\d+)', body)
        assert match is not None
        return int(match[1])

    def _outcome(self, command: Command, status: int, stdout: str, stderr: str) -> Outcome:
        out = self._normalize(stdout).splitlines(keepends=True)
        err = self._normalize(stderr).splitlines(keepends=True)
        if command.any_order:
            out = sorted(map(_sort_initial_cluster, out))
            err = sorted(map(_sort_initial_cluster, err))
        return Outcome(status, tuple(out), tuple(err))

    def _normalize(self, text: str) -> str:
        text = text.replace(self.endpoints, "<endpoints>")
        for endpoint in (server.endpoint for server in self.servers):
            for actual, placeholder in (
                (endpoint.client_url, f"<client of {endpoint.name}>"),
                (endpoint.peer_url, f"<peer of {endpoint.name}>"),
                (endpoint.client_url.removeprefix("http://"), f"<address of {endpoint.name}>"),
                (endpoint.member_id, f"<id of {endpoint.name}>"),
            ):
                text = text.replace(actual, placeholder)
        text = _TIME.sub("<time>", text)
        text = _TTL.sub(r"\1<ttl>", text)
        text = _ID.sub("<id>", text)
        return _ID_PADDING.sub("", text)


def _sort_initial_cluster(line: str) -> str:
    """Sorts the members in a line such as ETCD_INITIAL_CLUSTER="b=…,a=…"."""
    name, quote, members = line.partition('="')
    if not quote:
        return line
    return name + quote + ",".join(sorted(members.rstrip('"\n').split(",")))


def _interrupt_after(process: subprocess.Popen[str], last_line: str) -> str:
    """Reads stdout up to `last_line`, sends SIGINT, and returns what was read."""
    assert process.stdout is not None
    output = ""
    for line in process.stdout:
        output += line
        if line.rstrip("\n") == last_line:
            process.send_signal(signal.SIGINT)
            return output
    raise AssertionError(f"expected the line {last_line!r}, got {output!r}")
