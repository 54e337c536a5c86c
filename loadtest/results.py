"""Defines the format of results.json, and selects measurements from it."""

from collections.abc import Callable, Collection
from pathlib import Path

import msgspec


class Measurement(msgspec.Struct, kw_only=True, omit_defaults=True):
    """The result of one row on one server in one round.

    The CPU times are per operation: of all members, of the busiest one, and of the load generator.
    `write_amplification` is the bytes that a member writes to its disk for each byte of value.
    `sync_ms` was added to each sync, and `run` is the number of a Run.
    """

    row: str
    server: str
    round: int
    sync_ms: float = 0.0
    run: int = 0
    value: float
    p50_ms: float | None = None
    p99_ms: float | None = None
    get_p90_ms: float | None = None
    failed_percent: float | None = None
    cpu_us: float | None = None
    busiest_cpu_us: float | None = None
    client_cpu_us: float | None = None
    client_busy_percent: float | None = None
    """The share of the time in which the load generator ran or waited for a core."""
    write_amplification: float | None = None
    errors: int = 0
    incorrect: int = 0
    elections: int = 0
    first_error: str = ""
    steal_percent: float = 0.0
    """The share of the CPU time that the hypervisor withheld during the row's group."""


class Failure(msgspec.Struct, kw_only=True):
    """Records why a row could not be measured."""

    row: str
    server: str
    round: int
    sync_ms: float = 0.0
    run: int = 0
    reason: str


class Run(msgspec.Struct, kw_only=True):
    """Records one invocation of the benchmark that contributed to the results."""

    number: int
    started: str
    version: str
    flags: str
    """The options that determine what was measured."""
    machine: dict[str, str]


Metric = Callable[[Measurement], float | None]


class Results(msgspec.Struct, kw_only=True):
    """Holds all measurements, with the runs that they come from."""

    runs: list[Run] = []
    measurements: list[Measurement] = []
    failures: list[Failure] = []

    @classmethod
    def load(cls, path: Path) -> Results:
        """Reads a results.json. Raises OSError or msgspec.DecodeError."""
        return msgspec.json.decode(path.read_bytes(), type=cls)

    def save(self, path: Path) -> None:
        """Replaces the file atomically, so that an interrupted run never leaves half of it."""
        temporary = path.with_suffix(".new")
        temporary.write_bytes(msgspec.json.format(msgspec.json.encode(self), indent=1) + b"\n")
        temporary.replace(path)

    def add(self, result: Measurement | Failure) -> None:
        """Stores a result in place of any earlier one for the same row, disk, server and round."""
        self.measurements = [each for each in self.measurements if _key(each) != _key(result)]
        self.failures = [each for each in self.failures if _key(each) != _key(result)]
        if isinstance(result, Measurement):
            self.measurements.append(result)
        else:
            self.failures.append(result)

    def discard(self, rows: Collection[tuple[str, float]]) -> None:
        """Removes the results of these pairs of a row and `sync_ms`, and the runs without any."""
        self.measurements = [m for m in self.measurements if (m.row, m.sync_ms) not in rows]
        self.failures = [each for each in self.failures if (each.row, each.sync_ms) not in rows]
        cited = {each.run for each in self.measurements} | {each.run for each in self.failures}
        self.runs = [run for run in self.runs if run.number in cited]

    def on_disk(self, sync_ms: float) -> Results:
        """Returns the measurements with this delay of syncs. Only those may be compared."""
        return Results(measurements=[m for m in self.measurements if m.sync_ms == sync_ms])

    def servers(self, rows: Collection[str]) -> list[str]:
        """Returns the names of the servers that have a measurement of any of these rows."""
        return sorted({each.server for each in self.measurements if each.row in rows})

    def by_round(self, row: str, server: str, metric: Metric) -> dict[int, float]:
        """Returns a metric for each round in which it was measured."""
        return {
            each.round: value
            for each in self.measurements
            if (each.row, each.server) == (row, server) and (value := metric(each)) is not None
        }


def _key(result: Measurement | Failure) -> tuple[str, float, str, int]:
    return result.row, result.sync_ms, result.server, result.round
