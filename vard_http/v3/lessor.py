"""The lessor: lease deadlines and the leader's periodic decisions.

Only the leader knows when a lease expires. Twice a second it proposes to revoke the expired ones.
A new leader gives all leases their full time again, once it has applied all earlier entries.
"""

import asyncio
import contextlib
import random
from collections.abc import Callable, Iterable, Sequence
from typing import Final

from vard_http.etcdpb import messages as pb
from vard_http.etcdpb.protobuf import Message
from vard_http.mvcc.errors import StatusError
from vard_http.mvcc.leases import Deadlines, Lease
from vard_http.mvcc.retention import Retention
from vard_http.node import ServerReplica, outcome_of
from vard_http.v3.member import MemberHost
from vard_http.v3.relay import Question, Relay

LOOK_SECONDS: Final = 0.5
"""How often the leader looks for expired leases."""


class Lessor:
    """Renews and expires leases on the leader, and asks the leader on other members."""

    def __init__(
        self, node: ServerReplica, member: MemberHost, relay: Relay, retention: Retention | None
    ) -> None:
        self._node = node
        self._member = member
        self._relay = relay
        self._retention = retention
        self._deadlines: Deadlines | None = None
        """On the leader only."""
        self._led_term = 0
        """The term in which `_deadlines` were made."""
        self._loop = asyncio.get_running_loop()
        self._look()

    async def close(self) -> None:
        self._timer.cancel()
        await self._relay.close()

    def renew(self, lease: int, done: Callable[[int | StatusError], None]) -> None:
        """Give a lease its full time; `done` gets that, in seconds, or 0 if there is none."""
        self._ask(Question(lease, renew=True), done)

    def remaining(self, lease: int, done: Callable[[int | StatusError], None]) -> None:
        """`done` gets the seconds that a lease has left, or -1."""
        self._ask(Question(lease, renew=False), done)

    def _ask(self, question: Question, done: Callable[[int | StatusError], None]) -> None:
        if (answers := self.answer([question])) is None:
            self._relay.ask(question, done)
        else:
            done(answers[0])

    def answer(self, questions: Iterable[Question]) -> list[int] | None:
        """The seconds that each lease has; None on a member that does not lead.

        0 if there was no such lease to renew, -1 if there is none that has time left.
        """
        deadlines = self.lead()
        if deadlines is None:
            return None
        now, answers = self._now(), []
        for lease, renew in questions:
            found = self._member.store.leases.get(lease)
            if found is None:
                answers.append(0 if renew else -1)
            elif renew:
                self._member.store.done.renewed += 1
                answers.append(found.ttl if deadlines.renew(found, now) else 0)
            else:
                answers.append(deadlines.remaining(found, now))
        return answers

    async def answer_another(self, questions: Sequence[Question]) -> list[int] | None:
        """As `answer`, to a member that may have applied a grant before this one."""
        answers = self.answer(questions)
        if answers and min(answers) <= 0:
            try:
                await outcome_of(self._member.read)
            except StatusError:
                return None
            return self.answer(questions)
        return answers

    def leases(self) -> Iterable[Lease]:
        """All that this member knows of; the leader has them by when they end."""
        deadlines, leases = self.lead(), self._member.store.leases
        return leases if deadlines is None else deadlines.in_order(leases)

    def new_lease(self) -> int:
        """As in etcd, a part of the member's id, a 1 until 2039, and then chance."""
        return (self._node.me >> 48 & 0x7FFF) << 48 | 1 << 47 | random.getrandbits(47)

    def _look(self) -> None:
        """As leader, propose to revoke expired leases and to compact the history."""
        self._timer = self._loop.call_later(LOOK_SECONDS, self._look)
        if (deadlines := self.lead()) is None:
            return
        ended = deadlines.due(self._now())
        self._member.store.done.expired += len(ended)
        for lease in ended:
            self._propose_as_leader(pb.LeaseRevokeRequest(ID=lease))
        revisions = self._member.store.revisions
        if self._retention is not None:
            due = self._retention.due(self._node.clock.monotonic(), revisions.revision)
            if due > max(0, revisions.compacted):
                self._propose_as_leader(pb.CompactionRequest(revision=due))

    def _propose_as_leader(self, request: Message) -> None:
        """What has not come about is due again."""
        with contextlib.suppress(StatusError):
            self._member.propose(request, "", lambda _: None)

    def _now(self) -> int:
        """Nanoseconds for leases: no jump of the time of day may end them."""
        return int(self._node.clock.monotonic() * 1e9)

    def lead(self) -> Deadlines | None:
        """When leases end; None for who does not lead, or has not applied all from before it."""
        if not self._node.has_settled:
            return None
        raft, leases = self._node.raft, self._member.store.leases
        if self._led_term != raft.term:
            self._led_term = raft.term
            timeout = int(self._node.settings.election_timeout * 1e9)
            deadlines = self._deadlines = Deadlines(leases, self._now(), timeout)
            leases.on_grant = lambda lease: deadlines.begin(lease, self._now())
            leases.on_end = deadlines.forget
        return self._deadlines
