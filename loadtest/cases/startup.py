"""These groups measure how quickly a server starts, as a process and embedded in a program."""

import statistics
import subprocess
import sys
from collections.abc import Sequence

from loadtest import procfs
from loadtest.case import Bench, Group, Row, Turns
from loadtest.servers import ROOT

STARTS = 9
"""Each row is the median of this many starts on an empty data directory."""

_EMBEDDED_PROGRAM = f"""
import time, urllib.request
from vard_http.embed import Server

with Server():
    for _ in range({STARTS}):
        started = time.perf_counter()
        with Server() as server, urllib.request.urlopen(server.endpoint + "/health"):
            print((time.perf_counter() - started) * 1000)
"""


def _process(bench: Bench, _: Sequence[str]) -> Turns:
    """Measures the CPU time that a single member has used when it is first healthy."""
    used = []
    for _start in range(STARTS):
        with bench.cluster(size=1) as cluster:
            used.append(procfs.cpu_seconds(cluster.members[0].pid))
    yield bench.measurement("startup-cpu", statistics.median(used))


def _embedded(bench: Bench, _: Sequence[str]) -> Turns:
    """Measures the time until a further embedded server is healthy."""
    command = [sys.executable, "-c", _EMBEDDED_PROGRAM]
    done = subprocess.run(command, capture_output=True, text=True, check=False, cwd=ROOT)
    if done.returncode != 0:
        raise RuntimeError(f"the embedding program failed: {done.stderr[-2000:]}")
    yield bench.measurement("startup-embedded", statistics.median(map(float, done.stdout.split())))


GROUPS = (
    Group(
        "startup-process",
        "startup",
        (Row("startup-cpu", "CPU time from start to `/health`", "s", sync_ms=0),),
        _process,
    ),
    Group(
        "startup-embedded",
        "startup",
        (
            Row(
                "startup-embedded",
                "A second embedded server, to `/health`",
                "ms",
                vard_only=True,
                sync_ms=0,
            ),
        ),
        _embedded,
    ),
)
