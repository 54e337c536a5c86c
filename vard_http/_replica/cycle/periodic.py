"""Work that is due by the clock rather than by input.

It has no timer of its own, but runs in the next cycle: heartbeats ensure that one comes.
"""

from typing import Final

from vard_http._replica.context import ReplicaContext
from vard_http._replica.disk.disk import Disk
from vard_http._replica.requests.proposals import Proposals
from vard_http._statemachine import MORE_DUE

HOUSEKEEPING_INTERVAL_SECONDS: Final = 1.0
LEADER_TICK_INTERVAL_SECONDS: Final = 0.5


class PeriodicWork:
    """Runs a member's housekeeping and the leader's ticks.

    The Raft loop compares the due times itself, which saves two calls in every cycle.
    """

    def __init__(self, context: ReplicaContext, disk: Disk, proposals: Proposals) -> None:
        self.next_housekeeping = 0.0
        self._context = context
        self._disk = disk
        self._proposals = proposals
        context.raft.set_snapshot_room(disk.quota.snapshot_room_bytes)

    def run_housekeeping(self, now: float) -> None:
        """Measures round trips and free disk space, and lets storage maintenance become due.

        The storage thread must be idle.
        """
        self.next_housekeeping = now + HOUSEKEEPING_INTERVAL_SECONDS
        self._context.metrics.record_round_trips(self._context.transport.peers)
        self._disk.storage.inspect_files()
        self._disk.quota.refresh()
        self._disk.key_memory.record_peak()
        self._context.raft.set_snapshot_room(self._disk.quota.snapshot_room_bytes)
        self._disk.receiver.tick(self._context.raft, now)
        self._disk.snapshotter.tick(now)

    def run_leader_tick(self, now: float) -> None:
        """Proposes the state machine's due commands. Earlier terms' entries must be applied.

        The tick keeps its interval even when nothing can expire. So, as in etcd, a new key lives at
        least until the next tick.
        """
        context = self._context
        context.scheduler.next_leader_tick = now + LEADER_TICK_INTERVAL_SECONDS
        leader_seconds = now - context.leadership.elected_at
        time_ns = context.peer_clocks.stamp(context.clock.time_ns())
        for command in context.machine.due_commands(time_ns, leader_seconds):
            self._proposals.propose_as_leader(command, self._on_due_command_applied)

    def _on_due_command_applied(self, outcome: object) -> None:
        if outcome is MORE_DUE:
            self._context.scheduler.schedule_leader_tick()
