"""The rows of the benchmark, and the groups in which they are measured."""

from collections.abc import Callable, Generator, Iterable, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Literal

from loadtest.cluster import Cluster
from loadtest.results import Failure, Measurement
from loadtest.servers import VARD, Server

Suite = Literal["v3", "json", "v2", "slow-v3", "slow-v2", "locust", "commands", "data", "startup"]

MAIN_SYNC_MS = 2.0
"""The main results add this to each sync, which is typical of a cloud's network disks."""

RATE = "ops/s"
NODES = "nodes"
"""More is better in rows of these two units. In all other rows, less is better."""


@dataclass(frozen=True)
class Row:
    """One line of the report.

    With `by_latency`, the row's main result is its p99 latency and not its rate. A row with a
    `baseline` is compared with that other row of the references. A row with `sync_ms` is only
    measured with that delay of syncs, whichever the run asks for.
    """

    name: str
    title: str
    unit: str = RATE
    by_latency: bool = False
    vard_only: bool = False
    baseline: str | None = None
    sync_ms: float | None = None


def with_sync_ms(sync_ms: float, rows: Iterable[Row]) -> tuple[Row, ...]:
    return tuple(replace(row, sync_ms=sync_ms) for row in rows)


@dataclass(frozen=True)
class LocustOptions:
    """The size of each run of Locust, and the directory for its own reports, if any."""

    users: int = 100
    members: int = 3
    reports: Path | None = None


@dataclass(frozen=True)
class Bench:
    """Measures one server in one round.

    Its members store their data below `data`, and each of their syncs takes `sync_ms` longer.
    """

    server: Server
    round: int
    seconds: float
    data: Path | None = None
    sync_ms: float = 0.0
    locust: LocustOptions = field(default_factory=LocustOptions)
    _clusters: list[Cluster] = field(default_factory=list, init=False, compare=False)

    @property
    def is_vard(self) -> bool:
        """Is also true for the release before."""
        return self.server.name.startswith(VARD.name)

    def cluster(
        self,
        size: int = 3,
        flags: Sequence[str] = (),
        certificates: Path | None = None,
        *,
        client_cert_auth: bool = True,
    ) -> Cluster:
        """Returns a cluster that runs for the duration of a `with` block."""
        cluster = Cluster(
            self.server,
            size,
            self.data,
            flags,
            certificates,
            sync_ms=self.sync_ms or None,
            client_cert_auth=client_cert_auth,
        )
        self._clusters.append(cluster)
        return cluster

    def await_idle(self) -> None:
        """Waits until the members that still run have done the work that a load left behind."""
        for cluster in self._clusters:
            cluster.await_idle()

    def measurement(self, row: str, value: float) -> Measurement:
        return Measurement(
            row=row, server=self.server.name, round=self.round, sync_ms=self.sync_ms, value=value
        )

    def failure(self, row: str, error: Exception) -> Failure:
        return Failure(
            row=row,
            server=self.server.name,
            round=self.round,
            sync_ms=self.sync_ms,
            reason=str(error),
        )


Turns = Generator[Measurement | Failure | None]
"""Yields at the end of each turn: the result of a row, or None after a turn that only prepared."""


@dataclass(frozen=True)
class Group:
    """A list of rows that are measured in order, on the same new members.

    `run` receives the names of the selected rows, and yields one result for each. Whenever it
    yields, the other servers take their turns, so it must leave no load running.
    """

    name: str
    suite: Suite
    rows: tuple[Row, ...]
    run: Callable[[Bench, Sequence[str]], Turns]
