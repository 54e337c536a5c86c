"""Converts the state of `vard_http.raft` into the Views that the theorems check."""

from collections.abc import Hashable

from tests.simulated.verification.theorems import view
from vard_http import raft
from vard_http.raft.log import Log
from vard_http.raft.messages import (
    NOBODY,
    AppendEntries,
    AppendEntriesReply,
    InstallSnapshot,
    RequestVote,
    RequestVoteReply,
)
from vard_http.raft.snapshots import FIRST_MARKER_INDEX


def running(
    core: raft.Raft,
    stored: raft.HardState,
    stored_index: int,
    incarnation: int = 0,
    state: Hashable = None,
    snapshot_state: Hashable = None,
) -> view.Server:
    """Returns the view of a running server.

    Its disk holds `stored` and the log up to `stored_index`. `state` and `snapshot_state` are
    digests of its state machine and of its latest snapshot.
    """
    s = core.state
    return view.Server(
        node=s.me,
        term=s.current_term,
        voted_for=id_or_none(s.voted_for),
        role=view.Role(s.role.value),
        log=log(s.log),
        commit_index=s.commit_index,
        last_applied=s.last_delivered,
        configurations=configurations(s.log),
        votes_received=None if s.is_leader else frozenset(s.votes_received),
        leader=id_or_none(s.leader_id),
        snapshot=view.Snapshot(s.snapshot.index, s.snapshot.term, snapshot_state),
        state=state,
        durable=view.Durable(stored.term, id_or_none(stored.vote), stored_index),
        incarnation=incarnation,
    )


def down(
    node: int, recovered: raft.Recovered, incarnation: int, snapshot_state: Hashable = None
) -> view.Server:
    """Returns the view of a stopped server as it would restart, in the next `incarnation`."""
    stored = recovered.hard_state
    meta = recovered.snapshot
    raft_log = Log(meta, recovered.entries)
    return view.Server(
        node=node,
        term=stored.term,
        voted_for=id_or_none(stored.vote),
        role=view.Role.FOLLOWER,
        log=log(raft_log),
        commit_index=max(stored.commit, meta.index),
        last_applied=meta.index,
        configurations=configurations(raft_log),
        snapshot=view.Snapshot(meta.index, meta.term, snapshot_state),
        incarnation=incarnation,
    )


def packet(source: int, target: int, m: raft.AnyMessage) -> view.Packet | None:
    """Converts a message in flight, or returns None if no theorem covers its type."""
    content: view.Message
    match m:
        case RequestVote():
            content = view.RequestVote(
                m.term, source, m.last_log_index, m.last_log_term, m.pre_vote
            )
        case RequestVoteReply():
            content = view.RequestVoteReply(m.term, m.vote_granted, m.pre_vote)
        case AppendEntries():
            content = view.AppendEntries(
                m.term, source, m.prev_log_index, m.prev_log_term, m.entries, m.leader_commit
            )
        case AppendEntriesReply():
            content = view.AppendEntriesReply(m.term, m.success, m.index)
        case InstallSnapshot() if m.meta.index < FIRST_MARKER_INDEX:
            content = view.InstallSnapshot(m.term, source, m.meta.index, m.meta.term)
        case _:
            return None
    return view.Packet(source, target, content)


def log(raft_log: Log) -> view.Log:
    entries = tuple(raft_log.slice(raft_log.offset + 1, raft_log.last_index + 1))
    return view.Log(entries, raft_log.offset, raft_log.offset_term)


def configurations(raft_log: Log) -> tuple[tuple[int, view.Configuration], ...]:
    """Returns all configurations in a log, oldest first."""
    return tuple(
        (index, view.Configuration(frozenset(c.voters), frozenset(c.learners)))
        for index, c in raft_log._configurations
    )


def id_or_none(node: int) -> int | None:
    return None if node == NOBODY else node
