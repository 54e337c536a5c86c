"""Runs the same step with two clients and compares the outcomes.

tests/e2e/compat uses it to compare two servers, and tests/e2e/vardctl to compare two clients.
"""

import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager

from tests.e2e.compat.etcdctl import Etcdctl, Outcome, Step
from tests.harness.servers.cluster import Cluster, running_cluster
from tests.harness.servers.processes import Kind, Server, start_server
from tests.harness.timeouts import TIMEOUT_SECONDS

KINDS: tuple[Kind, Kind] = ("vard", "etcd")

STABLE_LEADER = ("--heartbeat-interval=300", "--election-timeout=3000")
"""These flags prevent spurious elections on a busy machine."""

RETRY_INTERVAL_SECONDS = 0.1


class ServerPairs:
    """Gives each table of steps its own two servers, which start on first use."""

    def __init__(self, kinds: tuple[Kind, Kind]) -> None:
        self._kinds = kinds
        self._servers: dict[str, list[Server]] = {}

    def for_table(self, table: str) -> list[Server]:
        servers = self._servers.setdefault(table, [])
        for kind in self._kinds[len(servers) :]:
            servers.append(start_server(kind))
        return servers

    def close(self) -> None:
        for servers in self._servers.values():
            for server in servers:
                server.close()


def table_steps(tables: Mapping[str, Sequence[Step]]) -> list[tuple[str, Step]]:
    """Returns each step with the name of its table, for `pytest.mark.parametrize`."""
    return [(table, step) for table, steps in tables.items() for step in steps]


@contextmanager
def cluster_pair(
    size: int, flags: Sequence[str] = (), kinds: tuple[Kind, Kind] = KINDS
) -> Iterator[tuple[Cluster, Cluster]]:
    """Runs two new clusters, by default one of vard_http and one of etcd."""
    with (
        running_cluster(kinds[0], size, flags) as first,
        running_cluster(kinds[1], size, flags) as second,
    ):
        yield first, second


def assert_same_outcome(
    clients: Sequence[Etcdctl],
    step: Step,
    normalize: Callable[[Outcome], object] = lambda outcome: outcome,
    *,
    status: int | None = None,
    retry: bool = False,
) -> Outcome:
    """Runs a step with both clients, checks that the outcomes are equal, and returns the first.

    If `status` is given, it is the expected exit status. With `retry`, a read-only step is repeated
    until it passes, because a member may not have seen the latest change yet.
    """
    # `/health` gives its quorum read only one second, which a busy machine can exceed.
    retry = retry or "cluster-health" in str(step)
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while True:
        first, second = (client.run_step(step) for client in clients)
        if normalize(first) == normalize(second) and status in (None, first.status):
            return first
        if not retry or time.monotonic() > deadline:
            raise AssertionError(f"{step} (expected status: {status})\n{first}\n{second}")
        time.sleep(RETRY_INTERVAL_SECONDS)


def without_stderr(outcome: Outcome) -> Outcome:
    """Drops stderr, for commands that log timestamps or connection details there."""
    return Outcome(outcome.status, outcome.stdout, ())
