"""Measures a modest client's latency while another client floods new members (floods.go)."""

from collections.abc import Sequence

from loadtest.case import MAIN_SYNC_MS, Bench, Group, Row, Turns, with_sync_ms
from loadtest.cases.v3 import FLAGS
from loadtest.cluster import V2_FLAGS
from loadtest.conditions import slow_cluster
from loadtest.workloads import WorkloadFailed, workloads

MIN_SECONDS = 8.0
"""The modest client needs this long to send enough requests for a p90."""

_ROWS = (
    Row("flood-none", "A modest client's p90, alone", "ms"),
    Row("flood-puts", "Its p90 beside 4,000 puts", "ms"),
    Row("flood-follower", "Its p90 beside 4,000 puts to a follower", "ms"),
    Row("flood-large", "Its p90 beside 100 puts of 500 KB", "ms"),
    Row("flood-txns", "Its p90 beside 250 Txns of 128 puts", "ms"),
    Row("flood-compares", "Its p90 beside 25 Txns that compare 10,000 keys", "ms"),
    Row("flood-gets", "Its p90 beside 4,000 gets", "ms"),
    Row("flood-lists", "Its p90 beside 40 lists of 10 MB", "ms"),
    Row("flood-watches", "Its p90 beside 50 puts with 10,000 watches", "ms"),
    Row("flood-json", "Its p90 beside 1,000 JSON puts", "ms"),
    Row("flood-v2-puts", "Its p90 beside 1,000 v2 PUTs", "ms"),
    Row("flood-v2-lists", "Its p90 beside 40 v2 lists of 10,000 keys", "ms"),
)


def _run(bench: Bench, rows: Sequence[str]) -> Turns:
    for row in rows:
        cell, flags = ("flood-puts", ["-flood-follower"]) if row == "flood-follower" else (row, [])
        server_flags = FLAGS + V2_FLAGS if "v2" in row else FLAGS
        with slow_cluster(bench.server, server_flags, bench.data) as (cluster, conditions):
            conditions.set(bench.sync_ms)
            result = workloads().run(cell, cluster, max(bench.seconds, MIN_SECONDS), flags)
        if not result.p90_ms:
            raise WorkloadFailed(f"no request of the modest client succeeded: {result.first_error}")
        measurement = bench.measurement(row, result.p90_ms)
        measurement.p99_ms = result.p99_ms
        measurement.errors = result.errors
        measurement.incorrect = result.incorrect
        measurement.elections = result.elections
        measurement.first_error = result.first_error
        yield measurement


GROUPS = (Group("floods", "v3", with_sync_ms(MAIN_SYNC_MS, _ROWS), _run),)
