"""Mutants that break linearizable reads."""

from __future__ import annotations

import pytest

from vard_http.raft import core, dispatch, read_index, replication
from vard_http.raft.messages import ReadIndex
from vard_http.raft.progress import Progress
from vard_http.raft.read_queue import PendingRead, ReadQueue
from vard_http.raft.state import State


def read_without_round(patch: pytest.MonkeyPatch) -> None:
    """A leader serves reads without confirming its leadership."""

    def handle_read_index(state: State, node: int, m: ReadIndex) -> None:
        if state.is_leader:
            read_index.respond_to_read(state, PendingRead(0, node, m.context, state.commit_index))

    patch.setattr(core, "handle_read_index", handle_read_index)
    patch.setattr(dispatch, "handle_read_index", handle_read_index)


def read_before_own_commit(patch: pytest.MonkeyPatch) -> None:
    """A new leader serves reads at a commit index that may lag behind its predecessor's."""

    def handle_read_index(state: State, node: int, m: ReadIndex) -> None:
        if state.is_leader:
            state.reads.add(node, m.context, state.commit_index)
            read_index.confirm_reads(state)

    patch.setattr(core, "handle_read_index", handle_read_index)
    patch.setattr(dispatch, "handle_read_index", handle_read_index)


def read_confirmed_by_any_request(patch: pytest.MonkeyPatch) -> None:
    """A leader takes a follower's request for an acknowledgement, whatever its term."""

    def handle_read_index(state: State, node: int, m: ReadIndex) -> None:
        read_index.handle_read_index(state, node, ReadIndex(m.context, state.current_term))

    patch.setattr(dispatch, "handle_read_index", handle_read_index)


def read_in_an_earlier_round(patch: pytest.MonkeyPatch) -> None:
    """A read joins a round whose heartbeats were sent before it arrived."""
    patch.setattr(ReadQueue, "close_round", lambda _: None)


def read_with_one_acknowledgement_too_few(patch: pytest.MonkeyPatch) -> None:
    """A leader confirms a read with only its own acknowledgement."""

    def confirm_reads(state: State) -> None:
        for read in state.reads.take_confirmed(state.reads.round):
            read_index.respond_to_read(state, read)

    patch.setattr(read_index, "confirm_reads", confirm_reads)
    patch.setattr(replication, "confirm_reads", confirm_reads)


def read_at_the_wrong_index(patch: pytest.MonkeyPatch) -> None:
    """A follower's read gets the follower's match index instead of the commit index."""

    def respond_to_read(state: State, read: PendingRead) -> None:
        progress = state.progress.get(read.node, Progress(1, 0))
        behind = PendingRead(read.number, read.node, read.context, progress.match_index)
        original(state, behind if read.node != state.me else read)

    original = read_index.respond_to_read
    patch.setattr(read_index, "respond_to_read", respond_to_read)
