"""Validates forwarded proposals and membership changes before they enter the log.

An entry that members cannot apply would stop all of them, so the check has to come first.
"""

from collections import deque
from collections.abc import Callable, Iterable, Sequence

import msgspec

from vard_http._replica.cluster.membership import filter_admissible
from vard_http._replica.cluster.quorum_check import QuorumCheck
from vard_http._replica.cluster.quorum_rule import request_of
from vard_http._replica.context import ReplicaContext
from vard_http._statemachine import (
    REQUEST_NUMBER_BYTES,
    UnknownCommand,
    decode_change_context,
)
from vard_http._util.logger import Logger
from vard_http.raft import (
    CONFIGURATION,
    NORMAL,
    Change,
    Proposal,
    Propose,
    decode_change,
    encode_change,
)
from vard_http.raft.log import data_bytes

log = Logger("node")


class Admission:
    """Admits only commands that every member can apply, and only current, approved member changes.

    Proposals that peers forward during an election, or while the leader's disk is far behind, are
    held for the request timeout, like this member's own. By then the member that forwarded them has
    timed them out.
    """

    def __init__(
        self, context: ReplicaContext, get_applied: Callable[[], int] | None = None
    ) -> None:
        """Prepares to admit proposals to the Raft core of `context`.

        Without `get_applied`, every delivered entry counts as applied.
        """
        self._get_applied = get_applied or (lambda: context.raft.last_delivered)
        self._me = context.me
        self._raft = context.raft
        self._machine = context.machine
        self._leadership = context.leadership
        self._is_strict = context.settings.strict_reconfig_check
        self._schedule = context.scheduler.schedule
        self._hold_seconds = context.settings.request_timeout
        self.quorum_check = QuorumCheck(context)
        self.changes: list[Proposal] = []
        """This member's own membership changes wait here for the next `flush`."""
        self.forwarded: deque[tuple[float, Propose]] = deque()
        """Proposals of peers wait here for a leader, each with the time of its arrival."""

    @property
    def has_unapplied_change(self) -> bool:
        """Returns whether the log has a membership change that is not applied yet.

        If so, the member list is older than Raft's configuration, and no basis for a change.
        """
        return self._raft.has_change_after(self._get_applied())

    def propose_change(self, change: Change) -> None:
        """Queues a membership change. It is dropped if no leader can accept it right away."""
        self.changes.append(Proposal(CONFIGURATION, encode_change(change)))
        self._schedule()

    def receive(self, source: int, message: Propose, now: float) -> None:
        """Handles proposals that the peer `source` has forwarded, and drops the invalid ones."""
        proposals = [proposal for proposal in message.proposals if self._is_valid(proposal)]
        if len(proposals) < len(message.proposals):
            log.warning("dropped an invalid proposal from a peer", peer=f"{source:x}")
            message = Propose(tuple(proposals))
        raft = self._raft
        must_wait = raft.state.is_leader and (self._leadership.is_log_full or self.forwarded)
        if raft.accepts_proposals and not must_wait:
            self._step(source, message)
        else:
            self.forwarded.append((now, message))

    def flush(self, now: float, log_room_bytes: float) -> None:
        """Passes the queued proposals and changes to the Raft core if the leader is reachable.

        A leader appends about `log_room_bytes` of the proposals at most.
        """
        self._drop_expired(now)
        forwarded = self.forwarded
        reachable = self._leadership.leader_reachable
        while forwarded and reachable and not self._raft.state.is_backlogged:
            _, message = forwarded.popleft()
            self._step(self._me, message)
            log_room_bytes -= data_bytes(message.proposals)
            if log_room_bytes <= 0 and self._raft.is_leader:
                break
        if self.changes:
            if reachable:
                self._raft.propose(self._filter_admissible(self.changes))
            # Reconfiguration validates and proposes a dropped change again.
            self.changes = []

    def waiting(self, now: float) -> list[Proposal]:
        """Returns the forwarded proposals that wait."""
        self._drop_expired(now)
        return [proposal for _, message in self.forwarded for proposal in message.proposals]

    def remove(self, appended: Iterable[Proposal]) -> None:
        """Takes proposals out of the queue that the caller has passed to the Raft core."""
        gone = {id(proposal) for proposal in appended}
        self.forwarded = deque(
            (arrived_at, Propose(rest))
            for arrived_at, message in self.forwarded
            if (rest := tuple(each for each in message.proposals if id(each) not in gone))
        )

    def _drop_expired(self, now: float) -> None:
        while self.forwarded and now - self.forwarded[0][0] > self._hold_seconds:
            self.forwarded.popleft()

    def _step(self, source: int, message: Propose) -> None:
        """Filters only now: this member may have been elected while it held the message."""
        self._raft.step(source, Propose(tuple(self._filter_admissible(message.proposals))))

    def _is_valid(self, proposal: Proposal) -> bool:
        """Returns whether `proposal` is a well-formed command or membership change."""
        try:
            if proposal.kind == NORMAL:
                self._machine.check(proposal.data[REQUEST_NUMBER_BYTES:])
            else:
                decode_change_context(decode_change(proposal.data).context)
        except UnknownCommand, ValueError, msgspec.MsgspecError, RecursionError:
            return False
        return proposal.kind in (NORMAL, CONFIGURATION)

    def _filter_admissible(self, proposals: Sequence[Proposal]) -> Sequence[Proposal]:
        """Returns the proposals that a leader may append. A follower leaves this to the leader."""
        if not self._raft.is_leader or all(proposal.kind == NORMAL for proposal in proposals):
            return proposals
        # Raft allows one membership change at a time.
        basis = None if self.has_unapplied_change else self._machine.cluster.changed_at
        admissible = filter_admissible(proposals, basis, self._raft.is_in_sync)
        return [proposal for proposal in admissible if self._keeps_quorum(proposal)]

    def _keeps_quorum(self, proposal: Proposal) -> bool:
        """Returns false for a change that is not approved yet. Its proposer repeats it."""
        if proposal.kind != CONFIGURATION:
            return True
        request = request_of(decode_change(proposal.data), is_strict=self._is_strict)
        verdict = self.quorum_check.judge(request)
        return verdict is not None and verdict.is_approved
