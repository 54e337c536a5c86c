"""Measures what clients notice when the syncs of some members become slow (slow_disk.go)."""

from collections.abc import Sequence
from functools import partial
from typing import NamedTuple

from loadtest.case import Bench, Group, Row, Suite, Turns
from loadtest.cases.v3 import FLAGS
from loadtest.cluster import V2_FLAGS
from loadtest.conditions import slow_cluster
from loadtest.workloads import WorkloadFailed, workloads

SECONDS = 10.0


class _Slowdown(NamedTuple):
    members: str
    """The value of the load generator's flag -slow-members."""
    sync_ms: float
    title: str


_SLOWDOWNS = (
    _Slowdown("none", 0, "none"),
    _Slowdown("all", 20, "20 ms on all members"),
    _Slowdown("follower", 200, "200 ms on one follower"),
    _Slowdown("leader", 200, "200 ms on the leader"),
)


def _run(api: str, bench: Bench, rows: Sequence[str]) -> Turns:
    """The load generator slows the syncs itself, so the server's reaction is measured too."""
    for row in rows:
        server_flags = V2_FLAGS if api == "v2" else FLAGS
        with slow_cluster(bench.server, server_flags, bench.data) as (cluster, conditions):
            flags = [
                f"-api={api}",
                f"-slow-members={row.rpartition('-')[2]}",
                f"-sync-ms={bench.sync_ms}",
                "-sync-files=" + ",".join(map(str, conditions.sync_files)),
            ]
            result = workloads().run("slow-disk", cluster, SECONDS, flags)
        if not (result.p90_ms and result.get_p90_ms):
            raise WorkloadFailed(f"no put or no get succeeded: {result.first_error}")
        failed = result.errors + result.incorrect
        measurement = bench.measurement(row, result.p90_ms)
        measurement.get_p90_ms = result.get_p90_ms
        measurement.failed_percent = 100 * failed / (failed + result.operations)
        measurement.errors = result.errors
        measurement.incorrect = result.incorrect
        measurement.elections = result.elections
        measurement.first_error = result.first_error
        yield measurement


def _group(suite: Suite, api: str) -> Group:
    rows = tuple(
        Row(f"{suite}-{each.members}", each.title, "ms", sync_ms=each.sync_ms)
        for each in _SLOWDOWNS
    )
    return Group(suite, suite, rows, partial(_run, api))


GROUPS = (_group("slow-v3", "grpc"), _group("slow-v2", "v2"))
