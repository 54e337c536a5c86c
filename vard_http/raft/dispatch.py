"""Checks the term of an incoming message and dispatches it to its handler."""

from typing import Final

from vard_http.raft import messages as msg
from vard_http.raft.election import (
    handle_request_vote,
    handle_request_vote_reply,
    handle_timeout_now,
)
from vard_http.raft.membership import continue_transfer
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
"""A message whose term is further ahead than this is ignored.

No server can have missed that many elections, and adopting the highest possible term would make
further elections impossible.
"""


_LEADER_MESSAGES: Final = (msg.AppendEntries, msg.CommitIndex, msg.InstallSnapshot, msg.TimeoutNow)
"""Only the leader of a term sends these messages."""


def handle_message(state: State, source: int, message: HandledMessage) -> None:
    """Handles any message except a forwarded proposal (Raft.v `handleMessage`)."""
    if state.has_conflict:
        return
    # The two ReadIndex messages are valid in any term, and never change it.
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
    """Returns whether this server should move to the higher term in `message`.

    A pre-vote names a term that no server has reached yet. A vote request that arrives while the
    leader's lease holds comes from a disruptive server (thesis 4.2.3).
    """
    if isinstance(message, msg.RequestVote):
        return not message.pre_vote and (message.transfer or not state.lease_holds())
    return not (
        isinstance(message, msg.RequestVoteReply) and message.pre_vote and message.vote_granted
    )


def _reject_stale_term(state: State, source: int, message: HandledMessage) -> None:
    """Sends the current term to a stale leader or candidate. Ignores stale replies."""
    if isinstance(message, msg.AppendEntries | msg.CommitIndex | msg.InstallSnapshot):
        state.send(source, msg.AppendEntriesReply(state.current_term, False, 0))
    elif isinstance(message, msg.RequestVote):
        state.send(source, msg.RequestVoteReply(state.current_term, False, message.pre_vote))


def _dispatch(state: State, source: int, message: HandledMessage) -> None:
    """Calls the handler for a message, after recording its sender if that is the leader."""
    if type(message) in _LEADER_MESSAGES:
        if state.leader_id not in (NOBODY, source):
            # A term has only one leader, so this message is invalid.
            return
        if type(message) is not msg.TimeoutNow:
            if state.leader_id != source:
                state.become_follower(state.current_term, source)
            state.record_leader_contact()
    # A class pattern costs several times as much as these tests for the three frequent messages.
    if type(message) is msg.AppendEntries:
        handle_append_entries(state, source, message)
    elif type(message) is msg.AppendEntriesReply:
        handle_append_entries_reply(state, source, message)
        if state.is_leader:
            advance_commit_index(state)
            if source == state.transferee:
                continue_transfer(state)
    elif type(message) is msg.CommitIndex:
        handle_commit_index(state, message)
    else:
        _dispatch_rare(state, source, message)


def _dispatch_rare(state: State, source: int, message: HandledMessage) -> None:
    match message:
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
