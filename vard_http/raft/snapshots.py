"""Snapshots: sending them chunk by chunk, receiving them, compaction (thesis chapter 5)."""

from vard_http.raft import messages as msg
from vard_http.raft.messages import AppendEntriesReply, InstallSnapshot, InstallSnapshotReply
from vard_http.raft.progress import MAX_INFLIGHT_MESSAGES, Progress
from vard_http.raft.state import State


def next_chunk(state: State, progress: Progress) -> InstallSnapshot | None:
    """The chunk to send now; after half an election timeout without an answer, the first of those
    on their way once more.

    Its data is left for the node, which says with `record_chunk_size` how much that is.
    """
    settings = state.settings
    if progress.inflight and state.now - progress.sent_at >= settings.election_timeout // 2:
        progress.resume_snapshot_at(progress.chunk)
        if not progress.chunk and progress.snapshot and progress.snapshot.index < state.log.offset:
            progress.become_snapshot(state.snapshot)  # the log does not follow on the old one
    if (
        progress.snapshot is None
        or progress.last_chunk_sent
        or progress.is_paused(settings.max_inflight_bytes)
    ):
        return None
    if not progress.inflight:
        progress.sent_at = state.now
    number = progress.chunk + len(progress.inflight)
    progress.record_sent(number, 0)
    return InstallSnapshot(state.current_term, progress.snapshot, number, b"", False)


def record_chunk_size(progress: Progress, size: int, last: bool) -> None:
    """The latest chunk for this server has so many bytes."""
    sent = progress.inflight.pop()
    progress.record_sent(sent.number, size)
    progress.last_chunk_sent = last
    progress.chunk_end = max(progress.chunk_end, sent.number if last else sent.number + 1)


def handle_install_snapshot(state: State, leader: int, m: InstallSnapshot) -> None:
    """Take the chunk that comes next; the caller has compared terms and noted the leader.

    One is made durable at a time: others wait in their order, each for a `Ready`.
    """
    if state.chunk is None and not state.queued_chunks:
        receive_chunk(state, leader, m)
    elif len(state.queued_chunks) < MAX_INFLIGHT_MESSAGES:
        state.queued_chunks.append((leader, m))


def receive_chunk(state: State, leader: int, m: InstallSnapshot) -> None:
    term = state.current_term
    if m.meta.index <= state.commit_index:
        state.send(leader, AppendEntriesReply(term, True, state.commit_index))
        return
    if state.log.term_at(m.meta.index) == m.meta.term:
        # The log already reaches there, so all that the snapshot says is that this is committed.
        state.commit_index = m.meta.index
        state.send(leader, AppendEntriesReply(term, True, state.commit_index))
        return
    expected = 0
    # Another leader, or another transfer, may have other chunks for the same snapshot: they must
    # not mix. The first chunk starts over: its sender could not go on from those of another.
    receiving = state.receiving
    if m.chunk and receiving is not None and receiving[:3] == (term, m.meta, m.transfer):
        expected = receiving[3]
    if m.chunk != expected:
        state.send(leader, InstallSnapshotReply(term, m.meta.index, expected))
        return
    if not m.chunk:
        # What this turn was to say of the chunks before is not true any more.
        state.messages = [
            each for each in state.messages if not isinstance(each[1], InstallSnapshotReply)
        ]
    state.receiving = (term, m.meta, m.transfer, expected + 1)
    state.chunk = msg.Chunk(m.meta, m.chunk, m.data, m.last)
    if not m.last:
        state.send(leader, InstallSnapshotReply(term, m.meta.index, expected + 1))
        return
    state.receiving = None
    install(state, m.meta)
    state.send(leader, AppendEntriesReply(term, True, m.meta.index))


def receive_queued_chunk(state: State) -> None:
    """Go on with the chunks that came while another was made durable."""
    while state.queued_chunks and state.chunk is None:
        leader, m = state.queued_chunks.popleft()
        if (leader, m.term) == (state.leader_id, state.current_term):
            receive_chunk(state, leader, m)


def install(state: State, meta: msg.SnapshotMeta) -> None:
    """The snapshot replaces log and state; what it covers counts as applied."""
    state.log.restore(meta)
    state.snapshot = meta
    state.commit_index = meta.index
    state.last_applied = meta.index


def handle_install_snapshot_reply(state: State, follower: int, m: InstallSnapshotReply) -> None:
    """The follower names the chunk it wants next.

    Only the answer to a chunk that was sent alone may lead back: others may have been overtaken.
    That it has the last one, it says with an AppendEntriesReply.
    """
    progress = state.progress.get(follower)
    if progress is None:
        return
    progress.last_contact = state.now
    snapshot = progress.snapshot
    if snapshot is None or snapshot.index != m.index or m.next_chunk > progress.chunk_end:
        return
    if progress.waiting:
        progress.resume_snapshot_at(m.next_chunk)
        progress.waiting = False
    elif m.next_chunk > progress.chunk:
        progress.chunk = m.next_chunk
        progress.release_inflight(m.next_chunk - 1)
        progress.sent_at = state.now


def snapshot_taken(state: State, meta: msg.SnapshotMeta, keep: int) -> None:
    """A snapshot of our own is durable: forget the log before it, but for `keep` entries."""
    assert state.snapshot.index < meta.index <= state.last_applied
    state.snapshot = meta
    state.log.compact(meta.index - keep)
