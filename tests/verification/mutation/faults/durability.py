"""Mutants that break the order of writes and messages, or the recovery after a restart."""

from __future__ import annotations

import pytest

from vard_http.raft import Entry, Raft, Ready
from vard_http.raft.messages import AppendEntries
from vard_http.raft.state import Recovered, State


def send_before_write(patch: pytest.MonkeyPatch) -> None:
    """All messages are sent before the write, including those that depend on it."""
    original = Raft.ready

    def ready(raft: Raft) -> Ready | None:
        result = original(raft)
        if result is not None:
            result.appends = result.appends + result.messages
            result.messages = []
        return result

    patch.setattr(Raft, "ready", ready)


def lead_before_term_is_durable(patch: pytest.MonkeyPatch) -> None:
    """A sole voter replicates to learners before its term is durable."""
    original = Raft.ready

    def ready(raft: Raft) -> Ready | None:
        result = original(raft)
        if result is not None and raft.is_leader:
            early = [sent for sent in result.messages if isinstance(sent[1], AppendEntries)]
            result.messages = [sent for sent in result.messages if sent not in early]
            result.appends += early
        return result

    patch.setattr(Raft, "ready", ready)


def write_only_the_last_entry(patch: pytest.MonkeyPatch) -> None:
    """Only the last entry of each Ready is persisted."""
    original = Raft.ready

    def ready(raft: Raft) -> Ready | None:
        result = original(raft)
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
