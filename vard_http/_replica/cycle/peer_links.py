"""Finds out which members can exchange messages with each other.

Raft's followers send each other nothing, so it would not show that two of them are cut off from
each other. They therefore send each other empty frames, and report to the leader whom they have
not heard. An open connection would prove less: it outlives a lost link, or a paused process.
"""

from collections.abc import Collection, Mapping
from math import inf

from vard_http._peer import Transport
from vard_http.raft.state import State


class PeerLinks:
    """Tracks the peers from which this member has received anything in the last `seconds`."""

    def __init__(self, transport: Transport, state: State, seconds: float) -> None:
        self._transport = transport
        self._state = state
        self._seconds = seconds
        self._heard: dict[int, tuple[int, float]] = {}
        """For each peer, the number of bytes received, and when that last grew."""

    def refresh(self, now: float) -> tuple[int, ...] | None:
        """Pings the other followers, and returns the result of `unheard`."""
        state = self._state
        for member in state.peers():
            if not state.is_leader and member != state.leader_id:
                self._transport.ping(member)
        return self.unheard(now)

    def unheard(self, now: float) -> tuple[int, ...] | None:
        """Returns the members that this one has not heard. Call it regularly.

        Returns None as long as the transport has counted no bytes at all.
        """
        heard = {}
        unheard = []
        for member in self._state.peers():
            received = self._transport.received_bytes.get(member, 0)
            known, heard_at = self._heard.get(member, (0, -inf))
            heard[member] = (received, heard_at if received == known else now)
            if received == known and now - heard_at >= self._seconds:
                unheard.append(member)
        self._heard = heard
        return tuple(unheard) if self._transport.received_bytes else None


def unheard_by(leader: State, follower: int, is_new: bool) -> Collection[int] | None:
    """Returns the members that a follower does not hear, or None if it cannot tell.

    A follower that lacks the latest configuration does not know whom to ping. One that `is_new` to
    this leader may only need time to report, so it is taken to hear no other follower until then.
    """
    progress = leader.progress[follower]
    known_index = progress.next_index - 1 if progress.mode == "replicate" else progress.match_index
    has_configuration = known_index >= leader.log.configuration_index
    if has_configuration and progress.status is not None and progress.status.unheard is not None:
        return progress.status.unheard
    return leader.progress.keys() - {follower} if is_new else None


def has_wider_reach(leader: State, follower: int) -> bool:
    """Returns whether a follower reports that it hears whom the leader hears, and someone else."""
    ours = None if leader.status is None else leader.status.unheard
    theirs = unheard_by(leader, follower, is_new=False)
    return ours is not None and theirs is not None and set(theirs) < set(ours)


def are_linked(one: int, other: int, unheard: Mapping[int, Collection[int] | None]) -> bool:
    """Returns whether two members hear each other, as far as the followers' reports tell.

    `unheard` has the result of `unheard_by` for each follower that responds to the leader. If that
    is None, the follower's links are assumed to work.
    """
    ours = unheard.get(one, ())
    theirs = unheard.get(other, ())
    return ours is None or theirs is None or (other not in ours and one not in theirs)
