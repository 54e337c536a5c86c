"""Tells the Raft core when forwarded proposals may be congesting the link to the leader.

Two followers may each send a whole burst at the same moment (see _peer/stream.py). If the link has
become slow, their responses to heartbeats wait behind both. So do their TCP acknowledgements, and
the leader's kernel then holds back its heartbeats too.
"""

from typing import Final

from vard_http._peer import Transport
from vard_http._peer.stream import SLOWED_LINK_BYTES_PER_SECOND
from vard_http.raft.state import State

_CONGESTED_BYTES_PER_SECOND: Final = SLOWED_LINK_BYTES_PER_SECOND // 2
"""A slowed link that is full delivers twice this rate. Responses alone stay far below it."""


class Congestion:
    """Watches how fast bytes arrive at a leader, and how many a follower has in flight."""

    def __init__(self, transport: Transport, state: State, now: float) -> None:
        self._transport = transport
        self._state = state
        self._checked_at = now
        self._received_bytes = 0

    def check(self, now: float) -> None:
        """Calls `State.record_congestion` if there is a sign of it since the previous call."""
        received = sum(self._transport.received_bytes.values())
        if self._state.is_leader:
            limit = (now - self._checked_at) * _CONGESTED_BYTES_PER_SECOND
            is_congested = received - self._received_bytes > limit
        else:
            is_congested = self._transport.bursts.is_half_used
        if is_congested:
            self._state.record_congestion()
        self._checked_at = now
        self._received_bytes = received
