"""Checks Verdi's theorems (tests/verification/theorems) during a simulation."""

from __future__ import annotations

from unittest.mock import patch

from tests.simulation.nodes.host import Host, Process
from tests.simulation.nodes.oracle import digest_of_v2
from tests.simulation.nodes.profiles import Profile
from tests.simulation.nodes.run import run_replicas
from tests.simulation.nodes.world import World
from tests.simulation.result import RunResult
from tests.simulation.schedule import Schedule
from tests.verification import production
from tests.verification.theorems.incremental import Checker
from tests.verification.theorems.view import Configuration, Packet
from tests.verification.watched import ObservedRaft, stored_index
from vard_http.raft import AnyMessage, HardState, Recovered
from vard_http.replica import ServerReplica, start
from vard_http.replica.start import bootstrap_entries


class WatchedWorld(World):
    """Checks the theorems after every Raft handler, disk write and message."""

    def __init__(self, seed: int, profile: Profile, schedule: Schedule, lines: int | None) -> None:
        self.theorems = Checker()
        self._digested: dict[Process, int] = {}
        super().__init__(seed, profile, schedule, lines)
        self._observe_bootstrap()

    def _observe_bootstrap(self) -> None:
        """Gives all founding members the same entries, whether or not they have stored them yet."""
        founders = {member: host.urls for member, host in self.hosts.items()}
        entries = bootstrap_entries(founders)
        self.theorems.founded(1, Configuration(frozenset(founders)))
        recovered = Recovered(HardState(1, 0, len(entries)), start.EMPTY_SNAPSHOT, entries)
        self.theorems.observe([production.down(member, recovered, 1) for member in founders])

    def started(self, process: Process, replica: ServerReplica) -> None:
        super().started(process, replica)
        assert isinstance(replica.raft, ObservedRaft)
        replica.raft.on_step = lambda delivered: self._check_theorems(process, replica, delivered)
        self._check_theorems(process, replica, None)

    def written(self, process: Process, hard_state: HardState | None) -> None:
        super().written(process, hard_state)
        if process.replica is not None:
            self._check_theorems(process, process.replica, None)

    def observe(self, process: Process, replica: ServerReplica) -> None:
        super().observe(process, replica)
        self._check_theorems(process, replica, None)

    def sending(self, process: Process, target: int, message: AnyMessage) -> None:
        super().sending(process, target, message)
        if process.replica is not None:
            self._check_theorems(process, process.replica, None)
        packet = production.packet(process.host.member, target, message)
        if packet is not None:
            self.theorems.observe([], [packet])

    def on_process_ended(self, host: Host, process: Process) -> None:
        image = host.disk.image
        if not image.hard_state.term:
            super().on_process_ended(host, process)
            return
        meta = start.EMPTY_SNAPSHOT if image.current is None else image.current.meta
        recovered = Recovered(image.hard_state, meta, tuple(image.entries))
        self.theorems.observe([production.down(host.member, recovered, host.starts + 1)])
        super().on_process_ended(host, process)

    def _check_theorems(
        self, process: Process, replica: ServerReplica, delivered: Packet | None
    ) -> None:
        image = process.host.disk.image
        raft = replica.raft
        # During a cycle, the store lags behind the entries that the core has returned.
        state = None
        if (
            replica.applied == raft.last_delivered
            and self._digested.get(process) != replica.applied
        ):
            self._digested[process] = replica.applied
            state = digest_of_v2(replica.machine)
        seen = production.running(
            raft, image.hard_state, stored_index(raft, image), process.host.starts, state
        )
        self.theorems.observe([seen], (), delivered)


def play(profile: str, seed: int, milliseconds: int) -> RunResult:
    """Works like `run.run_replicas`, and also raises SimulationFailed for a violated theorem."""
    with patch("vard_http.raft.Raft", ObservedRaft):
        return run_replicas(profile, seed, milliseconds, Schedule(), make=WatchedWorld)
