"""This module defines a benchmark `Case`, its report rows, and the `Bench` that measures it."""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Literal

from loadtest import procfs, wrk
from loadtest.probes import FsyncProbe
from loadtest.results import MAX_STOLEN_SHARE, STOLEN, Cell
from loadtest.servers import Cluster, Member, Side

Axis = Literal["connections", "value bytes", "keys", "members"]


@dataclass(frozen=True)
class Row:
    """A Row describes one line of the report, and its target. `higher` is true if more is better.

    `limit` is an absolute maximum for the value. `times` is the factor by which the value should
    beat etcd's, and `p99` the largest allowed ratio of our p99 latency to etcd's. A row with `of`
    and `versus` is not measured, but compares two other rows of vard_http. `at` places the row in a
    chart, as an axis and a position on it.
    """

    name: str
    title: str
    unit: str = "requests/s"
    higher: bool = True
    limit: float | None = None
    times: float = 1.0
    p99: float | None = None
    of: str | None = None
    versus: str | None = None
    at: tuple[Axis, int] | None = None


@dataclass(frozen=True)
class Case:
    """A Case starts a cluster and measures one or more rows on it."""

    name: str
    rows: tuple[Row, ...]
    run: Callable[[Bench], list[Cell]]
    group: Literal["main", "sweeps", "v3", "gateways", "history"] = "main"


@dataclass
class Bench:
    """A Bench starts and measures the servers of one side (vard_http or etcd) in one round.

    `scale` shrinks the large cases: 0.01 gives 10,000 keys instead of a million.
    """

    side: Side
    round: int
    seconds: int
    scale: float = 1.0
    data: Path | None = None
    show_progress: Callable[[str], None] = field(default=lambda text: None)
    attempts: int = 1

    def scaled(self, number: int) -> int:
        """Returns `number` multiplied by the scale, but at least 10."""
        return max(int(number * self.scale), 10)

    def cell(self, row: str, value: float) -> Cell:
        """Returns a result cell for this side and round."""
        return Cell(row=row, side=self.side, round=self.round, value=value)

    def cluster(self, size: int = 3, flags: Sequence[str] = ()) -> Cluster:
        """Returns a cluster that runs for the duration of a `with` block."""
        return Cluster(self.side, size, self.data, flags)

    def load(
        self,
        member: Member,
        directory: str,
        keys: int,
        size: int,
        per_directory: int = 0,
        connections: int = wrk.LOAD_CONNECTIONS,
    ) -> None:
        """Writes each key once, and shows the progress."""

        def show_count(loaded: int) -> None:
            self.show_progress(f"{loaded:,} of {keys:,} keys")

        wrk.load(
            member.port,
            directory,
            keys,
            size,
            per_directory,
            connections=connections,
            on_progress=show_count,
        )

    def saturate(
        self,
        row: str,
        cluster: Cluster,
        script: str,
        *arguments: object,
        connections: int,
        member: Member | None = None,
        headers: Sequence[str] = (),
    ) -> Cell:
        """Runs wrk against the leader or `member`. Returns the successful responses per second."""
        port = (member or cluster.leader()).port
        load = partial(
            wrk.run, port, script, arguments,
            connections=connections, seconds=self.seconds, headers=headers,
        )  # fmt: skip
        return self.measure(row, cluster, load)

    def measure(self, row: str, cluster: Cluster, load: Callable[[], wrk.LoadResult]) -> Cell:
        """Runs `load` and returns its successful responses per second, with the resource usage.

        It repeats the run, up to `attempts` times in all, until the hypervisor has stolen little
        CPU time. The least disturbed attempt counts, whatever its result.
        """
        taken = []
        for _ in range(self.attempts):
            with self.track_usage(cluster) as usage:
                taken.append((usage, load()))
            if usage.stolen <= MAX_STOLEN_SHARE:
                break
        usage, result = min(taken, key=lambda attempt: attempt[0].stolen)
        cell = self.cell(row, result.rate)
        cell.requests = result.requests
        cell.errors = result.errors
        cell.p50_ms = result.p50_ms
        cell.p99_ms = result.p99_ms
        usage.record_in(cell, result.requests)
        return cell

    @contextmanager
    def track_usage(self, cluster: Cluster) -> Iterator[ResourceUsage]:
        """Measures the members' CPU time and the disk's fsync latency during a `with` block."""
        usage = ResourceUsage(os.getloadavg()[0])
        before = [procfs.cpu_seconds(member.pid) for member in cluster.members]
        began = time.monotonic()
        stolen = procfs.stolen_seconds()
        with FsyncProbe(cluster.directory) as probe:
            yield usage
        usage.stolen = (procfs.stolen_seconds() - stolen) / (time.monotonic() - began)
        for member, start in zip(cluster.members, before, strict=True):
            usage.cpu_seconds[member.name] = procfs.cpu_seconds(member.pid) - start
        usage.fsync_ms = probe.percentile(50), probe.percentile(99)


@dataclass
class ResourceUsage:
    """ResourceUsage holds the load average, each member's CPU time, and fsync's p50 and p99."""

    load: float
    cpu_seconds: dict[str, float] = field(default_factory=dict)
    fsync_ms: tuple[float | None, float | None] = (None, None)
    stolen: float = 0.0
    """This is the share of the virtual machine's CPU time that its hypervisor withheld."""

    def record_in(self, cell: Cell, requests: int) -> None:
        """Stores the usage in `cell`, with the CPU time divided by the number of `requests`."""
        cell.load = self.load
        cell.extra[STOLEN] = round(100 * self.stolen, 1)
        cell.fsync_p50_ms, cell.fsync_p99_ms = self.fsync_ms
        if requests:
            cell.cpu_us = {name: used / requests * 1e6 for name, used in self.cpu_seconds.items()}
