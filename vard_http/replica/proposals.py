"""What this member's clients propose, on its way to the log and back to them."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Iterator
from typing import TYPE_CHECKING, Any

import msgspec
import structlog

from vard_http.raft import NORMAL, Proposal
from vard_http.replica.errors import NotLeader
from vard_http.statemachine import REQUEST_NUMBER_BYTES

if TYPE_CHECKING:
    from vard_http.replica.replica import Replica
    from vard_http.statemachine import Machine

log = structlog.get_logger("node")

Callback = Callable[[Any], None]
"""Gets what the machine made of a command, or a ReplicaError."""

_COUNTER_BITS = 48
_COUNTER_MASK = (1 << _COUNTER_BITS) - 1


def run_callback(done: Callback, outcome: object) -> None:
    """Tell a client; what goes wrong with that is logged."""
    try:
        done(outcome)
    except Exception:
        # A client's connection may break in any way; the replicas must not differ for it.
        log.exception("an answer failed")


async def await_callback(start: Callable[[Callback], None]) -> Any:
    """What `start` calls back with, at once or later; raised if it is an error."""
    told: asyncio.Future[Any] = asyncio.get_running_loop().create_future()

    def done(outcome: Any) -> None:
        if told.done():
            return  # whoever asked has gone
        if isinstance(outcome, Exception):
            told.set_exception(outcome)
        else:
            told.set_result(outcome)

    start(done)
    return await told


class PendingProposal(msgspec.Struct, gc=False):
    """A proposal on its way; times are time.monotonic() seconds."""

    command: Any
    done: Callback
    started: float


class _LeaderProposal(msgspec.Struct):
    """A proposal that only this member may append, in `term`, and only while it is `valid`."""

    proposal: Proposal
    term: int
    valid: Callable[[], bool] | None


class PendingProposals(dict[bytes, PendingProposal]):
    """Waiting proposals by request number, oldest first.

    A request number is unique in the cluster, and over restarts: 16 bits of the member's id, then a
    counter of 48 bits. An entry's data begins with it.
    """

    __slots__ = ("_next", "_prefix")

    def __init__(self, me: int, first: int) -> None:
        """The counter begins at `first`, to be drawn anew at each start.

        A date would not do: a machine without a clock of its own starts with the same one again
        and again, and would take entries of its last run for this one's.
        """
        self._prefix = (me & 0xFFFF) << _COUNTER_BITS
        self._next = first

    def add(self, command: Any, done: Callback, now: float) -> bytes:
        """Remember a proposal; returns its request number."""
        self._next = count = self._next + 1 & _COUNTER_MASK
        key = (self._prefix | count).to_bytes(REQUEST_NUMBER_BYTES, "big")
        self[key] = PendingProposal(command, done, now)
        return key

    def pop_expired(self, before: float) -> Iterator[PendingProposal]:
        """Take those that started before the given time."""
        while self:
            number, waiting = next(iter(self.items()))
            if waiting.started > before:
                return
            del self[number]
            yield waiting


class Proposals:
    """What waits until there is a leader in reach to take it."""

    def __init__(self, replica: Replica[Machine], first_number: int) -> None:
        self.pending = PendingProposals(replica.me, first_number)
        self.queued: list[Proposal] = []
        """What this member's clients ask for, until the core takes it."""
        self._leader_only: list[_LeaderProposal] = []
        self.more: Callable[[], Iterable[tuple[Any, Callback]]] = tuple
        """What gathers elsewhere until it is asked for: commands, and who waits for them."""
        self._replica = replica
        self._machine = replica.machine
        self._raft = replica.raft

    def propose(self, command: Any, done: Callback) -> None:
        """Have `command` committed and applied; `done` gets its outcome, or a ReplicaError.

        Raises NotYetKnown for what some member could not apply.
        """
        self.queued.append(self._register(command, done))
        self._replica.schedule()

    def propose_as_leader(
        self, command: Any, done: Callback, valid: Callable[[], bool] | None = None
    ) -> None:
        """As `propose`, for a decision of the current term's leader: it is never forwarded.

        `done` gets NotLeader unless this member appends the command itself in this term, and
        `valid` returns true just before that.
        """
        proposal = self._register(command, done)
        self._leader_only.append(_LeaderProposal(proposal, self._raft.term, valid))
        self._replica.schedule()

    def _collect_batches(self) -> None:
        for command, done in self.more():
            self.queued.append(self._register(command, done))

    def _register(self, command: Any, done: Callback) -> Proposal:
        data = self._machine.encode(command)
        number = self.pending.add(command, done, self._replica.clock.monotonic())
        return Proposal(NORMAL, number + data)

    def flush(self) -> None:
        """Give the core what it takes."""
        self._collect_batches()
        if (
            self.queued
            and self._replica.leadership.leader_reachable
            and self._raft.propose(self.queued)
        ):
            self.queued = []
        if self._leader_only:
            self._flush_leader_only()

    def _flush_leader_only(self) -> None:
        raft = self._raft
        queued, self._leader_only = self._leader_only, []
        for one in queued:
            number = one.proposal.data[:REQUEST_NUMBER_BYTES]
            if number not in self.pending:
                continue  # it has timed out in the queue
            leads = raft.is_leader and raft.term == one.term
            if not (leads and (one.valid is None or one.valid()) and raft.propose((one.proposal,))):
                run_callback(self.pending.pop(number).done, NotLeader())

    def pop_expired(self, before: float) -> list[PendingProposal]:
        """Take those that started before the given time: nobody waits for them any more."""
        self._collect_batches()
        late = list(self.pending.pop_expired(before))
        if late:
            self.queued = [p for p in self.queued if p.data[:REQUEST_NUMBER_BYTES] in self.pending]
        return late
