"""Snapshots: sending them chunk by chunk, receiving them, compaction (thesis chapter 5)."""

from vard_http.raft import messages as msg
from vard_http.raft.messages import AppendEntriesReply, InstallSnapshot, InstallSnapshotReply
from vard_http.raft.progress import MAX_INFLIGHT, Progress
from vard_http.raft.state import State


def next_chunk(state: State, progress: Progress) -> InstallSnapshot | None:
    """The chunk to send now; after half an election timeout without an answer, the first of those
    on their way once more.

    Its data is left for the node, which says with `chunk_filled` how much that is.
    """
    settings = state.settings
    if progress.inflight and state.now - progress.sent_at >= settings.election_timeout // 2:
        progress.go_on_from(progress.chunk)
        if not progress.chunk and progress.snapshot and progress.snapshot.index < state.log.offset:
            progress.become_snapshot(state.snapshot)  # the log does not follow on the old one
    if progress.snapshot is None or progress.whole or progress.paused(settings.max_inflight_bytes):
        return None
    if not progress.inflight:
        progress.sent_at = state.now
    number = progress.chunk + len(progress.inflight)
    progress.sent(number, 0)
    return InstallSnapshot(state.current_term, progress.snapshot, number, b"", False)


def chunk_filled(progress: Progress, size: int, last: bool) -> None:
    """The latest chunk for this server has so many bytes."""
    sent = progress.inflight.pop()
    progress.sent(sent.number, size)
    progress.whole = last
    progress.chunk_end = max(progress.chunk_end, sent.number if last else sent.number + 1)


def handle_install_snapshot(state: State, leader: int, m: InstallSnapshot) -> None:
    """Take the chunk that comes next; the caller has compared terms and noted the leader.

    One is made durable at a time: others wait in their order, each for a `Ready`.
    """
    if state.chunk is None and not state.more_chunks:
        take_chunk(state, leader, m)
    elif len(state.more_chunks) < MAX_INFLIGHT:
        state.more_chunks.append((leader, m))


def take_chunk(state: State, leader: int, m: InstallSnapshot) -> None:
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


def take_waiting_chunk(state: State) -> None:
    """Go on with the chunks that came while another was made durable."""
    while state.more_chunks and state.chunk is None:
        leader, m = state.more_chunks.popleft()
        if (leader, m.term) == (state.leader_id, state.current_term):
            take_chunk(state, leader, m)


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
    progress.contact = state.now
    snapshot = progress.snapshot
    if snapshot is None or snapshot.index != m.index or m.next_chunk > progress.chunk_end:
        return
    if progress.waiting:
        progress.go_on_from(m.next_chunk)
        progress.waiting = False
    elif m.next_chunk > progress.chunk:
        progress.chunk = m.next_chunk
        progress.answered(m.next_chunk - 1)
        progress.sent_at = state.now


def snapshot_taken(state: State, meta: msg.SnapshotMeta, keep: int) -> None:
    """A snapshot of our own is durable: forget the log before it, but for `keep` entries."""
    assert state.snapshot.index < meta.index <= state.last_applied
    state.snapshot = meta
    state.log.compact(meta.index - keep)
