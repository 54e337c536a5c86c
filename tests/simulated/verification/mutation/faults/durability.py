"""Mutants that break the order of writes and messages, or the recovery after a restart."""

import pytest

from vard_http.raft import Entry, Raft, Ready, replication
from vard_http.raft.log import Log
from vard_http.raft.messages import AnyMessage, AppendEntries
from vard_http.raft.progress import Progress
from vard_http.raft.state import Recovered, State


def send_before_write(patch: pytest.MonkeyPatch) -> None:
    """All messages are sent before the write, including those that depend on it."""
    original = Raft.ready

    def ready(raft: Raft, is_storage_busy: bool = False) -> Ready | None:
        result = original(raft, is_storage_busy)
        if result is not None:
            result.appends = result.appends + result.messages
            result.messages = []
        return result

    patch.setattr(Raft, "ready", ready)


def lead_before_term_is_durable(patch: pytest.MonkeyPatch) -> None:
    """A sole voter replicates to learners before its term is durable."""
    original = Raft.ready

    def ready(raft: Raft, is_storage_busy: bool = False) -> Ready | None:
        result = original(raft, is_storage_busy)
        if result is not None and raft.is_leader:
            early = [sent for sent in result.messages if isinstance(sent[1], AppendEntries)]
            result.messages = [sent for sent in result.messages if sent not in early]
            result.appends += early
        return result

    patch.setattr(Raft, "ready", ready)


def write_only_the_last_entry(patch: pytest.MonkeyPatch) -> None:
    """Only the last entry of each Ready is persisted."""
    original = Raft.ready

    def ready(raft: Raft, is_storage_busy: bool = False) -> Ready | None:
        result = original(raft, is_storage_busy)
        if result is not None:
            result.entries = result.entries[-1:]
        return result

    patch.setattr(Raft, "ready", ready)


def lose_the_last_entry_on_restart(patch: pytest.MonkeyPatch) -> None:
    """A server restarts without the last entry of its log."""
    original = State.__init__

    def initialize(state: State, me: int, recovered: Recovered, *rest: object) -> None:
        entries: tuple[Entry, ...] = tuple(recovered.entries)
        if entries and recovered.hard_state.commit < entries[-1].index:
            recovered = Recovered(recovered.hard_state, recovered.snapshot, entries[:-1])
        original(state, me, recovered, *rest)  # type: ignore[arg-type]

    patch.setattr(State, "__init__", initialize)


def commit_all_on_restart(patch: pytest.MonkeyPatch) -> None:
    """A restarted server treats its whole log as committed."""
    original = State.__init__

    def initialize(state: State, *arguments: object) -> None:
        original(state, *arguments)  # type: ignore[arg-type]
        state.commit_index = state.log.last_index

    patch.setattr(State, "__init__", initialize)


def apply_nothing_again_on_restart(patch: pytest.MonkeyPatch) -> None:
    """A restarted server does not reapply the committed entries after its snapshot."""
    original = State.__init__

    def initialize(state: State, *arguments: object) -> None:
        original(state, *arguments)  # type: ignore[arg-type]
        state.last_delivered = state.commit_index

    patch.setattr(State, "__init__", initialize)


def count_received_entries(patch: pytest.MonkeyPatch) -> None:
    """A leader counts the entries that a follower has only in memory."""
    original = replication._handle_received

    def handle_received(progress: Progress, index: int) -> None:
        original(progress, index)
        progress.record_match(index)

    patch.setattr(replication, "_handle_received", handle_received)


def take_replaced_entries_for_written(patch: pytest.MonkeyPatch) -> None:
    """Entries that replace those of a write in progress count as durable when it ends."""
    original = Log._truncate

    def truncate(log: Log, index: int) -> None:
        writing_to = log._writing_to
        original(log, index)
        log._writing_to = min(writing_to, index)

    patch.setattr(Log, "_truncate", truncate)


def send_during_a_write(patch: pytest.MonkeyPatch) -> None:
    """Messages that arise during a write do not wait for the next one."""
    original = State.send

    def send(state: State, to: int, message: AnyMessage) -> None:
        (State.send_early if state.is_writing else original)(state, to, message)

    patch.setattr(State, "send", send)


def acknowledge_during_an_installation(patch: pytest.MonkeyPatch) -> None:
    """A snapshot counts as installed as soon as its last chunk has arrived."""
    original = Raft._begin_write

    def begin_write(raft: Raft, ready: Ready, is_changed: bool) -> None:
        original(raft, ready, is_changed)
        raft.state.is_installing = False

    patch.setattr(Raft, "_begin_write", begin_write)


def acknowledge_before_the_term(patch: pytest.MonkeyPatch) -> None:
    """A follower acknowledges its durable entries while it still writes the leader's term."""
    original = replication._reply_now

    def reply_now(state: State, leader: int, m: AppendEntries, durable: int) -> None:
        if not state.is_installing:
            durable = min(state.received_index, state.log.durable_index)
        original(state, leader, m, durable)

    patch.setattr(replication, "_reply_now", reply_now)
