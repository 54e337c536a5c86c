"""Finds out which members can exchange messages with each other.

Raft's followers send each other nothing, so it would not show that two of them are cut off from
each other. They therefore send each other empty frames, and report to the leader whom they have
not heard. An open connection would prove less: it outlives a lost link, or a paused process.
"""

from collections.abc import Collection, Mapping
from math import inf

from vard_http.peer import Transport
from vard_http.raft.state import State


class PeerLinks:
    """Tracks the peers from which this member has received anything in the last `seconds`."""

    def __init__(self, transport: Transport, state: State, seconds: float) -> None:
        self._transport = transport
        self._state = state
        self._seconds = seconds
        self._heard: dict[int, tuple[int, float]] = {}
        """For each peer, the number of bytes received, and when that last grew."""

    def refresh(self, now: float) -> tuple[int, ...]:
        """Pings the other followers, and returns the members that this one has not heard."""
        state = self._state
        heard = {}
        unheard = []
        for member in state.peers():
            if not state.is_leader and member != state.leader_id:
                self._transport.ping(member)
            received = self._transport.received_bytes.get(member, 0)
            known, heard_at = self._heard.get(member, (0, -inf))
            heard[member] = (received, heard_at if received == known else now)
            if received == known and now - heard_at >= self._seconds:
                unheard.append(member)
        self._heard = heard
        return tuple(unheard)


def are_linked(one: int, other: int, unheard: Mapping[int, Collection[int] | None]) -> bool:
    """Returns whether two members hear each other, as far as the followers' reports tell.

    `unheard` has the report of each follower that responds to the leader. It is None for a version
    before 0.11.0, which neither pings nor reports. The links of such a member are assumed to work.
    """
    ours = unheard.get(one, ())
    theirs = unheard.get(other, ())
    return ours is None or theirs is None or (other not in ours and one not in theirs)
