"""Keeps the time in which a member did not run from counting as the silence of other members.

Messages arrive only while the process runs, and only between Ready cycles. So a gap of more than a
quarter of an election timeout between two cycles counts as only an eighth on the Raft core's
clock. The rest is a *pause*. Because each gap counts for something, a member that is starved again
and again still times out.

The others may have elected a new leader during a pause, so it does count against a leader. One
that would have stepped down by the real clock is *suspended*: it appends and decides nothing until
a quorum has confirmed its term. Without a quorum, the core makes it step down as usual. A further
pause does not restart that round, or a leader that never runs together with its followers would
stay suspended. What it appends after an outdated confirmation cannot be committed.

A gap is no pause for a leader that finds a request for votes after it, because the others did run.
By the real clock it steps down at once. Its heartbeats would otherwise make voters reject the
candidate, whose new term would depose it anyway, and leave the cluster without a leader for longer.
"""

from functools import partial
from typing import Final, NamedTuple

from vard_http._replica.context import ReplicaContext
from vard_http._replica.errors import ReplicaError
from vard_http._replica.requests.waiting import WaitingRequests
from vard_http.raft.membership import quorum_contact

_MAX_GAP_TIMEOUTS: Final = 0.25

_COUNTED_GAP_TIMEOUTS: Final = 0.125
"""Larger steps would end the random timeouts of starved candidates together, and split votes.

It exceeds the usual heartbeat interval, so that an idle follower needs no cycle between heartbeats.
"""


class Pause(NamedTuple):
    started_ms: int
    """The time on the Raft core's clock."""
    seconds: float


class Pauses:
    """Adds up a member's pauses, and suspends a leader whose quorum they have outdated."""

    def __init__(self, context: ReplicaContext, requests: WaitingRequests) -> None:
        self.total_seconds = 0.0
        """The Raft core's clock is this far behind monotonic()."""
        self.max_gap_seconds = _MAX_GAP_TIMEOUTS * context.settings.election_timeout
        self.counted_gap_seconds = _COUNTED_GAP_TIMEOUTS * context.settings.election_timeout
        """A long gap counts as this much on the Raft core's clock.

        An idle member runs a cycle this often, so that no pause includes time that it waited.
        """
        self.needs_check = False
        """True while each cycle has to call `check_leader`."""
        self._state = context.raft.state
        self._leadership = context.leadership
        self._schedule = context.scheduler.schedule
        self._confirm_quorum = requests.confirm_quorum
        self._since_contact: list[Pause] = []
        """The pauses since a quorum last responded to this leader."""
        self._round: object | None = None
        """Identifies the quorum round that ends the suspension. An earlier one proves nothing."""

    def record(self, seconds: float) -> None:
        """Records a pause since the last cycle."""
        self.total_seconds += seconds
        self._since_contact.append(Pause(self._state.now, seconds))
        self.needs_check = True

    def check_leader(self) -> None:
        """Suspends this member if it leads without recent contact with a quorum.

        It must run before the cycle's messages are stepped. They may have waited during the pause.
        """
        if not self._state.is_leader:
            self._since_contact = []
        elif self._has_lost_contact():
            self._since_contact = []
            if not self._leadership.is_suspended:
                self._leadership.is_suspended = True
                self._round = None
        if self._leadership.is_suspended and self._round is None:
            self._round = object()
            self._confirm_quorum(partial(self._on_round_ended, self._round))
        self.needs_check = bool(self._since_contact) or self._leadership.is_suspended

    def _has_lost_contact(self) -> bool:
        """Returns whether pauses have made the last contact older than an election timeout."""
        state = self._state
        contact_ms = quorum_contact(state)
        pauses = [pause for pause in self._since_contact if pause.started_ms >= contact_ms]
        self._since_contact = pauses
        silent_ms = state.now - contact_ms + 1000 * sum(pause.seconds for pause in pauses)
        return bool(pauses) and silent_ms > state.settings.election_timeout

    def _on_round_ended(self, ended: object, error: ReplicaError | None) -> None:
        if ended is self._round:
            self._round = None
            if error is None:
                self._leadership.is_suspended = False
                self._schedule()
