"""Who leads, as far as this member knows, and the hand-over to another."""

import asyncio
import contextlib
from collections.abc import Callable
from typing import TYPE_CHECKING

import structlog

from vard_http.config.identity import format_id
from vard_http.raft import NOBODY
from vard_http.replica.errors import ReplicaError

if TYPE_CHECKING:
    from vard_http.replica.replica import Replica
    from vard_http.statemachine import Machine

log = structlog.get_logger("node")


class Leadership:
    """Notices each change of the leader after the turn in which it came about.

    `elected` is when the latest leader was noticed, in monotonic() seconds, `noticed` the same in
    nanoseconds since 1970. `observers` are called after each change, also when there is none.
    """

    def __init__(self, replica: "Replica[Machine]") -> None:
        self.elected_at = 0.0
        self.elected_at_ns = replica.clock.time_ns()
        self.observers: list[Callable[[], None]] = []
        self.leader = NOBODY
        self._replica = replica
        self._raft = replica.raft
        self._election_timeout = replica.settings.election_timeout
        self._transferred: asyncio.Future[None] | None = None

    @property
    def leader_reachable(self) -> bool:
        """Whether proposals can be passed on; those sent towards a dead leader would be lost."""
        raft, replica = self._raft, self._replica
        leader = raft.leader_id
        return raft.accepts_proposals and (
            leader == replica.me or replica.transport.can_send(leader)
        )

    def record_change(self) -> None:
        """The core follows another leader, or none."""
        raft = self._raft
        lost, self.leader = self.leader, raft.leader_id
        now = self._replica.clock.time_ns()
        silence = 0
        if self.leader == NOBODY and lost != raft.state.me:
            silence = raft.state.now - raft.state.leader_contact
        self._replica.metrics.leaders.append((now - silence * 1_000_000, raft.term, self.leader))
        if self.leader != NOBODY:
            self._replica.metrics.leader_changes += 1
            self.elected_at = self._replica.clock.monotonic()
            self.elected_at_ns = now
        others = self.leader != NOBODY and not raft.is_leader
        if others and self._transferred is not None and not self._transferred.done():
            self._transferred.set_result(None)
        for observer in self.observers:
            observer()
        log.info("leader", id=format_id(self.leader), term=raft.term)

    async def transfer(self, to: int | None = None) -> bool:
        """Have another voter lead, the most advanced one unless named.

        Whether it does so within an election timeout; False too if this member does not lead, or
        hears from none who could.
        """
        raft = self._raft
        if not raft.is_leader or raft.transfer_leadership(to) == NOBODY:
            return False
        if self._transferred is None or self._transferred.done():
            self._transferred = asyncio.get_running_loop().create_future()
        self._replica.schedule()
        handed_over = asyncio.shield(self._transferred)
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(handed_over, self._election_timeout)
        return to in (None, raft.leader_id) and not raft.is_leader

    def timeout_error(self, started: float) -> ReplicaError:
        """What is told to who has waited since `started`, with etcd's cause (contract 11)."""
        cause = b"etcdserver: request timed out"
        if self.elected_at - 2 * self._election_timeout < started < self.elected_at:
            cause += b", possibly due to previous leader failure"
        elif self.leader != NOBODY and not self._raft.is_leader:
            since = self._replica.transport.active_since(self.leader)
            if since is None or since > started:
                cause += b", possibly due to connection lost"
        return ReplicaError(cause)
