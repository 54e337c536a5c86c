"""Tracks which member is the leader, and transfers leadership to another member."""

import asyncio
import contextlib
from collections.abc import Callable, Iterator
from math import inf

from vard_http._config.identity import format_id
from vard_http._peer import Transport
from vard_http._replica.clock import Clock
from vard_http._replica.errors import ReplicaError
from vard_http._replica.metrics import Metrics
from vard_http._util.futures import shielded
from vard_http._util.logger import Logger
from vard_http._util.units import NANOSECONDS_PER_MILLISECOND
from vard_http.raft import NOBODY, Raft

log = Logger("node")


class Leadership:
    """Records each leader change at the end of the Ready cycle in which it happened."""

    def __init__(
        self,
        *,
        clock: Clock,
        raft: Raft,
        transport: Transport,
        metrics: Metrics,
        schedule: Callable[[], None],
        election_timeout: float,
    ) -> None:
        self.leader = NOBODY
        self.elected_at = 0.0
        """This member learned of the latest leader at this monotonic() time."""
        self.elected_at_ns = clock.time_ns()
        """The same moment in nanoseconds since 1970."""
        self.has_leader_since = inf
        """It has had a leader since this monotonic() time, apart from the moment of a transfer."""
        self._changed_at = 0.0
        self.cannot_commit = False
        """It leads, and an entry has waited a request timeout for a quorum of disks."""
        self.is_suspended = False
        """It leads, but may have been replaced during a pause; see cycle/pauses.py."""
        self.is_log_full = False
        """A leader should append nothing in this cycle: the disks or the snapshot lag, or it is
        suspended.

        It is decided once for each cycle, so that all who wait for the log get their turn together.
        """
        self._me = raft.state.me
        self._clock = clock
        self._raft = raft
        self._transport = transport
        self._metrics = metrics
        self._schedule = schedule
        self._election_timeout = election_timeout
        self._observers: list[Callable[[], None]] = []
        self._transferred: asyncio.Future[None] | None = None

    def add_observer(self, observer: Callable[[], None]) -> None:
        """Calls `observer` after every leader change, including the loss of the leader."""
        self._observers.append(observer)

    @contextlib.contextmanager
    def observing(self, observer: Callable[[], None]) -> Iterator[None]:
        self._observers.append(observer)
        try:
            yield
        finally:
            self._observers.remove(observer)

    @property
    def leader_reachable(self) -> bool:
        """Returns whether a leader would take proposals now. Those sent to a dead one are lost."""
        raft = self._raft
        leader = raft.state.leader_id
        if not raft.accepts_proposals:
            return False
        return not self.is_log_full if leader == self._me else self._transport.can_send(leader)

    def has_had_leader_since(self, time: float) -> bool:
        """Returns whether this member has led, or been connected to its leader, since `time`.

        A transfer of the leadership does not count as an interruption.
        """
        leader = self.leader
        if self.has_leader_since > time:
            return False
        if leader == NOBODY or leader != self._raft.state.leader_id:
            return self.was_transferred
        if leader == self._me:
            return True
        connected_since = self._transport.active_since(leader)
        return connected_since is not None and connected_since <= time

    @property
    def was_transferred(self) -> bool:
        """Returns whether the current term has begun with a transfer, as opposed to a failure."""
        state = self._raft.state
        return state.transfer_term == state.current_term

    def record_change(self) -> None:
        """Records that the Raft core has a different leader, or none, and notifies observers."""
        raft = self._raft
        previous = self.leader
        self.leader = raft.leader_id
        self._update_has_leader_since(previous)
        self.is_suspended = False
        if previous == self._me:
            self._transport.discard_unsent()
        now = self._clock.time_ns()
        changed_at = now
        if self.leader == NOBODY and previous != raft.state.me:
            # The loss of a leader is dated to the last message from it.
            silent_ms = raft.state.now - raft.state.leader_contact
            changed_at -= silent_ms * NANOSECONDS_PER_MILLISECOND
        self._metrics.leaders.append((changed_at, raft.term, self.leader))
        if self.leader != NOBODY:
            self._metrics.leader_changes += 1
            if not self.was_transferred and self._me in raft.state.configuration.voters:
                self._metrics.elections += 1
                self._metrics.election_times.append(now)
            self.elected_at = self._clock.monotonic()
            self.elected_at_ns = now
        peer_leads = self.leader != NOBODY and not raft.is_leader
        if peer_leads and self._transferred is not None and not self._transferred.done():
            self._transferred.set_result(None)
        for observer in self._observers:
            observer()
        log.info("leader", id=format_id(self.leader), term=raft.term)

    def _update_has_leader_since(self, previous: int) -> None:
        now = self._clock.monotonic()
        # A member can be cut off in the middle of a transfer, and learn of its end much later.
        is_prompt = previous != NOBODY or now - self._changed_at <= self._election_timeout
        self._changed_at = now
        if not (self.was_transferred and is_prompt and self.has_leader_since < inf):
            self.has_leader_since = inf if self.leader == NOBODY else now

    async def transfer(self, to: int | None = None) -> bool:
        """Transfers leadership to the voter `to`, by default to the one with the longest log.

        Returns whether that succeeded within an election timeout. Returns False immediately if this
        member is not the leader, or has no contact with a suitable voter.
        """
        raft = self._raft
        if not raft.is_leader or raft.transfer_leadership(to) == NOBODY:
            return False
        if self._transferred is None or self._transferred.done():
            self._transferred = asyncio.get_running_loop().create_future()
        self._schedule()
        # Concurrent callers share the future, so the timeout of one must not cancel it.
        transferred = shielded(self._transferred)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(self._election_timeout):
                await transferred
        return to in (None, raft.leader_id) and not raft.is_leader

    def timeout_error(self, started: float) -> ReplicaError:
        """Returns etcd's timeout error for a request that began at `started` (v2 contract 11)."""
        cause = b"etcdserver: request timed out"
        if self.elected_at - 2 * self._election_timeout < started < self.elected_at:
            cause += b", possibly due to previous leader failure"
        elif self.leader != NOBODY and not self._raft.is_leader:
            connected_since = self._transport.active_since(self.leader)
            if connected_since is None or connected_since > started:
                cause += b", possibly due to connection lost"
        return ReplicaError(cause)
