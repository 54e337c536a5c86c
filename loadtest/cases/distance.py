"""Measures a lone large put among members that are far apart (distance.go)."""

from collections.abc import Sequence

from loadtest.case import MAIN_SYNC_MS, Bench, Group, Row, Turns
from loadtest.cases.v3 import FLAGS
from loadtest.conditions import slow_cluster
from loadtest.workloads import WorkloadFailed, workloads

ROUND_TRIP_MS = 80.0

MIN_SECONDS = 6.0
"""The client pauses between its puts, and needs this long for a median."""

_ROW = Row(
    "distant-put", "A lone put of 1 MB with round trips of 80 ms", "ms", sync_ms=MAIN_SYNC_MS
)


def _run(bench: Bench, rows: Sequence[str]) -> Turns:
    with slow_cluster(bench.server, FLAGS, bench.data, has_links=True) as (cluster, conditions):
        conditions.set(bench.sync_ms, ROUND_TRIP_MS)
        result = workloads().run(_ROW.name, cluster, max(bench.seconds, MIN_SECONDS), [])
    if not result.p50_ms:
        raise WorkloadFailed(f"no put succeeded: {result.first_error}")
    measurement = bench.measurement(_ROW.name, result.p50_ms)
    measurement.errors = result.errors
    measurement.incorrect = result.incorrect
    measurement.elections = result.elections
    measurement.first_error = result.first_error
    yield measurement


GROUPS = (Group("distance", "v3", (_ROW,), _run),)
