"""Proposals of other servers, and changes of members, are looked at before they are appended."""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from typing import TYPE_CHECKING

import msgspec
import structlog

from vard_http import raft
from vard_http.raft import CONFIGURATION, NORMAL, Change, Proposal, Propose
from vard_http.replica.membership import filter_admissible
from vard_http.statemachine import REQUEST_NUMBER_BYTES, UnknownCommand, decode_change_context

if TYPE_CHECKING:
    from vard_http.replica.replica import Replica
    from vard_http.statemachine import Machine

log = structlog.get_logger("node")


class Admission:
    """Lets into the log what every member can apply, and changes that fit the members as they are.

    `patience` is for how many seconds proposals of others are kept through a change of leader:
    theirs is the time-out.
    """

    def __init__(self, replica: Replica[Machine], hold_seconds: float) -> None:
        self._replica = replica
        self._machine = replica.machine
        self._raft = replica.raft
        self._hold_seconds = hold_seconds
        self.changes: list[Proposal] = []
        """This member's, until the next `offer`."""
        self.forwarded: deque[tuple[float, Propose]] = deque()
        """What others passed on while there was no leader, and when."""

    def propose_change(self, change: Change) -> None:
        """Have a change of members made; it is lost if there is no leader who can make it now."""
        self.changes.append(Proposal(CONFIGURATION, raft.encode_change(change)))
        self._replica.schedule()

    def receive(self, source: int, message: Propose, now: float) -> None:
        """Another server passes proposals on."""
        proposals = [proposal for proposal in message.proposals if self._is_valid(proposal)]
        if len(proposals) < len(message.proposals):
            log.warning("a peer proposed what is no command", peer=f"{source:x}")
        message = Propose(tuple(self._filter_admissible(proposals)))
        if self._raft.accepts_proposals:
            self._raft.step(source, message)
        else:
            self.forwarded.append((now, message))

    def flush(self, now: float) -> None:
        """Give the core what it takes."""
        waiting = self.forwarded
        while waiting and now - waiting[0][0] > self._hold_seconds:
            waiting.popleft()
        in_reach = self._replica.leadership.leader_reachable
        while waiting and in_reach:
            self._raft.step(self._replica.me, waiting.popleft()[1])
        if self.changes:
            if in_reach:
                self._raft.propose(self._filter_admissible(self.changes))
            self.changes = []

    def _is_valid(self, proposal: Proposal) -> bool:
        """Whether this is a command or a change: in the log, anything else would end members."""
        try:
            if proposal.kind == NORMAL:
                self._machine.check(proposal.data[REQUEST_NUMBER_BYTES:])
            else:
                decode_change_context(raft.decode_change(proposal.data).context)
        except (UnknownCommand, ValueError, msgspec.MsgspecError, RecursionError):
            return False
        return proposal.kind in (NORMAL, CONFIGURATION)

    def _filter_admissible(self, proposals: Sequence[Proposal]) -> Sequence[Proposal]:
        """What a leader may append of what was proposed; others leave that to the leader."""
        if not self._raft.is_leader or all(p.kind == NORMAL for p in proposals):
            return proposals
        changed_at = None if self._raft.change_pending else self._machine.cluster.changed_at
        return filter_admissible(proposals, changed_at, self._raft.is_in_sync)
