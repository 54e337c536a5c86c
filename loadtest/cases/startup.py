"""These cases measure how quickly a server starts, as a process and embedded in a program."""

import statistics
import subprocess
import sys

from loadtest import procfs
from loadtest.case import Bench, Case, Row
from loadtest.results import Cell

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


def process(bench: Bench) -> list[Cell]:
    """Measures the CPU time that a single member has used when it is first healthy."""
    used = []
    for _ in range(STARTS):
        with bench.cluster(size=1) as cluster:
            used.append(procfs.cpu_seconds(cluster.members[0].pid))
    return [bench.cell("startup-cpu", statistics.median(used))]


def embedded(bench: Bench) -> list[Cell]:
    """Measures the time until a further embedded server is healthy. etcd has no such row."""
    if bench.side != "vard":
        return []
    printed = subprocess.check_output([sys.executable, "-c", _EMBEDDED_PROGRAM], text=True)
    return [bench.cell("startup-embedded", statistics.median(map(float, printed.split())))]


CASES = (
    Case(
        "startup-process",
        (Row("startup-cpu", "CPU time from start to /health", "s", False, limit=0.5),),
        process,
    ),
    Case(
        "startup-embedded",
        (Row("startup-embedded", "A second embedded server, to /health", "ms", False, limit=100),),
        embedded,
    ),
)
