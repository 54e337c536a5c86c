"""These groups run realistic v3 workloads on three members, with clients on all of them.

The Go program in workloads/ generates the load of each row, which it calls a cell.
"""

import time
from collections.abc import Iterator, Sequence
from functools import partial

from loadtest import procfs
from loadtest.case import Bench, Group, Row, Turns
from loadtest.cluster import Cluster, StartFailed
from loadtest.results import Failure, Measurement
from loadtest.workloads import CellResult, WorkloadFailed, workloads

FLAGS = (f"--quota-backend-bytes={8 << 30}",)
_SETTLE_SECONDS = 1.0

_CELLS = {
    "tls-get": "get-64",
    "tls-connect": "connect",
    "tls-k8s": "k8s",
    "auth-get": "get-64",
    "auth-put": "put-64",
}
"""These rows run a cell that has another name."""

_NEED_SMALL_KEYS = {"get-1", "get-1000", "sget-1000", "mixed", "tls-get", "tls-connect", "auth-get"}


def run_group(group: str, bench: Bench, rows: Sequence[str]) -> Turns:
    """Starts the members, prepares what the rows need, and measures each row."""
    certificates = workloads().certificates if group == "tls" else None
    flags = ["-login"] if group == "auth" else []
    with bench.cluster(flags=FLAGS, certificates=certificates) as cluster:
        if "start" in rows:
            yield bench.measurement("start", cluster.start_seconds)
        if "idle" in rows:
            time.sleep(_SETTLE_SECONDS)
            yield bench.measurement("idle", _largest_memory_mib(cluster, "VmRSS"))
        for cell in setup_cells(group, rows):
            workloads().run(cell, cluster, bench.seconds)
        yield None
        for row in rows:
            if row not in ("start", "idle"):
                yield _measure(bench, cluster, row, flags)


def setup_cells(group: str, rows: Sequence[str]) -> Iterator[str]:
    """Yields the cells that must run before these rows, without being measured."""
    if _NEED_SMALL_KEYS.intersection(rows):
        yield "fill"
    if group == "big" and "load" not in rows:
        yield "load"
    if group == "auth":
        yield "auth"


def to_measurement(bench: Bench, row: str, result: CellResult) -> Measurement:
    """Converts a cell's totals to rates. Raises WorkloadFailed if no operation succeeded."""
    if not result.operations:
        raise WorkloadFailed(f"no operation succeeded: {result.first_error}")
    measurement = bench.measurement(row, result.operations / result.seconds)
    measurement.p50_ms = result.p50_ms
    measurement.p99_ms = result.p99_ms
    measurement.cpu_us = sum(result.cpu_seconds) * 1e6 / result.operations
    measurement.busiest_cpu_us = max(result.cpu_seconds) * 1e6 / result.operations
    measurement.client_cpu_us = result.client_cpu_seconds * 1e6 / result.operations
    if result.value_bytes:
        bytes_per_member = result.disk_bytes / len(result.cpu_seconds)
        measurement.write_amplification = bytes_per_member / result.value_bytes
    measurement.errors = result.errors
    measurement.incorrect = result.incorrect
    measurement.elections = result.elections
    measurement.first_error = result.first_error
    return measurement


def _measure(
    bench: Bench, cluster: Cluster, row: str, flags: Sequence[str]
) -> Measurement | Failure:
    try:
        if row == "memory":
            return bench.measurement(row, _largest_memory_mib(cluster, "VmHWM"))
        if row == "restart":
            return bench.measurement(row, cluster.restart())
        result = workloads().run(_CELLS.get(row, row), cluster, bench.seconds, flags)
        return to_measurement(bench, row, result)
    except (StartFailed, WorkloadFailed) as error:
        return bench.failure(row, error)


def _largest_memory_mib(cluster: Cluster, field: str) -> float:
    return max(procfs.group_mib(member.pid, field) for member in cluster.members)


def _group(name: str, *rows: Row) -> Group:
    return Group(name, "v3", rows, partial(run_group, name))


# Reads come before writes, because etcd 3.4 copies its write buffer for each read, and that buffer
# stays as large as a burst of writes has made it.
GROUPS = (
    _group(
        "kubernetes",
        Row("k8s-steady", "Kubernetes mix, 500 a second", by_latency=True),
        Row("k8s", "Kubernetes mix, 64 clients"),
        Row("compact", "Puts during a compaction", by_latency=True),
    ),
    _group(
        "big",
        Row("load", "Loading 150 MB"),
        Row("list", "List, pages of 500"),
        Row("list-keys", "List, keys only"),
        Row("count", "Count of 50,000 keys"),
        Row("get-cold", "Random gets in 150 MB"),
        Row("list-whole", "Requests during a 150 MB list", by_latency=True),
        Row("memory", "Peak memory with 150 MB", "MiB"),
        Row("restart", "Restart with 150 MB", "s"),
    ),
    _group(
        "rows",
        Row("start", "Start of an empty cluster", "s"),
        Row("idle", "Memory of an empty member", "MiB"),
        Row("get-1", "Get, 1 client"),
        Row("get-1000", "Get, 1,000 clients"),
        Row("sget-1000", "Serializable get, 1,000 clients"),
        Row("txn-read", "Transaction that reads 128 keys"),
        Row("mixed", "90% gets, 10% puts"),
        Row("put-1", "Put, 1 client"),
        Row("put-1000", "Put, 1,000 clients"),
    ),
    _group(
        "values",
        Row("put-8k", "Put of 8 KiB"),
        Row("put-64k", "Put of 64 KiB"),
        Row("put-1m", "Put of 1 MiB"),
    ),
    _group(
        "apps",
        Row("lock", "Contended lock"),
        Row("keepalive", "Lease keepalives"),
        Row("steady", "Put, 1,000 a second", by_latency=True),
        Row("lease", "Lease, from grant to revoke"),
        Row("txn", "Transaction of 9 operations"),
    ),
    _group(
        "watch",
        Row("fan-out", "1,000 watchers of one key"),
        Row("watch-keys", "Watchers of 1,000 keys"),
        Row("catch-up", "Watch of past revisions"),
        Row("put-watched", "Put to a key with 10,000 watches"),
        Row("put-streams", "Put to a key with 10,000 watch streams"),
    ),
    _group(
        "tls",
        Row("tls-get", "Get with mutual TLS"),
        Row("tls-connect", "New TLS connection per get"),
        Row("tls-k8s", "Kubernetes mix with mutual TLS"),
    ),
    _group(
        "auth",
        Row("auth-get", "Get with auth"),
        Row("auth-put", "Put with auth"),
    ),
)
