"""Finds the largest Kubernetes cluster that three members carry, by the model in nodes.go."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial

from loadtest.case import NODES, Bench, Group, Row, Turns
from loadtest.cases.v3 import FLAGS
from loadtest.cluster import Cluster
from loadtest.workloads import CellResult, workloads

KUBERNETES_LIMIT = 5000

LARGER_SIZES = (7500, 10_000, 15_000, 20_000, 30_000)
SMALLER_SIZES = (500, 1000, 2000, 3000, 4000)

PERIOD_SECONDS = 60.0
MAX_P99_MS = 100.0

_MAX_OVERRUN = 1.05
"""A period takes longer if its list or a watcher has fallen behind."""


def is_carried(result: CellResult) -> bool:
    if result.errors or result.incorrect or result.elections:
        return False
    return result.p99_ms < MAX_P99_MS and result.seconds < PERIOD_SECONDS * _MAX_OVERRUN


def _run_period(cluster: Cluster, nodes: int) -> CellResult:
    flags = [f"-nodes={nodes}"]
    workloads().run("nodes-add", cluster, PERIOD_SECONDS, flags)
    result = workloads().run("nodes", cluster, PERIOD_SECONDS, flags)
    print(
        f"  {nodes} nodes: p99 {result.p99_ms:.1f} ms, {result.errors} errors,"
        f" leader {_leader_percent(result):.0f}% of a core for {result.seconds:.0f} s",
        flush=True,
    )
    return result


@contextmanager
def _growing_cluster(bench: Bench) -> Iterator[Callable[[int], CellResult]]:
    """Yields a function that measures new members at a size, which must rise with each call."""
    with bench.cluster(flags=FLAGS, certificates=workloads().certificates) as cluster:
        yield partial(_run_period, cluster)


def _search(bench: Bench) -> Iterator[tuple[int, CellResult]]:
    """Measures Kubernetes' limit, and then grows the cluster or bisects the smaller sizes."""
    with _growing_cluster(bench) as measure:
        for nodes in (KUBERNETES_LIMIT, *LARGER_SIZES):
            result = measure(nodes)
            yield nodes, result
            if not is_carried(result):
                break
    if nodes > KUBERNETES_LIMIT:
        return
    candidates = list(SMALLER_SIZES)
    while candidates:
        middle = len(candidates) // 2
        nodes = candidates[middle]
        with _growing_cluster(bench) as measure:
            result = measure(nodes)
        yield nodes, result
        candidates = candidates[middle + 1 :] if is_carried(result) else candidates[:middle]


def _leader_percent(result: CellResult) -> float:
    """The leader also serves the list, so it is the busiest member."""
    return 100 * max(result.cpu_seconds) / result.seconds


def _run(bench: Bench, rows: Sequence[str]) -> Turns:
    if {"nodes-max", "nodes-max-cpu"}.isdisjoint(rows):
        with _growing_cluster(bench) as measure:
            results = {KUBERNETES_LIMIT: measure(KUBERNETES_LIMIT)}
    else:
        results = dict(_search(bench))
    largest = max((nodes for nodes, result in results.items() if is_carried(result)), default=0)
    at_limit = results[KUBERNETES_LIMIT]
    values = {
        "nodes-p99": at_limit.p99_ms,
        "nodes-cpu": _leader_percent(at_limit),
        "nodes-max": largest,
        "nodes-max-cpu": _leader_percent(results[largest]) if largest else 0,
    }
    for row in rows:
        measurement = bench.measurement(row, values[row])
        # Timeouts are expected beyond the largest size, but incorrect responses never are.
        measurement.incorrect = sum(result.incorrect for result in results.values())
        measurement.errors = at_limit.errors
        measurement.elections = at_limit.elections
        measurement.first_error = at_limit.first_error
        yield measurement


_ROWS = (
    Row("nodes-p99", "5,000 nodes: p99 of writes", "ms"),
    Row("nodes-cpu", "5,000 nodes: the leader's CPU", "% of a core"),
    Row("nodes-max", "Most nodes with p99 under 100 ms", NODES),
    Row("nodes-max-cpu", "The leader's CPU at that size", "% of a core"),
)
GROUPS = (Group("nodes", "v3", _ROWS, _run),)
