"""Faults of the node: the order of a turn, whom it answers, and with what."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Sequence

import pytest

from vard_http.raft import Change, InstallSnapshot, Proposal, Raft, Ready
from vard_http.replica import ready as turn
from vard_http.replica.loop import RaftLoop
from vard_http.replica.proposals import PendingProposal, PendingProposals, Proposals
from vard_http.replica.reads import LinearizableReads, PendingRead
from vard_http.replica.ready import ReplicaReadyHandler, StorageWriter, WrittenCallback
from vard_http.statemachine import ServerMachine, members
from vard_http.statemachine.machine import Command
from vard_http.v2.store import Store, StoreError, Sync


def respond_before_the_write(patch: pytest.MonkeyPatch) -> None:
    """A turn goes on while its write has yet to begin."""
    original = StorageWriter.persist

    def write(writer: StorageWriter, ready: Ready, written: WrittenCallback) -> bool:
        asyncio.get_running_loop().call_soon(original, writer, ready)
        return True

    patch.setattr(StorageWriter, "write", write)


def send_before_the_write(patch: pytest.MonkeyPatch) -> None:
    """What promises durability leaves together with the entries for others."""
    original = Raft.ready

    def ready(raft: Raft) -> Ready | None:
        made = original(raft)
        if made is not None:
            early = [(to, m) for to, m in made.messages if not isinstance(m, InstallSnapshot)]
            made.messages = [sent for sent in made.messages if sent not in early]
            made.appends += early
        return made

    patch.setattr(Raft, "ready", ready)


def ignore_storage_errors(patch: pytest.MonkeyPatch) -> None:
    """An error of the storage is passed over."""
    original = StorageWriter.persist

    def write(writer: StorageWriter, ready: Ready) -> None:
        try:
            original(writer, ready)
        except Exception:
            return

    patch.setattr(StorageWriter, "persist", write)


def apply_what_is_only_written(patch: pytest.MonkeyPatch) -> None:
    """Entries are applied, clients answered and watchers told once this node has them on disk."""
    original = turn.finish_ready

    def finish(raft: Raft, ready: Ready, hands: turn.ReadyHandler) -> None:
        assert isinstance(hands, ReplicaReadyHandler)
        ready.committed = [entry for entry in ready.entries if entry.index > hands.applied]
        original(raft, ready, hands)

    patch.setattr(turn, "finish_ready", finish)


def report_a_rejected_command_as_success(patch: pytest.MonkeyPatch) -> None:
    """Whoever asked for what is refused hears that it was done."""

    original = ServerMachine.apply

    def apply(machine: ServerMachine, index: int, command: Command) -> object:
        outcome = original(machine, index, command)
        return None if isinstance(outcome, StoreError) else outcome

    patch.setattr(ServerMachine, "apply", apply)


def count_a_change_of_members_twice(patch: pytest.MonkeyPatch) -> None:
    """A change of members is applied twice."""
    original = members.apply_change

    def apply_change(store: Store, change: Change) -> None:
        original(store, change)
        original(store, change)

    patch.setattr(members, "apply_change", apply_change)


def read_before_it_is_applied(patch: pytest.MonkeyPatch) -> None:
    """A linearizable read is served once its index is known, applied or not."""
    original = LinearizableReads.pop_ready

    def ready(reads: LinearizableReads, applied: int) -> Iterator[PendingRead]:
        return original(reads, 1 << 62)

    patch.setattr(LinearizableReads, "pop_ready", ready)


def read_with_an_older_confirmation(patch: pytest.MonkeyPatch) -> None:
    """A read joins a batch that was asked about before the read came."""

    def add(reads: LinearizableReads, done: object, now: float) -> None:
        if reads._batches:
            next(reversed(reads._batches.values())).reads.append(PendingRead(done, now))  # type: ignore[arg-type]
        else:
            original(reads, done, now)  # type: ignore[arg-type]

    original = LinearizableReads.add
    patch.setattr(LinearizableReads, "add", add)


def number_reads_from_one(patch: pytest.MonkeyPatch) -> None:
    """Reads have the numbers of an earlier run's, answers to which may still be on their way."""
    original = LinearizableReads.__init__
    patch.setattr(LinearizableReads, "__init__", lambda reads, first: original(reads, 0))


def number_requests_from_one(patch: pytest.MonkeyPatch) -> None:
    """Requests have the numbers of an earlier run's, which may still be committed."""
    original = PendingProposals.__init__
    patch.setattr(
        PendingProposals, "__init__", lambda pending, me, now_ms: original(pending, me, 0)
    )


def respond_to_the_oldest_request(patch: pytest.MonkeyPatch) -> None:
    """An applied entry answers the oldest request, whoever sent it."""

    def pop(
        pending: PendingProposals, number: bytes, none: PendingProposal | None = None
    ) -> PendingProposal | None:
        return dict.pop(pending, next(iter(pending), number), none)

    patch.setattr(PendingProposals, "pop", pop)


def propose_timed_out_requests(patch: pytest.MonkeyPatch) -> None:
    """What has timed out is proposed all the same when there is a leader again."""

    def overdue(proposals: Proposals, before: float) -> list[PendingProposal]:
        return list(proposals.pending.pop_expired(before))

    patch.setattr(Proposals, "pop_expired", overdue)


def propose_again_what_was_sent(patch: pytest.MonkeyPatch) -> None:
    """What was given to the core is given to it once more."""
    original = Raft.propose

    def propose(raft: Raft, proposals: Sequence[Proposal]) -> bool:
        return original(raft, [*proposals, *proposals])

    patch.setattr(Raft, "propose", propose)


def expire_by_the_local_clock(patch: pytest.MonkeyPatch) -> None:
    """Each node expires keys by its own clock when it is told to, not by the leader's."""
    original = ReplicaReadyHandler.apply_pending

    def go_on(execution: ReplicaReadyHandler) -> None:
        clock, apply = execution._replica.clock, ServerMachine.apply

        def expire(machine: ServerMachine, index: int, command: Command) -> object:
            mine = Sync(clock.time_ns()) if type(command) is Sync else command
            return apply(machine, index, mine)

        with pytest.MonkeyPatch.context() as inner:
            inner.setattr(ServerMachine, "apply", expire)
            original(execution)

    patch.setattr(ReplicaReadyHandler, "apply_pending", go_on)


def expire_on_every_node(patch: pytest.MonkeyPatch) -> None:
    """Keys go when a node looks at them, without an entry in the log."""
    original = RaftLoop._step_inputs

    def take_in(loop: RaftLoop, now: float) -> None:
        original(loop, now)
        machine = loop._replica.machine
        assert isinstance(machine, ServerMachine)
        machine.store.delete_expired(loop._clock.time_ns())

    patch.setattr(RaftLoop, "_step_inputs", take_in)
