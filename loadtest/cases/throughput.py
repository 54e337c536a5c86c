"""Measures a cluster's throughput and CPU time under wrk."""

import math
from collections.abc import Sequence
from typing import NamedTuple

from loadtest import wrk
from loadtest.case import Bench
from loadtest.cluster import Cluster, Member
from loadtest.results import Measurement

KEYS = 1000
VALUE_BYTES = 100


class Script(NamedTuple):
    """A file in wrk/, and how to run it."""

    name: str
    arguments: Sequence[object]
    connections: int


def saturate(
    bench: Bench, row: str, cluster: Cluster, member: Member, script: Script
) -> Measurement:
    """Sends all requests to `member`. Raises WrkFailed."""
    cpu_before = cluster.cpu_seconds()
    result = wrk.run(
        member.port,
        script.name,
        script.arguments,
        connections=script.connections,
        seconds=math.ceil(bench.seconds),
    )
    if not result.requests:
        raise wrk.WrkFailed("no request completed")
    measurement = bench.measurement(row, result.rate)
    measurement.p50_ms = result.p50_ms
    measurement.p99_ms = result.p99_ms
    measurement.cpu_us = (cluster.cpu_seconds() - cpu_before) * 1e6 / result.requests
    measurement.errors = result.errors
    return measurement
