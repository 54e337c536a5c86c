"""Measures how far back the key history reaches under Kubernetes, in virtual time.

The real store gets the writes of loadtest/workloads/nodes.go, and is compacted as kube-apiserver
does it. The result is the reach right after a compaction, when it is shortest.
"""

from itertools import count

from tests.harness.in_process.v3_rows import MemoryRows
from vard_http._statemachine.key_history import (
    DEFAULT_EXCLUDED_PREFIXES,
    HistoryRules,
)
from vard_http._statemachine.mvcc.keys.revisions import Revisions
from vard_http._storage.history.store import HISTORY_AGE_NANOSECONDS, HISTORY_BYTES
from vard_http._util.units import NANOSECONDS_PER_SECOND

COMPACTION_INTERVAL_SECONDS = 300

LOAD = ((b"leases", 10, 500), (b"pods", 50, 5000), (b"events", 50, 700))
"""Each resource has the seconds between two writes for one node, and the bytes of a value."""

SETTINGS = {
    "64 MiB, only Secrets excluded": (HISTORY_BYTES, DEFAULT_EXCLUDED_PREFIXES[:1]),
    "the defaults": (HISTORY_BYTES, DEFAULT_EXCLUDED_PREFIXES),
    "1 GiB": (1 << 30, DEFAULT_EXCLUDED_PREFIXES),
}


def write_for_a_second(store, nodes, second):
    store.at = second * NANOSECONDS_PER_SECOND
    for resource, period, size in LOAD:
        for node in range(second % period, nodes, period):
            key = b"/registry/%b/namespace-000/workload-00000000-%07d" % (resource, node)
            store.put(key, bytes(size), 0)
            store.commit()


def reach_seconds(nodes, max_bytes, excluded):
    rules = HistoryRules(max_bytes, HISTORY_AGE_NANOSECONDS, excluded)
    store = Revisions(MemoryRows())
    seconds = count(1)
    while not store.obsolete.has_expired:
        previous = store.revision
        for _ in range(COMPACTION_INTERVAL_SECONDS):
            write_for_a_second(store, nodes, next(seconds))
        store.compact(previous)
        while store.sweep(100_000, rules):
            pass
    return (store.at - store.history_start_time()) / NANOSECONDS_PER_SECOND


if __name__ == "__main__":
    for name, setting in SETTINGS.items():
        for nodes in (100, 5000):
            print(
                f"{name}, {nodes} nodes: {reach_seconds(nodes, *setting) / 60:.1f} min", flush=True
            )
