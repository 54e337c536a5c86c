"""Replicates the log and advances the commit index.

It corresponds to `handleAppendEntries`, `handleAppendEntriesReply` and `doLeader` in Raft.v.

A leader needs only a quorum for each entry and read round, so it defers the other messages:

- It sends entries and read rounds immediately to the followers of the last quorum, and to followers
  whose clients are waiting. The others get them with the next flush.
- It sends the commit index immediately to followers whose clients are waiting. The others get it
  with the next entries or the next flush.

A flush sends everything that was deferred. It is due one millisecond after the first deferral, but
no sooner than `Settings.notice_delay` after the previous flush. An idle cluster thus hardly waits,
and in a busy one the other followers write larger batches. If a follower of the last quorum stops
responding, the cluster waits for one flush and forms the next quorum without it. Raft is safe with
any delay.

Raft.v is the formally verified Raft of the Verdi project. "Thesis" is Diego Ongaro's dissertation
on Raft.
"""

from bisect import bisect_right

from vard_http.raft import messages as msg
from vard_http.raft.configuration import quorum_value
from vard_http.raft.log import data_bytes
from vard_http.raft.messages import AnyMessage, AppendEntries, AppendEntriesReply, CommitIndex
from vard_http.raft.progress import Progress
from vard_http.raft.read_index import confirm_reads, release_postponed
from vard_http.raft.snapshots import next_chunk, next_marker
from vard_http.raft.state import NEVER, State

MAX_PROBE_BYTES = 64 << 10

Appends = list[tuple[int, AnyMessage]]


def handle_append_entries(state: State, leader: int, m: AppendEntries) -> None:
    """Appends a leader's entries and replies (Raft.v `handleAppendEntries`).

    The caller has compared terms and recorded the leader.
    """
    log = state.log
    commit = state.commit_index
    index = m.prev_log_index + len(m.entries)
    if m.prev_log_index < commit:
        # Skip the committed entries, as some may be compacted. If the last matches, all do.
        skipped = min(index, commit) - m.prev_log_index
        term = m.entries[skipped - 1].term if skipped else m.prev_log_term
        if not state.accepts_leader_entry(m.prev_log_index + skipped, term):
            return
        log.merge(m.entries[skipped:])
        index = max(index, commit)
    elif log.term_at(m.prev_log_index) == m.prev_log_term:
        log.merge(m.entries)
    else:
        if m.prev_log_index == commit and not state.accepts_leader_entry(commit, m.prev_log_term):
            return
        hint = log.conflict_hint(m.prev_log_index, m.prev_log_term)
        reply = AppendEntriesReply(state.current_term, False, m.prev_log_index, *hint, m.read_round)
        state.send(leader, reply)
        return
    state.commit_index = max(commit, min(m.leader_commit, index))
    state.send(leader, AppendEntriesReply(state.current_term, True, index, 0, 0, m.read_round))


def handle_append_entries_reply(state: State, follower: int, m: AppendEntriesReply) -> None:
    """Updates a follower's progress (Raft.v `handleAppendEntriesReply`).

    Only replies for the leader's current term reach this function.
    """
    progress = state.progress.get(follower)
    if progress is None or m.index > state.log.last_index or m.read_round > state.reads.round:
        # The sender is not our follower, or it acknowledges something that was never sent.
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
    """Records that a follower's log is durable and matches ours up to `index`."""
    snapshot = progress.snapshot
    # The reply to a bare heartbeat has a lower index than the probe, and must not end probing.
    probe_matched = progress.mode == "probe" and index >= progress.next_index - 1
    progress.record_match(index)
    if probe_matched or (snapshot is not None and progress.match_index >= snapshot.index):
        progress.become_replicate()


def handle_append_rejected(state: State, progress: Progress, m: AppendEntriesReply) -> None:
    """Moves the probe back to where the logs can match, unless the rejection is stale."""
    if progress.mode == "snapshot" or m.index <= progress.match_index:
        return
    if progress.mode == "probe" and m.index != progress.next_index - 1:
        return
    index = _last_possible_match(state, m.hint_index, m.hint_term)
    progress.become_probe(min(m.index, index + 1))


def _last_possible_match(state: State, index: int, term: int) -> int:
    """Returns the index of `Log.conflict_hint`, but continues the search in the archive."""
    index, _ = state.log.conflict_hint(index, term)
    archive = state.archive
    if archive is None or not archive.first_index <= index < state.log.offset:
        return index
    archived = range(archive.first_index, index + 1)
    count = bisect_right(archived, term, key=lambda each: archive.term_at(each) or 0)
    return archived.start + count - 1


def advance_commit_index(state: State) -> None:
    """Commits up to the last entry of the current term that a quorum holds.

    See `advanceCommitIndex` in Raft.v and thesis 3.6.2.
    """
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
    """Advances a follower's commit index.

    No consistency check is needed: the leader sends only an index that this follower has
    acknowledged in the current term.
    """
    state.commit_index = max(state.commit_index, min(m.commit, state.log.last_index))


def do_leader(state: State) -> Appends:
    """Returns the messages that the leader should send now (Raft.v `doLeader`).

    Snapshot chunks are not returned; they are queued in `state.messages`.
    """
    heartbeat = state.now >= state.heartbeat_deadline
    if heartbeat:
        state.heartbeat_deadline = state.now + state.settings.heartbeat_interval
    state.flush_due = state.now >= state.flush_deadline
    if state.flush_due:
        state.flush_deadline = NEVER
        state.last_flush = state.now
    appends: Appends = []
    for node, progress in state.progress.items():
        replicate(state, node, progress, heartbeat, appends)
    state.reads.close_round()
    return appends


def replicate(
    state: State, node: int, progress: Progress, heartbeat: bool, appends: Appends
) -> None:
    """Adds to `appends` everything that `node` should receive now (Raft.v `replicaMessage`)."""
    is_behind_memory = progress.mode != "snapshot" and progress.next_index <= state.log.offset
    if is_behind_memory and not _is_archived(state, progress.next_index - 1):
        # The entries that this follower needs have been compacted.
        progress.become_snapshot(state.snapshot)
    if progress.mode == "snapshot":
        if (marker := next_marker(state, progress)) is not None:
            appends.append((node, marker))
        chunk = next_chunk(state, progress)
        if chunk is not None:
            state.send(node, chunk)
        if heartbeat or state.reads.awaits(progress.read_sent):
            appends.append((node, build_bare_heartbeat(state, progress)))
        return
    commit = min(state.commit_index, progress.match_index)
    urgent = heartbeat or state.flush_due or progress.commit_sent < progress.awaited_index
    if not (urgent or progress.in_last_quorum or progress.mode == "probe"):
        # The leader does not need this follower for a quorum, so its messages can wait.
        is_behind = progress.next_index <= state.log.last_index or progress.commit_sent < commit
        if is_behind or state.reads.awaits(progress.read_sent):
            schedule_flush(state)
        return
    max_bytes = state.settings.max_inflight_bytes
    while progress.next_index <= state.log.last_index and not progress.is_paused(max_bytes):
        appends.append((node, build_append(state, progress)))
    if heartbeat:
        # A reply may have been lost. The heartbeat repeats a probe, and shows a pipelined follower
        # where the next entry belongs so that it can reject a gap.
        progress.waiting = False
        is_silent = state.now - progress.last_contact > 2 * state.settings.heartbeat_interval
        if progress.inflight or is_silent:
            # The regular heartbeat queues behind entries, including those of a probe or those that
            # will be rejected, but a bare one may overtake them.
            appends.append((node, build_bare_heartbeat(state, progress)))
    if heartbeat or state.reads.awaits(progress.read_sent):
        appends.append((node, build_append(state, progress, entries=False)))
    elif progress.commit_sent < commit and urgent:
        progress.commit_sent = commit
        appends.append((node, CommitIndex(state.current_term, commit)))
    elif progress.commit_sent < commit:
        schedule_flush(state)


def _is_archived(state: State, index: int) -> bool:
    """Returns whether the archive has the entries from `index` to those in memory."""
    return state.archive is not None and state.archive.first_index <= index


def schedule_flush(state: State) -> None:
    """Makes sure that a flush is scheduled, because a message was deferred."""
    if state.flush_deadline != NEVER:
        return
    delay = state.settings.notice_delay
    due = max(state.now + min(1, delay), state.last_flush + delay)
    state.flush_deadline = min(due, NEVER)


def build_append(state: State, progress: Progress, *, entries: bool = True) -> AppendEntries:
    """Builds a follower's next AppendEntries. The previous entry must be in memory or archived."""
    log = state.log
    previous = progress.next_index - 1
    batch: tuple[msg.Entry, ...] = ()
    max_bytes = state.settings.max_append_bytes
    if previous >= log.offset:
        term = log.term_at(previous)
        if entries:
            batch = tuple(log.batch(progress.next_index, max_bytes))
    else:
        assert state.archive is not None
        term = state.archive.term_at(previous)
        if entries:
            archived = state.archive.entries(progress.next_index, max_bytes)
            # Beyond the offset, the log in memory is the one that counts.
            batch = tuple(archived[: log.offset - previous])
    size = data_bytes(batch)
    assert term is not None
    if progress.mode == "replicate":
        if batch:
            progress.next_index += len(batch)
            progress.record_sent(progress.next_index - 1, size)
    else:
        progress.waiting = True
        if size > MAX_PROBE_BYTES:
            # A probe may be rejected or repeated, so large entries wait until the logs match.
            batch = ()
    return _finish_append(state, progress, previous, term, batch)


def build_bare_heartbeat(state: State, progress: Progress) -> AppendEntries:
    """Builds a heartbeat at index 0. It matches any log, so it may overtake entries and chunks."""
    return _finish_append(state, progress, 0, 0, ())


def _finish_append(
    state: State, progress: Progress, previous: int, term: int, entries: tuple[msg.Entry, ...]
) -> AppendEntries:
    """Builds an AppendEntries with the commit index and read round, and records both as sent."""
    commit = progress.commit_sent = state.commit_index
    read_round = progress.read_sent = state.reads.round
    return AppendEntries(state.current_term, previous, term, entries, commit, read_round)
