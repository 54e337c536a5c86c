"""Mutants that break the replica: the order of the Ready cycle and the responses to clients."""

import asyncio
from collections.abc import Iterator, Sequence

import pytest

from vard_http._replica.cycle.loop import RaftLoop
from vard_http._replica.cycle.ready_handler import ReplicaReadyHandler
from vard_http._replica.disk.snapshotter import Snapshotter
from vard_http._replica.disk.writer import StorageWriter, WrittenCallback
from vard_http._replica.requests.proposals import (
    PendingProposal,
    PendingProposals,
    Proposals,
)
from vard_http._replica.requests.reads import LinearizableReads, PendingRead
from vard_http._statemachine import ServerMachine, members
from vard_http._statemachine.machine import Command
from vard_http._statemachine.v2 import Store, StoreError, Sync
from vard_http.raft import Change, InstallSnapshot, Proposal, Raft, Ready


def respond_before_the_write(patch: pytest.MonkeyPatch) -> None:
    """The Ready cycle continues before its write has started."""
    original = StorageWriter.persist

    def write(writer: StorageWriter, ready: Ready, written: WrittenCallback) -> bool:
        asyncio.get_running_loop().call_soon(original, writer, ready)
        return True

    patch.setattr(StorageWriter, "write", write)


def send_before_the_write(patch: pytest.MonkeyPatch) -> None:
    """Messages that depend on the write are sent before it."""
    original = Raft.ready

    def ready(raft: Raft, is_storage_busy: bool = False) -> Ready | None:
        result = original(raft, is_storage_busy)
        if result is not None:
            early = [(to, m) for to, m in result.messages if not isinstance(m, InstallSnapshot)]
            result.messages = [sent for sent in result.messages if sent not in early]
            result.appends += early
        return result

    patch.setattr(Raft, "ready", ready)


def ignore_storage_errors(patch: pytest.MonkeyPatch) -> None:
    """A storage error is ignored."""
    original = StorageWriter.persist

    def write(writer: StorageWriter, ready: Ready) -> None:
        try:
            original(writer, ready)
        except Exception:
            return

    patch.setattr(StorageWriter, "persist", write)


def apply_what_is_only_written(patch: pytest.MonkeyPatch) -> None:
    """Entries are applied as soon as this member has persisted them, before they commit."""
    original = Raft.persisted

    def persisted(raft: Raft, ready: Ready) -> None:
        original(raft, ready)
        raft.state.commit_index = max(raft.commit_index, raft.state.log.durable_index)

    patch.setattr(Raft, "persisted", persisted)


def write_rows_ahead_of_the_log(patch: pytest.MonkeyPatch) -> None:
    """Maintenance writes what is applied, whether or not the log on disk has its entries."""
    original = Snapshotter.begin_slice

    def begin_slice(snapshotter: Snapshotter, is_inside_command: bool = False) -> bool:
        snapshotter._storage.release_changes()
        return original(snapshotter, is_inside_command)

    patch.setattr(Snapshotter, "begin_slice", begin_slice)


def report_a_rejected_command_as_success(patch: pytest.MonkeyPatch) -> None:
    """The client of a rejected command gets a success response."""

    original = ServerMachine.apply

    def apply(machine: ServerMachine, index: int, command: Command) -> object:
        outcome = original(machine, index, command)
        return None if isinstance(outcome, StoreError) else outcome

    patch.setattr(ServerMachine, "apply", apply)


def count_a_change_of_members_twice(patch: pytest.MonkeyPatch) -> None:
    """A membership change is applied twice."""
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
    """A read joins a batch whose ReadIndex request was sent before the read arrived."""

    def add(reads: LinearizableReads, done: object, now: float, *flags, **options) -> bool:
        if reads._batches:
            next(reversed(reads._batches.values())).reads.append(PendingRead(done, now))  # type: ignore[arg-type]
            return reads.due(now)
        return original(reads, done, now, *flags, **options)  # type: ignore[arg-type]

    original = LinearizableReads.add
    patch.setattr(LinearizableReads, "add", add)


def restart_read_ids_at_zero(patch: pytest.MonkeyPatch) -> None:
    """Read IDs restart from zero, although replies to an earlier run may be in flight."""
    original = LinearizableReads.__init__
    patch.setattr(LinearizableReads, "__init__", lambda reads, first: original(reads, 0))


def restart_request_ids_at_zero(patch: pytest.MonkeyPatch) -> None:
    """Request IDs restart from zero, although an earlier run's requests may still commit."""
    original = PendingProposals.__init__
    patch.setattr(
        PendingProposals, "__init__", lambda pending, me, now_ms: original(pending, me, 0)
    )


def respond_to_the_oldest_request(patch: pytest.MonkeyPatch) -> None:
    """An applied entry completes the oldest pending request instead of its own."""

    def pop(
        pending: PendingProposals, number: bytes, none: PendingProposal | None = None
    ) -> PendingProposal | None:
        return dict.pop(pending, next(iter(pending), number), none)

    patch.setattr(PendingProposals, "pop", pop)


def propose_timed_out_requests(patch: pytest.MonkeyPatch) -> None:
    """Requests that have timed out are still proposed once there is a leader."""

    def pop_expired(proposals: Proposals, before: float) -> list[PendingProposal]:
        return list(proposals.pending.pop_expired(before))

    patch.setattr(Proposals, "pop_expired", pop_expired)


def propose_again_what_was_sent(patch: pytest.MonkeyPatch) -> None:
    """Each proposal is submitted to the core twice."""
    original = Raft.propose

    def propose(raft: Raft, proposals: Sequence[Proposal]) -> bool:
        return original(raft, [*proposals, *proposals])

    patch.setattr(Raft, "propose", propose)


def expire_by_the_local_clock(patch: pytest.MonkeyPatch) -> None:
    """Each member expires keys by its own clock instead of the leader's."""
    original = ReplicaReadyHandler.apply_pending

    def apply_pending(handler: ReplicaReadyHandler) -> None:
        clock = handler._clock
        apply = ServerMachine.apply

        def expire(machine: ServerMachine, index: int, command: Command) -> object:
            local_command = Sync(clock.time_ns()) if type(command) is Sync else command
            return apply(machine, index, local_command)

        with pytest.MonkeyPatch.context() as inner:
            inner.setattr(ServerMachine, "apply", expire)
            original(handler)

    patch.setattr(ReplicaReadyHandler, "apply_pending", apply_pending)


def expire_on_every_member(patch: pytest.MonkeyPatch) -> None:
    """Each member deletes expired keys locally, without a log entry."""
    original = RaftLoop._step_inputs

    def step_inputs(loop: RaftLoop, now: float) -> None:
        original(loop, now)
        machine = loop._machine
        assert isinstance(machine, ServerMachine)
        machine.store.delete_expired(loop._clock.time_ns())

    patch.setattr(RaftLoop, "_step_inputs", step_inputs)
