"""Runs the workloads on a fixed schedule, and divides the members' counts by the operations."""

from collections import Counter
from contextlib import ExitStack, contextmanager

from tests.harness.paths import ROOT
from tests.release.perf.stepped_cluster import Member, stepped_cluster
from tests.release.perf.workloads import WORKLOADS

WARM_UP_OPERATIONS = 128
"""These create the keys, fill the caches, and let Python specialize its code."""

STEP_SECONDS = {1: 0.001, 64: 0.004}
"""The virtual time of a step, by the width of a round. Timers and sampling depend on the rate."""

MAX_STEPS_PER_ROUND = 100
IDLE_STEPS = 100
PAUSE_SECONDS = 10
"""In this time a member does the work that it keeps for idle times, which is not counted."""


def measure(operations, source=ROOT, members=1, member_type=Member, prefix="", flags=()):
    """Returns the counts per operation, for each width of the workloads with this prefix.

    `operations` maps a width, which is the number of concurrent operations, to their total.
    """
    with stepped_cluster(source, members, member_type, flags) as cluster:
        return {
            f"{name} x{width}": _measure_workload(cluster, make_workload, width, count)
            for name, make_workload in WORKLOADS.items()
            if name.startswith(prefix)
            for width, count in operations.items()
        }


def _measure_workload(cluster, make_workload, width, count):
    for _ in range(PAUSE_SECONDS):
        cluster.settle(1)
    with ExitStack() as stack:
        workload = make_workload(lambda: stack.enter_context(cluster.connect()), width)
        _run(cluster, workload, width, WARM_UP_OPERATIONS)
        with _counted(cluster) as busy:
            _run(cluster, workload, width, count)
        with _counted(cluster) as idle:
            for _ in range(IDLE_STEPS):
                cluster.step(0)
    # What an empty step costs is the measurement's own work.
    scale = busy.pop("steps") / IDLE_STEPS
    return {unit: (busy[unit] - scale * idle[unit]) / count for unit in busy}


def _run(cluster, workload, width, count):
    for first in range(0, count, width):
        workload.send(range(first, first + width))
        _finish_round(cluster, workload, width)
    cluster.settle(0)  # The followers apply the last round.
    cluster.checkpoint()  # Otherwise, the next workload would pay for the pages of this one.


def _finish_round(cluster, workload, width):
    done = 0
    for _ in range(MAX_STEPS_PER_ROUND):
        cluster.step(STEP_SECONDS[width])
        done += workload.receive()
        if done == width:
            return
    raise AssertionError(f"{done} of {width} operations have succeeded")


@contextmanager
def _counted(cluster):
    counts = Counter()
    counts.subtract(cluster.totals(), steps=cluster.steps)
    yield counts
    counts.update(cluster.totals(), steps=cluster.steps)
