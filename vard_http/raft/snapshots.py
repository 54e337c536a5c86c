"""Sends and receives snapshots in chunks, and compacts the log (thesis chapter 5).

Silence does not show that a chunk is lost, because the link or the follower may just be slow. So
the leader sends a *marker* behind the chunks: an empty second chunk of a snapshot that cannot
exist. A follower handles it in order, and requests the first chunk of that snapshot.
What is still unacknowledged when that reply arrives was lost. If messages are reordered, the only
harm is a repeated chunk.

"Thesis" is Diego Ongaro's dissertation on Raft.
"""

from vard_http.raft import messages as msg
from vard_http.raft.messages import AppendEntriesReply, InstallSnapshot, InstallSnapshotReply
from vard_http.raft.progress import MAX_INFLIGHT_MESSAGES, Progress
from vard_http.raft.state import IncomingSnapshot, State

FIRST_MARKER_INDEX = 1 << 61
"""A marker's snapshot index is this plus the number of chunks that were sent before it."""


def next_marker(state: State, progress: Progress) -> InstallSnapshot | None:
    """Returns a marker for each half election timeout in which no chunk is acknowledged."""
    timeout = state.settings.election_timeout
    if not progress.inflight or state.now - progress.sent_at < timeout // 2:
        return None
    progress.sent_at = state.now
    is_down = state.now - progress.last_contact > timeout
    if is_down and not progress.chunk and progress.snapshot != state.snapshot:
        # The follower must not keep an old snapshot in use, of which it has nothing.
        progress.become_snapshot(state.snapshot)
        return None
    index = FIRST_MARKER_INDEX + progress.chunks_sent
    meta = msg.SnapshotMeta(index, state.current_term, state.configuration)
    return InstallSnapshot(state.current_term, meta, 1, b"", False)


def next_chunk(state: State, progress: Progress) -> InstallSnapshot | None:
    """Returns the next chunk message for a follower, or None if none should be sent now.

    The message has no data yet; the caller adds it with `Raft.fill_chunk`.
    """
    if (
        progress.snapshot is None
        or progress.last_chunk_sent
        or progress.is_paused(state.settings.max_inflight_bytes)
    ):
        return None
    if not progress.inflight:
        progress.sent_at = state.now
    number = progress.chunk + len(progress.inflight)
    progress.record_sent(number, 0)
    progress.chunks_sent += 1
    return InstallSnapshot(state.current_term, progress.snapshot, number, b"", False)


def record_chunk_size(progress: Progress, size: int, last: bool) -> None:
    """Records the data size of the latest chunk for this follower, and whether it is the last."""
    sent = progress.inflight.pop()
    progress.record_sent(sent.number, size)
    progress.last_chunk_sent = last
    progress.chunk_end = max(progress.chunk_end, sent.number if last else sent.number + 1)


def handle_install_snapshot(state: State, leader: int, m: InstallSnapshot) -> None:
    """Queues a chunk, or drops it if the queue is full. The caller has recorded the leader.

    The last chunk replaces the log, so none is handled before the storage is idle and has all
    entries. Each Ready then persists one.
    """
    if len(state.queued_chunks) <= MAX_INFLIGHT_MESSAGES:
        state.queued_chunks.append((leader, m))


def receive_chunk(state: State, leader: int, m: InstallSnapshot) -> None:
    """Accepts the expected chunk, or replies with the one that this follower needs instead."""
    term = state.current_term
    if m.meta.index <= state.commit_index:
        # The snapshot contains nothing new.
        if state.accepts_leader_entry(m.meta.index, m.meta.term):
            _acknowledge(state, leader, state.commit_index)
        return
    if state.log.term_at(m.meta.index) == m.meta.term:
        # The log already has the snapshot's last entry, so only the commit index changes.
        state.commit_index = m.meta.index
        _acknowledge(state, leader, state.commit_index)
        return
    expected = 0
    # Another leader or transfer may encode the same snapshot differently, so their chunks must not
    # mix. Chunk 0 always starts over, because its sender cannot continue another transfer.
    receiving = state.receiving
    if (
        m.chunk
        and receiving is not None
        and receiving.term == term
        and receiving.meta == m.meta
        and receiving.transfer == m.transfer
    ):
        expected = receiving.next_chunk
    if m.chunk != expected:
        _request_chunk(state, leader, m.meta.index, expected)
        return
    if not m.chunk:
        # The transfer starts over, so queued replies about earlier chunks are no longer true.
        state.messages = [
            queued for queued in state.messages if not isinstance(queued[1], InstallSnapshotReply)
        ]
    state.receiving = IncomingSnapshot(term, m.meta, m.transfer, expected + 1)
    state.chunk = msg.Chunk(m.meta, m.chunk, m.data, m.last)
    if not m.last:
        _request_chunk(state, leader, m.meta.index, expected + 1)
        return
    state.receiving = None
    install(state, m.meta)
    _acknowledge(state, leader, m.meta.index)


def _request_chunk(state: State, leader: int, index: int, chunk: int) -> None:
    reply = InstallSnapshotReply(state.current_term, index, chunk, state.snapshot_room_bytes)
    state.send(leader, reply)


def _acknowledge(state: State, leader: int, index: int) -> None:
    state.send(leader, AppendEntriesReply(state.current_term, True, index, status=state.status))


def receive_queued_chunk(state: State) -> None:
    """Handles the queued chunks, up to the first that has to be persisted."""
    while state.queued_chunks and state.chunk is None:
        leader, m = state.queued_chunks.popleft()
        # A chunk is dropped if the leader or the term changed while it was queued.
        if (leader, m.term) == (state.leader_id, state.current_term):
            receive_chunk(state, leader, m)


def install(state: State, meta: msg.SnapshotMeta) -> None:
    """Replaces the log with the snapshot. The entries that it covers count as delivered."""
    state.log.restore(meta)
    state.is_installing = True
    state.snapshot = meta
    state.commit_index = meta.index
    state.last_delivered = meta.index


def handle_install_snapshot_reply(state: State, follower: int, m: InstallSnapshotReply) -> None:
    """Continues the transfer at the chunk that the follower requests.

    Only the reply to a chunk that was sent alone may move the transfer back, because replies to
    pipelined chunks may be reordered. The final chunk is acknowledged by an AppendEntriesReply
    instead.
    """
    progress = state.progress.get(follower)
    if progress is None:
        return
    progress.last_contact = state.now
    progress.snapshot_room_bytes = m.room_bytes
    snapshot = progress.snapshot
    if snapshot is not None and m.index == FIRST_MARKER_INDEX + progress.chunks_sent:
        # No chunk was sent after this marker, so none is on its way any more.
        if progress.inflight:
            _resume(state, progress, progress.chunk)
        return
    if snapshot is None or snapshot.index != m.index or m.next_chunk > progress.chunk_end:
        # The reply belongs to another transfer, or skips chunks that were never sent.
        return
    if progress.waiting:
        _resume(state, progress, m.next_chunk)
        progress.waiting = not m.next_chunk
    elif m.next_chunk > progress.chunk:
        progress.chunk = m.next_chunk
        progress.release_inflight(m.next_chunk - 1)
        progress.sent_at = state.now


def _resume(state: State, progress: Progress, chunk: int) -> None:
    """Continues at `chunk`. A follower that has none gets the newest snapshot."""
    if chunk:
        progress.resume_snapshot_at(chunk)
    else:
        progress.become_snapshot(state.snapshot)


def snapshot_taken(state: State, meta: msg.SnapshotMeta, keep: int) -> None:
    """Records a durable local snapshot and compacts the log, except for `keep` entries."""
    assert state.snapshot.index < meta.index <= min(state.last_delivered, state.log.durable_index)
    state.snapshot = meta
    state.log.compact(meta.index - keep)
    for progress in state.progress.values():
        if progress.snapshot is not None and not (progress.chunk_end or progress.last_chunk_sent):
            # The caller has not filled the first chunk, perhaps to wait for this snapshot.
            progress.become_snapshot(meta)
