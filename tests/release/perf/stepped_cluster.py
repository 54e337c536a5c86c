"""Starts members under stepped_server.py, steps them in turn, and reads their counters."""

import json
import os
import re
import socket
import subprocess
import sys
import tempfile
import time
from collections import Counter
from contextlib import ExitStack, contextmanager
from pathlib import Path

from tests.harness.servers.ports import lease_port
from tests.harness.timeouts import TIMEOUT_SECONDS

SERVER = Path(__file__).with_name("stepped_server.py")
SOCKET = "localhost:1"
"""The name of a Unix socket's file."""

CALLGRIND = (
    "valgrind",
    "--tool=callgrind",
    "--instr-atstart=no",
    "--collect-systime=yes",
    "--separate-recs=1",
    "--dump-before=getloadavg",
    "--callgrind-out-file=callgrind",
)
VALGRIND_SLOWDOWN = 10
START_SECONDS = 30
"""In this much virtual time, the first member is elected and all have published their versions."""


class Member:
    """Counts function calls, SQL statements and the bytes written to files and sockets."""

    wrapper = ()
    timeout = TIMEOUT_SECONDS

    def __init__(self, stack, source, directory, flags):
        directory.mkdir()
        self.directory = directory
        self._control, theirs = socket.socketpair()
        stack.enter_context(self._control).settimeout(self.timeout)
        self._replies = stack.enter_context(self._control.makefile("rb"))
        self._reply_bytes = 0
        environment = {
            "ETCD_NAME": directory.name,
            "PATH": os.environ["PATH"],
            "PYTHONHASHSEED": "0",
            "PYTHONPATH": str(source),
        }
        with theirs, open(directory / "log", "wb") as log:
            self._process = subprocess.Popen(
                [*self.wrapper, sys.executable, "-P", SERVER, str(theirs.fileno()), *flags],
                cwd=directory,
                env=environment,
                pass_fds=[theirs.fileno()],
                stderr=log,
            )
        stack.callback(self._process.wait)
        stack.callback(self._process.kill)
        self._read_reply()

    def ask(self, command):
        self._control.sendall(command.encode() + b"\n")
        return self._read_reply()

    def _read_reply(self):
        line = self._replies.readline()
        assert line, (self.directory / "log").read_text()
        self._reply_bytes += len(line)
        return json.loads(line)

    def start_counting(self):
        self.ask("profile")

    def totals(self):
        totals = self.ask("counts")
        io = Path(f"/proc/{self._process.pid}/io")
        if io.exists():
            totals["bytes"] = int(re.search(r"wchar: (\d+)", io.read_text())[1]) - self._reply_bytes
        return totals


class ValgrindMember(Member):
    """Counts instructions and system calls."""

    wrapper = CALLGRIND
    timeout = VALGRIND_SLOWDOWN * TIMEOUT_SECONDS

    def start_counting(self):
        self._totals = Counter()
        # Without ptrace, valgrind takes the command only while its program runs.
        vgdb = ["vgdb", f"--pid={self._process.pid}", "--max-invoke-ms=0", "instrumentation", "on"]
        with subprocess.Popen(
            vgdb, env={"PATH": os.environ["PATH"]}, stderr=subprocess.PIPE
        ) as run:
            while run.poll() is None:
                self.ask("step 0")
            assert run.returncode == 0, run.stderr.read()

    def totals(self):
        self.ask("counts")
        (dump,) = self.directory.glob("callgrind.*")
        found = re.search(r"^totals: (\d+) (\d+)", dump.read_text(), re.MULTILINE)
        dump.unlink()
        self._totals.update({"instructions": int(found[1]), "system calls": int(found[2])})
        return self._totals


class Cluster:
    def __init__(self, members):
        self.members = members
        self.steps = 0

    def step(self, seconds):
        """Steps each member. Time stands still while a thread is at work, as during a start."""
        deadline = time.monotonic() + self.members[0].timeout
        while any(self._step_each(seconds)):
            assert time.monotonic() < deadline, "a thread does not end; see `replace_threads`"
            seconds = 0
            time.sleep(0.01)

    def _step_each(self, seconds):
        self.steps += 1
        return [member.ask(f"step {seconds}") for member in self.members]

    def settle(self, seconds):
        """Advances the time, and lets the members exchange what follows from that."""
        self.step(seconds)
        for _ in self.members:
            self.step(0)

    def checkpoint(self):
        for member in self.members:
            member.ask("checkpoint")

    def connect(self):
        """Connects to the leader. Unlike TCP, a Unix socket has delivered once `send` returns."""
        connection = socket.socket(socket.AF_UNIX)
        connection.connect(str(self.members[0].directory / SOCKET))
        connection.setblocking(False)
        self.step(0)
        return connection

    def totals(self):
        totals = Counter()
        for member in self.members:
            totals.update(member.totals())
        return totals


@contextmanager
def stepped_cluster(source, size, member_type, more_flags=()):
    """Runs the package `vard_http` that is in the directory `source`."""
    with ExitStack() as stack:
        root = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        urls = {}
        for number in range(size):
            lease = lease_port()
            stack.callback(lease.release)
            urls[f"m{number}"] = f"http://127.0.0.1:{lease.port}"
        cluster = Cluster([])
        for name, url in urls.items():
            flags = [
                "--enable-v2",
                f"--listen-client-urls=unix://{SOCKET}",
                f"--advertise-client-urls=unix://{SOCKET}",
                f"--listen-peer-urls={url}",
                f"--initial-advertise-peer-urls={url}",
                "--initial-cluster=" + ",".join(map("=".join, urls.items())),
                f"--election-timeout={50_000 if cluster.members else 5000}",
                "--initial-election-tick-advance=false",
                *more_flags,
            ]
            cluster.members.append(member_type(stack, source, root / name, flags))
            cluster.settle(0)
        for _ in range(2 * START_SECONDS):
            cluster.settle(0.5)
        for member in cluster.members:
            member.start_counting()
        yield cluster
