"""Log replication: Raft.v handleAppendEntries, handleAppendEntriesReply, doLeader.

A leader needs a quorum for each entry and each round of reads, not everybody. So a follower gets

| what | at once | else |
| --- | --- | --- |
| entries, a round of reads | if it was of the last quorum, or its clients wait | with the notice |
| the commit index | if its clients wait | with the next entries, or the notice |

The notice sends all that was held back. It is due a millisecond after something was held back, but
no sooner than `notice_delay` after the last notice: a quiet cluster hardly waits, and in a busy one
the other followers write larger batches. If a follower of the last quorum stops answering, the
cluster waits for one notice; the next quorum is without it. Raft is safe with any delay.
"""

from vard_http.raft import messages as msg
from vard_http.raft.configuration import quorum_value
from vard_http.raft.log import data_bytes
from vard_http.raft.messages import AnyMessage, AppendEntries, AppendEntriesReply, CommitIndex
from vard_http.raft.progress import Progress
from vard_http.raft.read_index import confirm_reads, release_postponed
from vard_http.raft.snapshots import next_chunk
from vard_http.raft.state import NEVER, State

MAX_PROBE_BYTES = 64 << 10

Appends = list[tuple[int, AnyMessage]]


def handle_append_entries(state: State, leader: int, m: AppendEntries) -> None:
    """Raft.v `handleAppendEntries`; the caller has compared terms and noted the leader."""
    log, commit = state.log, state.commit_index
    index = m.prev_log_index + len(m.entries)
    if m.prev_log_index < commit:
        # All up to commit_index is the leader's too, and some of it may be compacted here.
        log.merge(m.entries[commit - m.prev_log_index :])
        index = max(index, commit)
    elif log.term_at(m.prev_log_index) == m.prev_log_term:
        log.merge(m.entries)
    else:
        hint = log.conflict_hint(m.prev_log_index, m.prev_log_term)
        reply = AppendEntriesReply(state.current_term, False, m.prev_log_index, *hint, m.read_round)
        state.send(leader, reply)
        return
    state.commit_index = max(commit, min(m.leader_commit, index))
    state.send(leader, AppendEntriesReply(state.current_term, True, index, 0, 0, m.read_round))


def handle_append_entries_reply(state: State, follower: int, m: AppendEntriesReply) -> None:
    """Raft.v `handleAppendEntriesReply`, on a leader, for its own term."""
    progress = state.progress.get(follower)
    if progress is None or m.index > state.log.last_index or m.read_round > state.reads.round:
        # No follower can know of more than we have sent.
        return
    progress.last_contact = state.now
    if m.read_round > progress.read_round:
        progress.read_round = m.read_round
        confirm_reads(state)
    if m.success:
        handle_append_accepted(state, progress, m.index)
    else:
        handle_append_rejected(state, progress, m)


def handle_append_accepted(state: State, progress: Progress, index: int) -> None:
    """A follower's log is durable and ours up to `index`."""
    snapshot = progress.snapshot
    # An answer to a mere sign of life says less than the probe asks.
    found = progress.mode == "probe" and index >= progress.next_index - 1
    progress.record_match(index)
    if found or (snapshot is not None and progress.match_index >= snapshot.index):
        progress.become_replicate()


def handle_append_rejected(state: State, progress: Progress, m: AppendEntriesReply) -> None:
    """Step back to where the logs can agree, unless the refusal is out of date."""
    if progress.mode == "snapshot" or m.index <= progress.match_index:
        return
    if progress.mode == "probe" and m.index != progress.next_index - 1:
        return
    index, _ = state.log.conflict_hint(m.hint_index, m.hint_term)
    progress.become_probe(min(m.index, index + 1))


def advance_commit_index(state: State) -> None:
    """Raft.v `advanceCommitIndex`: a quorum holds an entry of the current term (thesis 3.6.2)."""
    if state.commit_index == state.log.last_index:
        return
    matched = {node: p.match_index for node, p in state.progress.items()}
    matched[state.me] = state.log.durable_index
    index = quorum_value(state.log.configuration, matched)
    if index > state.commit_index and state.log.term_at(index) == state.current_term:
        state.commit_index = index
        for progress in state.progress.values():
            progress.in_last_quorum = progress.match_index >= index
        release_postponed(state)


def handle_commit_index(state: State, m: CommitIndex) -> None:
    """Up to there our log is the leader's, for he has had our word for it in this term."""
    state.commit_index = max(state.commit_index, min(m.commit, state.log.last_index))


def do_leader(state: State) -> Appends:
    """Raft.v `doLeader`: the AppendEntries that the leader owes, snapshots' chunks queued apart."""
    heartbeat = state.now >= state.heartbeat_deadline
    if heartbeat:
        state.heartbeat_deadline = state.now + state.settings.heartbeat_interval
    state.flush_due = state.now >= state.flush_deadline
    if state.flush_due:
        state.flush_deadline, state.last_flush = NEVER, state.now
    appends: Appends = []
    for node, progress in state.progress.items():
        replicate(state, node, progress, heartbeat, appends)
    state.reads.close_round()
    return appends


def replicate(
    state: State, node: int, progress: Progress, heartbeat: bool, appends: Appends
) -> None:
    """Raft.v `replicaMessage`: all that `node` should get now."""
    if progress.mode != "snapshot" and progress.next_index <= state.log.offset:
        progress.become_snapshot(state.snapshot)
    if progress.mode == "snapshot":
        chunk = next_chunk(state, progress)
        if chunk is not None:
            state.send(node, chunk)
        if heartbeat or progress.read_sent < state.reads.round:
            appends.append((node, build_bare_heartbeat(state, progress)))
        return
    commit = min(state.commit_index, progress.match_index)
    urgent = heartbeat or state.flush_due or progress.commit_sent < progress.awaited_index
    if not (urgent or progress.in_last_quorum or progress.mode == "probe"):
        lacks = progress.next_index <= state.log.last_index or progress.commit_sent < commit
        if lacks or progress.read_sent < state.reads.round:
            schedule_flush(state)
        return
    max_bytes = state.settings.max_inflight_bytes
    while progress.next_index <= state.log.last_index and not progress.is_paused(max_bytes):
        appends.append((node, build_append(state, progress)))
    if heartbeat:
        # An answer may have been lost: the heartbeat repeats a probe, and shows a pipelined
        # follower where the next entry belongs, so that it can refuse.
        progress.waiting = False
        if progress.inflight:
            # That one comes after the entries on their way; a sign of life may overtake them.
            appends.append((node, build_bare_heartbeat(state, progress)))
    if heartbeat or progress.read_sent < state.reads.round:
        appends.append((node, build_append(state, progress, entries=False)))
    elif progress.commit_sent < commit and urgent:
        progress.commit_sent = commit
        appends.append((node, CommitIndex(state.current_term, commit)))
    elif progress.commit_sent < commit:
        schedule_flush(state)


def schedule_flush(state: State) -> None:
    """Something is held back: see that the notice comes."""
    delay = state.settings.notice_delay
    due = max(state.now + min(1, delay), state.last_flush + delay)
    state.flush_deadline = min(state.flush_deadline, due)


def build_append(state: State, progress: Progress, *, entries: bool = True) -> AppendEntries:
    """The next AppendEntries for a server whose previous entry is still in the log."""
    log, previous = state.log, progress.next_index - 1
    batch: tuple[msg.Entry, ...] = ()
    size = 0
    if entries:
        batch = tuple(log.batch(progress.next_index, state.settings.max_append_bytes))
        size = data_bytes(batch)
    term = log.term_at(previous)
    assert term is not None
    if progress.mode == "replicate":
        if batch:
            progress.next_index += len(batch)
            progress.record_sent(progress.next_index - 1, size)
    else:
        progress.waiting = True
        if size > MAX_PROBE_BYTES:
            # It may be refused or repeated: what is large follows once the logs agree.
            batch = ()
    return _finish_append(state, progress, previous, term, batch)


def build_bare_heartbeat(state: State, progress: Progress) -> AppendEntries:
    """A sign of life that may overtake entries and chunks: it agrees with the empty log."""
    return _finish_append(state, progress, 0, 0, ())


def _finish_append(
    state: State, progress: Progress, previous: int, term: int, entries: tuple[msg.Entry, ...]
) -> AppendEntries:
    """Add what every AppendEntries carries, and note that this server was told."""
    commit = progress.commit_sent = state.commit_index
    read_round = progress.read_sent = state.reads.round
    return AppendEntries(state.current_term, previous, term, entries, commit, read_round)
