"""Measures ordinary clients on slower disks, and beside careless ones (ordinary.go)."""

from collections.abc import Sequence

from loadtest import procfs
from loadtest.case import RATE, Bench, Group, Row, Turns
from loadtest.cases.v3 import FLAGS
from loadtest.cluster import V2_FLAGS, Cluster
from loadtest.conditions import slow_cluster
from loadtest.workloads import CellResult, workloads

SECONDS = 5.0

_ROWS = (
    Row("slower-txns", "600 Txns a second after syncs slow to 25 ms: p50", "ms", sync_ms=25),
    Row("slower-gets", "Serializable gets on the same connections: p50", "ms", sync_ms=25),
    Row("busy-alone", "300 JSON puts in flight, syncs of 4 ms", sync_ms=4),
    Row("busy-probed", "The same beside probes and scrapes", sync_ms=4),
    Row("replay-prev-kv", "A watch with `prev_kv` beside 300 replays: p90", "ms", sync_ms=0),
    Row("replay-prefix", "200 watches of a prefix beside 300 replays: p90", "ms", sync_ms=0),
    Row("abandoned-lists", "300 v2 lists of 5 MB, given up after 1 s: memory", "MiB", sync_ms=0),
    Row("leaked-watches", "A new watch beside 11,000 leaked ones: p90", "ms", sync_ms=0),
)


def _value(row: Row, result: CellResult, cluster: Cluster) -> float:
    if row.unit == RATE:
        return result.operations / result.seconds
    if row.unit == "MiB":
        return max(procfs.group_mib(member.pid, "VmHWM") for member in cluster.members)
    return result.p50_ms if row.name.startswith("slower") else result.p90_ms


def _run(bench: Bench, rows: Sequence[str]) -> Turns:
    for row in (each for each in _ROWS if each.name in rows):
        flags = FLAGS + V2_FLAGS if row.name == "abandoned-lists" else FLAGS
        with slow_cluster(bench.server, flags, bench.data) as (cluster, conditions):
            conditions.set(bench.sync_ms)
            result = workloads().run(row.name, cluster, SECONDS)
            measurement = bench.measurement(row.name, _value(row, result, cluster))
        measurement.errors = result.errors
        measurement.incorrect = result.incorrect
        measurement.elections = result.elections
        measurement.first_error = result.first_error
        yield measurement


GROUPS = (Group("neighbours", "v3", _ROWS, _run),)
