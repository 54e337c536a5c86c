"""Checks Verdi's theorems while the simulator runs production Raft cores.

The incremental checker examines what changed after every handler, write and message.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from unittest.mock import patch

from tests.simulated.simulator import server as simulated
from tests.simulated.simulator.checker import Checker as SimulatorsChecker
from tests.simulated.simulator.cluster import Cluster
from tests.simulated.simulator.cores import settle
from tests.simulated.simulator.disk import StoredSnapshot
from tests.simulated.simulator.durability import DurableState
from tests.simulated.simulator.machine import Machine
from tests.simulated.simulator.profiles import PROFILES
from tests.simulated.simulator.schedule import Schedule
from tests.simulated.simulator.server import Server
from tests.simulated.verification import production
from tests.simulated.verification.theorems.history import (
    Acknowledged,
    Event,
    ReadInvoked,
    ReadServed,
    stale_quorum_reads,
)
from tests.simulated.verification.theorems.incremental import Checker
from tests.simulated.verification.theorems.theorem import Violation
from tests.simulated.verification.theorems.view import Packet
from vard_http.raft import AnyMessage, Entry, Raft, ReadState, Ready, Recovered


class ObservedRaft(Raft):
    """Calls `on_step` after each handler."""

    on_step: Callable[[Packet | None], None] = staticmethod(lambda _: None)

    def step(self, source: int, message: AnyMessage) -> None:
        super().step(source, message)
        self.on_step(production.packet(source, self.state.me, message))

    def tick(self, now: int) -> None:
        super().tick(now)
        self.on_step(None)

    def ready(self, is_storage_busy: bool = False) -> Ready | None:
        self.on_step(None)
        return super().ready(is_storage_busy)


class ObservedCluster(Cluster):
    """Extends the simulated cluster to raise theorem.Violation."""

    def __init__(self, *arguments: object) -> None:
        self.theorems = Checker()
        self.reads: list[Event] = []
        super().__init__(*arguments)  # type: ignore[arg-type]
        self.checker.read_requested = self._read_requested  # type: ignore[method-assign]

    def started(self, server: Server) -> None:
        super().started(server)
        assert isinstance(server.raft, ObservedRaft)
        server.raft.on_step = lambda delivered: self._check_server(server, delivered)
        self._check_server(server, None)

    def crashed(self, server: Server, where: str) -> None:
        super().crashed(server, where)
        disk = server.disk
        recovered = Recovered(disk.hard_state, disk.snapshot.meta, tuple(disk.entries))
        down = production.down(
            server.node, recovered, server.incarnation, snapshot_state(disk.snapshot)
        )
        self.theorems.observe([down])

    def send(self, server: Server, target: int, message: AnyMessage) -> None:
        super().send(server, target, message)
        packet = production.packet(server.node, target, message)
        if packet is not None:
            self.theorems.observe([], [packet])

    def written(self, server: Server, ready: Ready) -> None:
        self._check_server(server, None)
        super().written(server, ready)

    def applied(self, server: Server, entries: Sequence[Entry]) -> None:
        super().applied(server, entries)
        self._check_server(server, None)
        self.reads.append(Acknowledged(server.machine.index))

    def _read_requested(self, context: int) -> None:
        SimulatorsChecker.read_requested(self.checker, context)
        self.reads.append(ReadInvoked(context))

    def readable(self, server: Server, state: ReadState) -> None:
        self.reads.append(ReadServed(state.context, state.index))
        for detail in stale_quorum_reads(self.reads):
            raise Violation("NoStaleQuorumRead", detail)
        super().readable(server, state)

    def _check_server(self, server: Server, delivered: Packet | None) -> None:
        raft = server.raft
        disk = server.disk
        assert raft is not None
        # Until the Ready cycle ends, the state machine lags behind the core's `last_delivered`.
        state = server.machine.digest if server.machine.index == raft.last_delivered else None
        meta = disk.snapshot.meta
        snapshot = (
            snapshot_state(disk.snapshot) if meta.index == raft.state.snapshot.index else None
        )
        seen = production.running(
            raft, disk.hard_state, stored_index(raft, disk), server.incarnation, state, snapshot
        )
        self.theorems.observe([seen], (), delivered)


def stored_index(raft: Raft, disk: DurableState) -> int:
    """Returns the last index at which the disk matches the log in memory."""
    log = raft.state.log
    index = min(disk.last_index, log.last_index)
    while index > log.offset and not disk.holds(index, log.term_at(index) or 0):
        index -= 1
    return index


def snapshot_state(snapshot: StoredSnapshot) -> int | None:
    return Machine.restored(snapshot.chunks).digest if snapshot.meta.index else None


@contextmanager
def watching() -> Iterator[None]:
    """Makes the simulator start ObservedRaft cores while the context is active."""
    with patch.object(simulated, "Raft", ObservedRaft):
        yield


def play(profile: str, seed: int, steps: int) -> ObservedCluster:
    """Runs like cores.play_cores, but lets exceptions such as theorem.Violation propagate."""
    with watching():
        cluster = ObservedCluster(seed, PROFILES[profile], Schedule(), False)
        cluster.start()
        cluster.run_with_faults(steps)
        cluster.stop_faults()
        settle(cluster)
        cluster.checker.finish()
    return cluster
