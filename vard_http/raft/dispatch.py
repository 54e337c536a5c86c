"""A message from another server: whether its term counts, and who handles it."""

from typing import Final

from vard_http.raft import messages as msg
from vard_http.raft.election import (
    handle_request_vote,
    handle_request_vote_reply,
    handle_timeout_now,
)
from vard_http.raft.messages import NOBODY, HandledMessage
from vard_http.raft.read_index import handle_read_index, handle_read_index_reply
from vard_http.raft.replication import (
    advance_commit_index,
    handle_append_entries,
    handle_append_entries_reply,
    handle_commit_index,
)
from vard_http.raft.snapshots import handle_install_snapshot, handle_install_snapshot_reply
from vard_http.raft.state import State

MAX_TERMS_AHEAD = 1 << 28
"""Elections that nobody can have missed: a word of a term beyond that is passed over, for no term
could follow on the highest."""


_LEADER_MESSAGES: Final = (msg.AppendEntries, msg.CommitIndex, msg.InstallSnapshot, msg.TimeoutNow)
"""Who says this leads the term."""


def handle_message(state: State, source: int, message: HandledMessage) -> None:
    """Raft.v `handleMessage`, but for proposals."""
    if type(message) is msg.ReadIndex:
        handle_read_index(state, source, message)
    elif type(message) is msg.ReadIndexReply:
        handle_read_index_reply(state, message)
    elif message.term < state.current_term:
        _reject_stale_term(state, source, message)
    elif message.term - state.current_term <= MAX_TERMS_AHEAD:
        if message.term > state.current_term and should_adopt_term(state, message):
            state.become_follower(message.term, NOBODY)
        _dispatch(state, source, message)


def should_adopt_term(state: State, message: HandledMessage) -> bool:
    """Whether a higher term is a fact already and not just somebody's wish.

    A pre-vote asks about a term that nobody has reached. A vote request while we hear from a leader
    comes from a server that should not be heard (thesis 4.2.3).
    """
    if isinstance(message, msg.RequestVote):
        return not message.pre_vote and (message.transfer or not state.lease_holds())
    return not (
        isinstance(message, msg.RequestVoteReply) and message.pre_vote and message.vote_granted
    )


def _reject_stale_term(state: State, source: int, message: HandledMessage) -> None:
    """Tell leaders and candidates of an old term the current one; pass over old answers."""
    if isinstance(message, msg.AppendEntries | msg.CommitIndex | msg.InstallSnapshot):
        state.send(source, msg.AppendEntriesReply(state.current_term, False, 0))
    elif isinstance(message, msg.RequestVote):
        state.send(source, msg.RequestVoteReply(state.current_term, False, message.pre_vote))


def _dispatch(state: State, source: int, message: HandledMessage) -> None:
    """Handle a message of this term; entries and snapshots come from its leader."""
    if type(message) in _LEADER_MESSAGES:
        if state.leader_id not in (NOBODY, source):
            # A term has one leader: whoever says this lies.
            return
        if type(message) is not msg.TimeoutNow:
            if state.leader_id != source:
                state.become_follower(state.current_term, source)
            state.record_leader_contact()
    match message:
        case msg.AppendEntries():
            handle_append_entries(state, source, message)
        case msg.AppendEntriesReply():
            handle_append_entries_reply(state, source, message)
            if state.is_leader:
                advance_commit_index(state)
        case msg.CommitIndex():
            handle_commit_index(state, message)
        case msg.InstallSnapshot():
            handle_install_snapshot(state, source, message)
        case msg.InstallSnapshotReply():
            handle_install_snapshot_reply(state, source, message)
        case msg.RequestVote():
            handle_request_vote(state, source, message)
        case msg.RequestVoteReply():
            handle_request_vote_reply(state, source, message)
        case msg.TimeoutNow():
            handle_timeout_now(state, message)
