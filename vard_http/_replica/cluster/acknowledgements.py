"""Lets a leader find out which members store entries now.

An open connection proves nothing, as it outlives a paused process. Neither does the reply to a
heartbeat, which a member also sends while its disk hangs.
"""

from typing import Final

from vard_http._replica.context import ReplicaContext
from vard_http.raft.messages import NOOP, Proposal

ELECTION_TIMEOUTS: Final = 2
"""A member is silent if it has stored nothing for this many election timeouts."""


def silent_followers(context: ReplicaContext) -> set[int]:
    """Returns the followers that the leader knows to be silent, without waiting for a new entry.

    A quorum has the committed entries, so slow disks alone never make a majority silent.
    """
    seconds = ELECTION_TIMEOUTS * context.settings.election_timeout
    return _unreachable(context) | _slower_than(context, seconds, context.raft.commit_index)


def failed_followers(context: ReplicaContext) -> set[int]:
    """Returns the followers that cannot help the leader to commit a write before it times out."""
    last_index = context.raft.state.log.last_index
    seconds = context.settings.request_timeout
    return _unreachable(context) | _slower_than(context, seconds, last_index)


def _unreachable(context: ReplicaContext) -> set[int]:
    """Returns the followers whose connections are closed, or that have not replied in time."""
    leader = context.raft.state
    limit_ms = ELECTION_TIMEOUTS * leader.settings.election_timeout
    return {
        member
        for member, progress in leader.progress.items()
        if context.transport.active_since(member) is None
        or leader.now - progress.last_contact >= limit_ms
    }


def _slower_than(context: ReplicaContext, seconds: float, index: int) -> set[int]:
    """Returns the followers that report a write of that duration, and lack the entry `index`."""
    return {
        member
        for member, progress in context.raft.state.progress.items()
        if progress.status is not None
        and progress.status.write_ms >= seconds * 1000
        and progress.match_index < index
    }


class Acknowledgements:
    """Follows one new entry of the leader's log to the members' disks.

    That is a client's entry if there is one, and else an empty one. Call `refresh` repeatedly.
    """

    def __init__(self, context: ReplicaContext) -> None:
        self._context = context
        self._state = state = context.raft.state
        self._basis = (state.current_term, state.log.configuration_index)
        self._started = context.clock.monotonic()
        self._earlier = self._stored_indexes()
        # A leader whose log is full appends nothing, but still waits for its last entry.
        self._index = state.log.last_index + (0 if context.leadership.is_log_full else 1)

    @property
    def is_current(self) -> bool:
        """Returns whether the leader and the members are still those of the beginning."""
        state = self._state
        return state.is_leader and self._basis == (
            state.current_term,
            state.log.configuration_index,
        )

    @property
    def is_overdue(self) -> bool:
        """Returns whether the members have had enough time.

        If not even a quorum has stored the entry, all disks may be slow, and get twice as long.
        """
        seconds = ELECTION_TIMEOUTS * self._context.settings.election_timeout
        if self._state.commit_index < self._index:
            seconds *= 2
        return self._context.clock.monotonic() - self._started >= seconds

    def refresh(self) -> None:
        """Appends the entry, unless the log has it or cannot take it now."""
        context = self._context
        is_missing = self._state.log.last_index < self._index
        if is_missing and self._state.is_leader and context.leadership.leader_reachable:
            context.raft.propose([Proposal(NOOP, b"")])
            context.scheduler.schedule()

    def caught_up(self) -> set[int]:
        """Returns the members that have stored the entry."""
        return {member for member, index in self._stored_indexes().items() if index >= self._index}

    def responding(self) -> set[int]:
        """Also returns the members that have stored earlier entries meanwhile, as slow ones do."""
        return self.caught_up() | {
            member
            for member, index in self._stored_indexes().items()
            # The first reply to a new leader shows only what the member had stored before.
            if index > self._earlier.get(member, 0) > 0
        }

    def _stored_indexes(self) -> dict[int, int]:
        state = self._state
        indexes = {member: progress.match_index for member, progress in state.progress.items()}
        indexes[state.me] = state.log.durable_index
        return indexes
