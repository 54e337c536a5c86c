"""Handles ReadIndex requests, which make reads linearizable (thesis 6.4).

The leader notes its commit index, then confirms with one round of heartbeats that it was still the
leader after the read arrived. No log entry is needed. read_queue.py holds the waiting reads.

The round shows that a quorum was still in the leader's term after the read arrived, so that no
later leader can have committed anything before it. A follower's request shows the same for that
follower. If the two form a quorum, as in a cluster of three, the leader therefore replies at once.

"Thesis" is Diego Ongaro's dissertation on Raft.
"""

from vard_http.raft.configuration import quorum_value
from vard_http.raft.messages import ReadIndex, ReadIndexReply, ReadState
from vard_http.raft.read_queue import PendingRead
from vard_http.raft.state import State


def handle_read_index(state: State, node: int, m: ReadIndex) -> None:
    """Queues a read from this server or a follower. A non-leader ignores the request."""
    if not state.is_leader:
        return
    if state.log.term_at(state.commit_index) != state.current_term:
        # Until it commits an entry of its own term, a new leader does not know what earlier leaders
        # committed.
        state.reads.postpone(node, m.context)
        return
    if (progress := state.progress.get(node)) is not None:
        # The follower cannot serve the read until it knows this commit index, so do not defer it.
        progress.awaited_index = max(progress.awaited_index, state.commit_index)
    if m.term == state.current_term and quorum_value(state.configuration, {state.me: 1, node: 1}):
        respond_to_read(state, PendingRead(state.reads.round, node, m.context, state.commit_index))
        return
    state.reads.add(node, m.context, state.commit_index)
    confirm_reads(state)


def release_postponed(state: State) -> None:
    """Retries the reads that waited for the leader's first commit in its term."""
    for node, context in state.reads.take_postponed():
        handle_read_index(state, node, ReadIndex(context))


def confirm_reads(state: State) -> None:
    """Responds to the reads whose round a quorum has acknowledged."""
    if not state.reads:
        return
    rounds = {node: p.read_round for node, p in state.progress.items()}
    rounds[state.me] = state.reads.round
    for read in state.reads.take_confirmed(quorum_value(state.configuration, rounds)):
        for progress in state.progress.values():
            progress.in_last_quorum = progress.read_round >= read.number
        respond_to_read(state, read)


def respond_to_read(state: State, read: PendingRead) -> None:
    """Delivers a confirmed read index, locally or to the follower that requested it."""
    if read.node == state.me:
        state.read_states.append(ReadState(read.context, read.commit))
    else:
        state.send_early(read.node, ReadIndexReply(read.context, read.commit))


def handle_read_index_reply(state: State, m: ReadIndexReply) -> None:
    """Accepts a read index from a leader. It stays valid even if the term has changed since."""
    state.read_states.append(ReadState(m.context, m.index))
