"""Checks that a write on one connection costs each member a bounded number of system calls."""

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

from tests.harness.clients.wire import FORM, Connection
from tests.harness.servers.cluster import Cluster, running_cluster
from tests.harness.servers.processes import Server
from vard_http._peer.incoming_streams import ACKNOWLEDGE_DELAY_SECONDS
from vard_http.raft.state import Settings

pytestmark = pytest.mark.ci

REQUESTS: Final = 300

SHORT_BYTES: Final = 64
"""A shorter `write` has neither an entry nor a response to a client.

Those are counted separately, because their limit is so high that it would hide any other.
"""

# For each write the leader sends two AppendEntries and a response, and a follower one reply.
# A frame of SQLite's WAL takes two pwrite64 calls.
PER_WRITE: Final = {
    "leader": {"fdatasync": 1, "write": 3, "short write": 0, "pwrite64": 2},
    "follower": {"fdatasync": 1, "write": 0, "short write": 1, "pwrite64": 2},
}
MARGIN: Final = 0.5
"""Allows for a checkpoint and for entries that span two pages, but not for another call each."""

# Timers cause calls too, so a slow machine makes more of them for the same requests.
HEARTBEATS: Final = 2 * 10
COMMIT_NOTICES: Final = 2 * 1000 / Settings().notice_delay  # The delay is in milliseconds.
ACKNOWLEDGEMENTS: Final = 1 / ACKNOWLEDGE_DELAY_SECONDS
PER_SECOND: Final = {
    "leader": {"fdatasync": 2, "short write": HEARTBEATS + COMMIT_NOTICES, "pwrite64": 10},
    "follower": {"fdatasync": 2, "short write": HEARTBEATS + ACKNOWLEDGEMENTS, "pwrite64": 10},
}

_CALL: Final = re.compile(r"\d+ +(\w+)\(")
_WRITTEN_BYTES: Final = re.compile(r" write\(\d+, .*, (\d+)(?:\) += | <unfinished)")


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with running_cluster("vard", 3) as cluster:
        yield cluster


@contextlib.contextmanager
def traced(server: Server, report: Path) -> Iterator[None]:
    command = ["strace", "-f", "-e", "trace=fsync,fdatasync,write,pwrite64", "-o", str(report)]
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
    counted: Counter[str] = Counter()
    for line in report.read_text(errors="replace").splitlines():
        if write := _WRITTEN_BYTES.search(line):
            if (size := int(write[1])) != 8:
                counted["short write" if size < SHORT_BYTES else "write"] += 1
        elif call := _CALL.match(line):
            # SQLite uses fdatasync or fsync, depending on how it was built.
            counted[call[1].replace("fsync", "fdatasync")] += 1
    return counted


@pytest.mark.skipif(shutil.which("strace") is None, reason="needs strace")
@pytest.mark.parametrize("role", PER_WRITE)
def test_a_write_stays_within_its_system_calls(cluster: Cluster, role: str, tmp_path: Path) -> None:
    leader, (follower, other) = cluster.leader(), cluster.followers()
    server = leader if role == "leader" else follower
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
    assert counted["fdatasync"] >= REQUESTS * 0.3, "it does not sync what it acknowledges"
    for name, calls in PER_WRITE[role].items():
        limit = REQUESTS * (calls + MARGIN) + seconds * PER_SECOND[role].get(name, 0)
        assert counted[name] <= limit, (name, counted, seconds)
