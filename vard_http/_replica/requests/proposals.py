"""Takes the writes of this member's clients to the Raft leader, and tracks them until they apply.

`Proposals.flush` passes them to `raft/core.py:Raft.propose`: a leader appends them to its log and
replicates them, and a follower forwards them to the leader. `_storage/log.py` comes next: every
member stores the entries there, and they are committed once a majority has done so.

Each command gets a request number, which is stored at the start of its log entry. When the entry is
applied, the number leads back to the client's callback. Until a proposal reaches the leader, its
clients may withdraw their writes from it.
"""

from collections.abc import Callable, Iterable, Iterator
from itertools import chain
from typing import Any, Final, Protocol

import msgspec

from vard_http._replica.callbacks import Callback, run_callback
from vard_http._replica.context import ReplicaContext
from vard_http._replica.errors import NotLeader, Withdrawn
from vard_http._replica.leadership import Leadership
from vard_http._statemachine import REQUEST_NUMBER_BYTES
from vard_http._util.randomness import rng
from vard_http.raft import NORMAL, Proposal
from vard_http.raft.log import find_batch_end

COUNTER_BITS: Final = 48
_MEMBER_ID_MASK: Final = 0xFFFF


class Withdrawable(Protocol):
    """The writes of one command, which their clients can give up while there is no leader."""

    def has_withdrawn(self, leadership: Leadership) -> bool:
        """Returns whether any of the writes must no longer reach a leader."""

    def remove_withdrawn(self, leadership: Leadership) -> Any:
        """Returns a command with only the other writes, or None if there are none."""


type BatchSource = Callable[[], Iterable[tuple[Any, Callback] | tuple[Any, Callback, Withdrawable]]]
"""Returns the arguments of `propose` for each command that was batched since the last call."""


class PendingProposal(msgspec.Struct, gc=False):
    """Waits to be applied. `started` is in monotonic() seconds."""

    command: Any
    done: Callback
    started: float
    size: int
    writes: Withdrawable | None = None


class _LeaderProposal(msgspec.Struct):
    """Holds a proposal that only this member may append, in `term`, and while it is `valid`."""

    proposal: Proposal
    term: int
    valid: Callable[[], bool] | None


class PendingProposals(dict[bytes, PendingProposal]):
    """Maps request numbers to the proposals that wait to be applied, oldest first.

    A request number is unique across the cluster and across restarts. It consists of 16 bits of the
    member's id and a 48-bit counter.
    """

    __slots__ = ("_numbers",)

    def __init__(self, me: int, first: int) -> None:
        """Starts the counter of requests at `first`, which must be random on every start.

        A timestamp would not work. A host without a real-time clock boots with the same date each
        time, and the member would mistake entries of its previous run for its current requests.
        """
        prefix = (me & _MEMBER_ID_MASK) << COUNTER_BITS
        numbers = range(prefix, prefix + (1 << COUNTER_BITS))
        self._numbers = chain(numbers[first + 1 :], numbers)

    def add(
        self,
        command: Any,
        done: Callback,
        now: float,
        size: int = 0,
        writes: Withdrawable | None = None,
    ) -> bytes:
        """Registers a proposal and returns its request number."""
        number = next(self._numbers).to_bytes(REQUEST_NUMBER_BYTES)
        self[number] = PendingProposal(command, done, now, size, writes)
        return number

    def total_bytes(self) -> int:
        """Returns the size of all pending proposals.

        The storage thread calls this too, while the event loop adds and expires proposals.
        """
        return sum([proposal.size for proposal in self.copy().values()])

    def pop_expired(self, before: float) -> Iterator[PendingProposal]:
        """Removes and yields the proposals that started no later than `before`."""
        while self:
            number, proposal = next(iter(self.items()))
            if proposal.started > before:
                return
            del self[number]
            yield proposal


class Proposals:
    """Queues proposals until a leader is reachable, then passes them to the Raft core."""

    def __init__(self, context: ReplicaContext) -> None:
        self.pending = PendingProposals(context.me, rng.getrandbits(COUNTER_BITS))
        self.queued: list[Proposal] = []
        """These proposals have not been passed to the Raft core yet."""
        self._has_backlog = False
        """True if the last `flush` has left proposals in the queue."""
        self._leader_only: list[_LeaderProposal] = []
        self._batch_source: BatchSource = tuple  # This returns no commands.
        self._clock = context.clock
        self._raft = context.raft
        self._machine = context.machine
        self._transport = context.transport
        self._leadership = context.leadership
        self._schedule = context.scheduler.schedule_proposal

    def register_batch_source(self, source: BatchSource) -> None:
        """Proposes the commands that `source` returns in each cycle, replacing any earlier source.

        The v3 API uses this to combine all writes that arrive between two cycles into few entries.
        """
        self._batch_source = source

    def propose(self, command: Any, done: Callback, writes: Withdrawable | None = None) -> None:
        """Proposes `command`. `done` receives its outcome once it is applied, or a ReplicaError.

        Raises UnsupportedByCluster if some member could not apply the command.
        """
        self.queued.append(self._register(command, done, writes))
        self._schedule()

    def propose_as_leader(
        self, command: Any, done: Callback, valid: Callable[[], bool] | None = None
    ) -> None:
        """Proposes a decision of the current leader. Unlike `propose`, it is never forwarded.

        `done` receives NotLeader unless this member appends the command itself in the current term,
        and `valid` returns true immediately before that.
        """
        proposal = self._register(command, done)
        self._leader_only.append(_LeaderProposal(proposal, self._raft.term, valid))
        self._schedule()

    def flush(self, log_room_bytes: float) -> None:
        """Passes the queued proposals to the Raft core, if it can accept them now.

        A leader appends about `log_room_bytes` at most.
        """
        if self._has_backlog and self._leadership.leader_reachable:
            self._remove_withdrawn()
        self._collect_batches()
        if self.queued and self._leadership.leader_reachable:
            # What the disk or a slow link cannot take now waits here, where it can still time out.
            state = self._raft.state
            if state.is_leader:
                room = int(min(log_room_bytes, state.settings.max_unstable_bytes))
            else:
                room = self._transport.room(state.leader_id)
            count = find_batch_end(self.queued, 0, room)
            if self._raft.propose(self.queued[:count]):
                self.queued = self.queued[count:]
        self._has_backlog = bool(self.queued)
        if self._leader_only and not self._leadership.is_suspended:
            self._flush_leader_only()

    def waiting(self) -> list[Proposal]:
        """Returns the queued proposals that a leader may append, in any order that it likes."""
        self._remove_withdrawn()
        self._collect_batches()
        return self.queued

    def remove(self, appended: Iterable[Proposal]) -> None:
        """Takes proposals out of the queue that the caller has passed to the Raft core."""
        gone = {id(proposal) for proposal in appended}
        self.queued = [proposal for proposal in self.queued if id(proposal) not in gone]

    def has_sent_withdrawn(self) -> bool:
        """Returns whether a proposal that has left the queue has a write that was withdrawn."""
        queued = {proposal.data[:REQUEST_NUMBER_BYTES] for proposal in self.queued}
        return any(
            pending.writes is not None and pending.writes.has_withdrawn(self._leadership)
            for number, pending in self.pending.items()
            if number not in queued
        )

    def pop_expired(self, before: float) -> list[PendingProposal]:
        """Removes and returns the proposals that started no later than `before`."""
        self._collect_batches()
        expired = list(self.pending.pop_expired(before))
        if expired:
            # A proposal that timed out in the queue must not be sent later.
            self.queued = [
                proposal
                for proposal in self.queued
                if proposal.data[:REQUEST_NUMBER_BYTES] in self.pending
            ]
        return expired

    def _collect_batches(self) -> None:
        for arguments in self._batch_source():
            self.queued.append(self._register(*arguments))

    def _remove_withdrawn(self) -> None:
        """Takes withdrawn writes out of the queue. The others keep their order and deadlines."""
        if not self.queued:
            return
        oldest = self.pending[self.queued[0].data[:REQUEST_NUMBER_BYTES]]
        if self._leadership.has_had_leader_since(oldest.started):
            return
        queue = self.queued
        self.queued = []  # A callback may propose.
        remaining = [kept for each in queue if (kept := self._without_withdrawn(each)) is not None]
        self.queued = remaining + self.queued

    def _without_withdrawn(self, proposal: Proposal) -> Proposal | None:
        number = proposal.data[:REQUEST_NUMBER_BYTES]
        pending = self.pending[number]
        if pending.writes is None or not pending.writes.has_withdrawn(self._leadership):
            return proposal
        pending.command = pending.writes.remove_withdrawn(self._leadership)
        if pending.command is None:
            run_callback(self.pending.pop(number).done, Withdrawn())
            return None
        data = self._machine.encode(pending.command)
        pending.size = len(data)
        return Proposal(NORMAL, number + data)

    def _register(
        self, command: Any, done: Callback, writes: Withdrawable | None = None
    ) -> Proposal:
        """Adds `command` to `pending`, and returns it encoded behind its request number."""
        data = self._machine.encode(command)
        number = self.pending.add(command, done, self._clock.monotonic(), len(data), writes)
        return Proposal(NORMAL, number + data)

    def _flush_leader_only(self) -> None:
        raft = self._raft
        queue = self._leader_only
        self._leader_only = []
        for item in queue:
            number = item.proposal.data[:REQUEST_NUMBER_BYTES]
            if number not in self.pending:
                continue  # It timed out in the queue.
            still_leader = raft.is_leader and raft.term == item.term
            may_append = still_leader and (item.valid is None or item.valid())
            if not (may_append and raft.propose((item.proposal,))):
                run_callback(self.pending.pop(number).done, NotLeader())
