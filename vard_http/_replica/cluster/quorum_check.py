"""Applies the rule of quorum_rule.py to each membership change, whichever member got the request.

The leader decides, by the acknowledgements of a new entry, and appends no change that it has not
approved. A follower asks it first, so that its client learns the reason for a rejection. If no
leader answers, a member goes by the peers that it hears.
"""

import asyncio
from collections.abc import Collection, Mapping, Set
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

import msgspec

from vard_http._replica.cluster.acknowledgements import (
    ELECTION_TIMEOUTS,
    Acknowledgements,
    failed_followers,
    silent_followers,
)
from vard_http._replica.cluster.quorum_rule import (
    ChangeRequest,
    check_started,
    explain_rejection,
    has_majority,
    required_voters,
)
from vard_http._replica.context import ReplicaContext
from vard_http._replica.errors import MembershipError, QuorumAtRisk
from vard_http._replica.peer_calls import CallFailed, PeerCalls, PeerMethod
from vard_http.raft import NOBODY

POLL_SECONDS: Final = 0.02

MAX_REQUESTS: Final = 64
"""The leader remembers this many requests. One that it has forgotten is checked again."""

NOT_IN_SYNC: Final = "etcdserver: can only promote a learner member which is in sync with leader"


class Verdict(msgspec.Struct, frozen=True):
    """Holds the decision on a change. It is still open if no field is set."""

    is_approved: bool = False
    rejection: str = ""


class CheckReply(msgspec.Struct, frozen=True):
    verdict: Verdict | None
    """None if the member does not lead."""


CHECK_CHANGE: Final = PeerMethod(b"/vard/members/check", ChangeRequest, CheckReply)
"""Asks the leader for its verdict so far."""


@dataclass(slots=True)
class _KnownRequest:
    is_strict: bool
    acknowledgements: Acknowledgements


class QuorumCheck:
    """Decides whether the cluster keeps its quorum after a membership change."""

    def __init__(self, context: ReplicaContext) -> None:
        self._context = context
        self._raft = context.raft
        self._calls: PeerCalls | None = None
        self._requests: dict[int, _KnownRequest] = {}
        """Maps the IDs of the latest requests to what this member, as the leader, knows of them."""

    def register_calls(self, calls: PeerCalls) -> None:
        """Sets the means by which a follower asks its leader."""
        self._calls = calls

    async def check(self, request: ChangeRequest) -> None:
        """Waits until the change is approved. Raises MembershipError if it is rejected."""
        context = self._context
        if request.is_strict:
            check_started(context.machine.cluster, request)
        received_before = dict(context.transport.received_bytes)
        seconds = ELECTION_TIMEOUTS * context.settings.election_timeout
        deadline = context.clock.monotonic() + seconds
        while True:
            verdict = await self._ask_leader(request)
            if verdict is None and not request.is_strict:
                return
            if verdict is None:
                heard = self._heard_since(received_before)
                is_overdue = context.clock.monotonic() >= deadline
                verdict = self._decide(request, heard, is_overdue=is_overdue)
            if verdict.is_approved:
                return
            if verdict.rejection == NOT_IN_SYNC:
                raise MembershipError(NOT_IN_SYNC)
            if verdict.rejection:
                raise QuorumAtRisk(verdict.rejection)
            await asyncio.sleep(POLL_SECONDS)

    def judge(self, request: ChangeRequest) -> Verdict | None:
        """Returns the leader's verdict so far, or None on any other member. Call it repeatedly.

        The first call for a request decides whether it is strict: a proposal does not tell.
        """
        raft = self._raft
        if not raft.is_leader:
            return None
        known = self._requests.get(request.id)
        if known is None:
            is_promotion = request.operation == "add"
            is_learner = request.member in raft.configuration.learners
            if is_promotion and is_learner and not raft.is_in_sync(request.member):
                return Verdict(rejection=NOT_IN_SYNC)
            known = self._remember(request)
        voters = self._required_voters(request)
        # The only voter needs no further entry: the change itself shows whether it can store.
        is_alone = voters == {*raft.configuration.voters} == {self._context.me}
        if is_alone or not known.is_strict:
            return Verdict(is_approved=True)
        silent = silent_followers(self._context)
        expected = {self._context.me, *raft.state.progress} - silent
        if silent and not has_majority(voters, expected):
            return self._decide(request, expected, is_overdue=True)
        if not known.acknowledgements.is_current:
            known.acknowledgements = Acknowledgements(self._context)
        acknowledgements = known.acknowledgements
        acknowledgements.refresh()
        responding = acknowledgements.responding()
        return self._decide(request, responding, is_overdue=acknowledgements.is_overdue)

    def failed_followers(self) -> set[int]:
        """On the leader, returns the members that are unreachable or whose disks hang."""
        return failed_followers(self._context)

    async def caught_up_members(self) -> set[int]:
        """On the leader, returns the members that store a new entry in time."""
        acknowledgements = Acknowledgements(self._context)
        while True:
            acknowledgements.refresh()
            await asyncio.sleep(POLL_SECONDS)
            caught_up = acknowledgements.caught_up()
            is_complete = caught_up >= self._context.machine.cluster.members.keys()
            if is_complete or acknowledgements.is_overdue:
                return caught_up

    def _remember(self, request: ChangeRequest) -> _KnownRequest:
        if len(self._requests) >= MAX_REQUESTS:
            del self._requests[next(iter(self._requests))]
        known = _KnownRequest(request.is_strict, Acknowledgements(self._context))
        self._requests[request.id] = known
        return known

    async def _ask_leader(self, request: ChangeRequest) -> Verdict | None:
        """Returns the leader's verdict so far, or None if no leader gives one."""
        leader = self._raft.state.leader_id
        if leader in (self._context.me, NOBODY) or self._calls is None:
            return self.judge(request)
        with suppress(CallFailed, TimeoutError):
            async with asyncio.timeout(self._context.settings.election_timeout):
                return (await self._calls.call(leader, CHECK_CHANGE, request)).verdict
        return None

    def _heard_since(self, received_before: Mapping[int, int]) -> set[int]:
        """Returns this member and those that have sent it anything. Followers ping each other."""
        received = self._context.transport.received_bytes
        heard = {member for member in received if received[member] > received_before.get(member, 0)}
        return heard | {self._context.me}

    def _decide(
        self, request: ChangeRequest, responding: Collection[int], *, is_overdue: bool
    ) -> Verdict:
        voters = self._required_voters(request)
        if has_majority(voters, responding):
            return Verdict(is_approved=True)
        if not is_overdue:
            return Verdict()
        cluster = self._context.machine.cluster
        return Verdict(rejection=explain_rejection(cluster, voters, responding))

    def _required_voters(self, request: ChangeRequest) -> Set[int]:
        configuration = self._raft.configuration
        # To Raft, a new voter is a learner until the leader has promoted it.
        listed = {member.id for member in self._context.machine.cluster.voters}
        voters = {*configuration.voters, *listed.intersection(configuration.learners)}
        if request.operation == "add" and request.member not in configuration.learners:
            return voters  # There is nobody to promote, which the validation reports.
        return required_voters(voters, request)
