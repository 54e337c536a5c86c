"""Replicates the log and advances the commit index.

It corresponds to `handleAppendEntries`, `handleAppendEntriesReply` and `doLeader` in Raft.v.

A leader needs only a quorum for each entry and read round, so it defers the other messages:

- It sends entries and read rounds immediately to the followers of the last quorum, and to followers
  whose clients are waiting. The others get them with the next flush.
- It sends the commit index immediately to followers whose clients are waiting. The others get it
  with the next entries or the next flush.
- Once all entries are committed, it also tells the followers whose clients were active lately. They
  may be watching for this very entry, as those that wait for a lock do.

A flush sends everything that was deferred. It is due one millisecond after the first deferral, but
no sooner than `Settings.notice_delay` after the previous flush. An idle cluster thus hardly waits,
and in a busy one the other followers write larger batches. If a follower of the last quorum stops
responding, the cluster waits for one flush and forms the next quorum without it. Raft is safe with
any delay.

A follower acknowledges entries once they are durable. Meanwhile it replies to heartbeats and read
rounds with what it has *received*, so the leader keeps sending to a follower whose disk is slow.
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

RECENT_ENTRIES = 32
"""A follower's clients count as active for this many entries after their last write or read."""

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
        state.send_early(leader, reply)
        return
    state.commit_index = max(commit, min(m.leader_commit, index))
    _acknowledge(state, leader, m, index)


def _acknowledge(state: State, leader: int, m: AppendEntries, index: int) -> None:
    """Replies that the log matches up to `index`, as soon as that is durable."""
    ends_probe = not state.received_index
    is_new = index > state.received_index
    if is_new:
        state.received_index = index
    # Without the term on disk, a crash would let an earlier leader replace even durable entries.
    is_term_durable = state.is_term_durable
    durable = state.log.durable_index if is_term_durable and not state.is_installing else 0
    if index <= durable and is_term_durable:
        _reply_now(state, leader, m, index)
        return
    if is_new:  # Otherwise an acknowledgement that covers `index` already waits for the disk.
        _reply_after_write(state, leader, index, m.read_round)
    is_bare_heartbeat = not (m.entries or m.prev_log_index)
    # With one window for each heartbeat, a follower that lags under a flood would not catch up.
    wants_more = (
        is_new
        and index <= m.leader_commit
        and state.log.unstable_bytes >= state.settings.max_inflight_bytes
    )
    opens_window = (ends_probe or wants_more) and state.is_writing
    if is_bare_heartbeat or m.read_round > state.replied_round or opens_window:
        _reply_now(state, leader, m, min(index, durable))


def _reply_now(state: State, leader: int, m: AppendEntries, durable: int) -> None:
    state.replied_round = m.read_round
    received = state.received_index
    # Not reporting what has arrived leaves the leader's window full, which is the backpressure.
    if received <= durable or _is_full(state, m):
        received = 0
    reply = AppendEntriesReply(
        state.current_term, True, durable, 0, 0, m.read_round, received, state.status
    )
    state.send_early(leader, reply)


def _is_full(state: State, m: AppendEntries) -> bool:
    """Returns whether so much waits for this follower's disk that it wants no further entries.

    The limit bounds what a follower writes with one sync, and so the pace of the whole cluster. One
    that is behind the commit index has to follow a pace that faster disks set, or its clients time
    out. It may take more, and so makes up for slow syncs with larger writes.
    """
    factor = state.settings.catch_up_factor if state.received_index <= m.leader_commit else 1
    return state.log.unstable_bytes >= factor * state.settings.max_unstable_bytes


def _reply_after_write(state: State, leader: int, index: int, read_round: int) -> None:
    """Queues an acknowledgement, in place of the previous one if that is still waiting."""
    term = state.current_term
    if state.messages:
        _, last = state.messages[-1]
        if type(last) is AppendEntriesReply and last.success and last.term == term:
            state.messages.pop()
    state.send(leader, AppendEntriesReply(term, True, index, 0, 0, read_round, 0, state.status))


def handle_append_entries_reply(state: State, follower: int, m: AppendEntriesReply) -> None:
    """Updates a follower's progress (Raft.v `handleAppendEntriesReply`).

    Only replies for the leader's current term reach this function.
    """
    progress = state.progress.get(follower)
    last_index = state.log.last_index
    is_possible = m.index <= last_index >= m.received and m.read_round <= state.reads.round
    if progress is None or not is_possible:
        # The sender is not our follower, or it acknowledges something that was never sent.
        return
    progress.last_contact = state.now
    if m.read_round > progress.read_round:
        progress.read_round = m.read_round
        confirm_reads(state)
    if m.success:
        progress.status = m.status
        handle_append_accepted(state, progress, m.index)
        if m.received:
            _handle_received(progress, m.received)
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


def _handle_received(progress: Progress, index: int) -> None:
    """Keeps entries flowing to a follower that has them up to `index`, but not on its disk yet."""
    if progress.mode == "probe" and index >= progress.next_index - 1:
        progress.become_replicate()
    if progress.mode == "replicate":
        progress.record_received(index)


def handle_append_rejected(state: State, progress: Progress, m: AppendEntriesReply) -> None:
    """Moves the probe back to where the logs can match, unless the rejection is stale."""
    if progress.mode == "snapshot" or m.index <= progress.match_index:
        return
    if progress.mode == "probe" and m.index != progress.next_index - 1:
        return
    index, _ = state.log.conflict_hint(m.hint_index, m.hint_term)
    progress.become_probe(min(m.index, index + 1))
    progress.hint_term = m.hint_term if index < state.log.offset else None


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
    if is_behind_memory and state.may_use_storage:
        _continue_from_storage(state, progress)
    elif is_behind_memory:
        progress.needs_heartbeat |= heartbeat
        _keep_contact(state, node, progress, heartbeat, appends)
        return
    if progress.mode == "snapshot":
        if (marker := next_marker(state, progress)) is not None:
            appends.append((node, marker))
        may_send = state.may_use_storage and state.is_term_durable
        if may_send and (chunk := next_chunk(state, progress)) is not None:
            state.send(node, chunk)
        _keep_contact(state, node, progress, heartbeat, appends)
        return
    if progress.needs_heartbeat:
        progress.needs_heartbeat = False
        heartbeat = True
    # A pipelined follower can apply all that it was sent, even before it has acknowledged it.
    commit = progress.next_index - 1 if progress.mode == "replicate" else progress.match_index
    commit = min(commit, state.commit_index)
    awaited = progress.awaited_index
    is_recent = awaited and state.commit_index <= awaited + RECENT_ENTRIES
    if is_recent and state.commit_index == state.log.last_index:
        awaited = state.commit_index
    urgent = heartbeat or state.flush_due or progress.commit_sent < awaited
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
            # will be rejected, and its reply waits for their write. A bare one does neither.
            appends.append((node, build_bare_heartbeat(state, progress)))
    if heartbeat or state.reads.awaits(progress.read_sent):
        appends.append((node, build_append(state, progress, entries=False)))
    elif progress.commit_sent < commit and urgent:
        appends.append((node, _build_commit_notice(state, progress, commit)))
    elif progress.commit_sent < commit:
        schedule_flush(state)


def _keep_contact(
    state: State, node: int, progress: Progress, heartbeat: bool, appends: Appends
) -> None:
    """Sends the heartbeats and read rounds of a follower that gets no entries now."""
    if heartbeat or state.reads.awaits(progress.read_sent):
        appends.append((node, build_bare_heartbeat(state, progress)))


def _continue_from_storage(state: State, progress: Progress) -> None:
    """Finds a follower's next entry in the archive, or else switches to the snapshot."""
    archive = state.archive
    term = progress.hint_term
    progress.hint_term = None
    if archive is not None and term is not None and archive.first_index < progress.next_index:
        # This continues the search of `Log.conflict_hint`.
        archived = range(archive.first_index, progress.next_index)
        count = bisect_right(archived, term, key=lambda each: archive.term_at(each) or 0)
        progress.become_probe(archived.start + count)
    if archive is None or archive.first_index >= progress.next_index:
        progress.become_snapshot(state.snapshot)


def _build_commit_notice(state: State, progress: Progress, commit: int) -> AnyMessage:
    """Builds the message that tells a follower the commit index.

    A CommitIndex needs no reply, but only an AppendEntries checks that the logs match.
    """
    if commit > progress.match_index:
        return build_append(state, progress, entries=False)
    progress.commit_sent = commit
    return CommitIndex(state.current_term, commit)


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
