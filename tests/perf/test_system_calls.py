"""Checks that a write on one connection costs each member a bounded number of system calls."""

from __future__ import annotations

import contextlib
import re
import shutil
import signal
import subprocess
import time
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import pytest

from tests.harness.cluster import Cluster, running_cluster
from tests.harness.processes import Server
from tests.harness.wire import FORM, Connection

REQUESTS: Final = 300

# For each write the leader sends two AppendEntries, a response, and sometimes a commit notice.
# A frame of SQLite's WAL takes two pwrite64 calls, and some writes spill into a second page.
LEADER: Final = {"fdatasync": 1.1, "write": 4.2, "pwrite64": 2.4}
FOLLOWER: Final = {"fdatasync": 1.1, "write": 1.3, "pwrite64": 2.4}
HEARTBEATS: Final = 20
"""The leader's heartbeats to two followers cost this many writes a second."""

_CALL: Final = re.compile(r"\d+ +(\w+)\(")
_WAKES: Final = re.compile(r" write\(\d+, .*, 8(\) += 8| <unfinished \.\.\.>)$")


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with running_cluster("vard", 3) as cluster:
        yield cluster


@contextlib.contextmanager
def traced(server: Server, report: Path) -> Iterator[None]:
    command = ["strace", "-f", "-e", f"trace=fsync,{','.join(LEADER)}", "-o", str(report)]
    command += ["-p", str(server.pid)]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as tracer:
        assert tracer.stderr is not None
        if "attached" not in (message := tracer.stderr.readline()):
            pytest.skip(f"strace cannot attach here: {message}")
        yield
        tracer.send_signal(signal.SIGINT)


def put(connection: Connection, number: int) -> None:
    target = f"/v2/keys/k{number % 10}"
    headers = {"Content-Type": FORM}
    assert connection.request("PUT", target, headers, b"value=1").status in (200, 201)


def counts(report: Path) -> Counter[str]:
    """Counts calls by name, except the 8-byte writes with which a thread wakes the event loop.

    The number of those depends on the machine's load.
    """
    lines = report.read_text(errors="replace").splitlines()
    called = (_CALL.match(line) for line in lines if not _WAKES.search(line))
    # SQLite uses fdatasync or fsync, depending on how it was built.
    return Counter(call[1].replace("fsync", "fdatasync") for call in called if call)


@pytest.mark.skipif(shutil.which("strace") is None, reason="needs strace")
@pytest.mark.parametrize("role", ["leader", "follower"])
def test_a_write_stays_within_its_system_calls(cluster: Cluster, role: str, tmp_path: Path) -> None:
    leader, (follower, other) = cluster.leader(), cluster.followers()
    server, budget = (leader, LEADER) if role == "leader" else (follower, FOLLOWER)
    report = tmp_path / "strace"
    with leader.connect() as connection:
        put(connection, 0)
        if server is follower:
            other.pause()  # or the traced follower would lag and batch its syncs
        began = time.monotonic()
        with traced(server, report):
            for number in range(REQUESTS):
                put(connection, number)
        seconds = time.monotonic() - began
        if server is follower:
            other.resume()
    counted = counts(report)
    counted["write"] -= round(seconds * HEARTBEATS)
    assert counted["fdatasync"] >= REQUESTS * 0.3, "it does not sync what it acknowledges"
    for name, limit in budget.items():
        assert counted[name] <= REQUESTS * limit, (name, counted)
