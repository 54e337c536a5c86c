"""Measures a cluster's throughput and CPU time under wrk."""

import math
from collections.abc import Iterable, Mapping

from loadtest import wrk
from loadtest.case import Bench
from loadtest.cluster import Cluster, Member
from loadtest.results import Measurement


def saturate(
    bench: Bench,
    row: str,
    cluster: Cluster,
    member: Member,
    requests: Iterable[wrk.Request],
    headers: Mapping[str, str],
    connections: int,
) -> Measurement:
    """Sends random ones of the requests to `member`. Raises WrkFailed."""
    requests = list(requests)  # Generating them takes time, in which the members must not count.
    seconds = math.ceil(bench.seconds)
    cpu_before = cluster.cpu_seconds()
    result = wrk.run(member.url, requests, headers, connections=connections, seconds=seconds)
    if not result.requests:
        raise wrk.WrkFailed("no request completed")
    measurement = bench.measurement(row, result.rate)
    measurement.p50_ms = result.p50_ms
    measurement.p99_ms = result.p99_ms
    measurement.cpu_us = (cluster.cpu_seconds() - cpu_before) * 1e6 / result.requests
    measurement.errors = result.errors
    return measurement
