"""This case measures the cost of key history, by running the same writes with and without it."""

from functools import partial

from loadtest.case import Bench, Case, Row
from loadtest.cases.saturation import DEFAULT_VALUE_BYTES, KEYS, put
from loadtest.cases.v3 import h2load
from loadtest.results import Cell

_FLAGS = {"on": (), "off": ("--history-bytes=0",)}
_WRITES = {"v2": "PUT, 64 connections", "v3": "v3 Put, 64 in flight, h2load"}


def with_and_without_history(bench: Bench) -> list[Cell]:
    """Measures v2 and v3 writes on a new cluster for each setting of the history."""
    cells = []
    for name, flags in _FLAGS.items():
        with bench.cluster(flags=flags) as cluster:
            bench.load(cluster.leader(), "bench", KEYS, DEFAULT_VALUE_BYTES)
            puts = partial(h2load, cluster.leader().port, "put", 64, f"-D{bench.seconds}")
            cells.append(bench.measure(f"history-{name}-v3", cluster, puts))
            cells.append(put(64)(bench, cluster, f"history-{name}-v2"))
    return cells


def _rows(api: str, title: str) -> list[Row]:
    on, off = (Row(f"history-{name}-{api}", f"{title}, history {name}") for name in _FLAGS)
    return [on, off, Row(f"history-{api}", f"{title}: on / off", of=on.name, versus=off.name)]


_ROWS = tuple(row for api, title in _WRITES.items() for row in _rows(api, title))
CASES = (Case("history", _ROWS, with_and_without_history, "history"),)
