"""Tests of sending, installing and taking snapshots (thesis chapter 5)."""

import pytest

from tests.harness.in_process.raft import (
    THREE,
    change_entry,
    drain_ready,
    entries,
    leader,
    reply_to,
    sent_to,
    server,
)
from vard_http.raft import Configuration, HardState, InstallSnapshot, Raft, SnapshotMeta
from vard_http.raft.messages import AppendEntries, AppendEntriesReply, Chunk, InstallSnapshotReply

META = SnapshotMeta(5, 2, THREE)
FOUR = Configuration((1, 2, 3, 4))


def chunk(number: int, *, term: int = 3, last: bool = False) -> InstallSnapshot:
    return InstallSnapshot(term, META, number, b"%d" % number, last)


# The follower


def test_chunks_of_two_transfers_of_one_snapshot_do_not_mix():
    raft = server(term=3)
    raft.step(2, InstallSnapshot(3, META, 0, b"early", False, transfer=1))
    drain_ready(raft)
    raft.step(2, InstallSnapshot(3, META, 1, b"late", True, transfer=2))
    (ready,) = drain_ready(raft)
    assert (ready.chunk, ready.messages) == (None, [(2, InstallSnapshotReply(3, 5, 0))])


def test_chunks_are_taken_in_order_and_the_last_installs() -> None:
    raft = server(term=3)
    for number in (0, 1):
        raft.step(2, chunk(number))
        (ready,) = drain_ready(raft)
        assert ready.chunk == Chunk(META, number, b"%d" % number, False)
        assert ready.messages == [(2, InstallSnapshotReply(3, 5, number + 1))]
    raft.step(2, chunk(2, last=True))
    (ready,) = drain_ready(raft)
    assert ready.chunk == Chunk(META, 2, b"2", True)
    assert ready.messages == [(2, AppendEntriesReply(3, True, 5))]
    assert (raft.last_delivered, raft.commit_index, raft.state.snapshot.index) == (5, 5, 5)


def test_chunk_zero_restarts_the_transfer() -> None:
    raft = server(term=3)
    for number in (0, 1, 0):
        assert reply_to(raft, 2, chunk(number), InstallSnapshotReply).next_chunk == number + 1


def test_a_restarted_transfer_drops_replies_about_earlier_chunks() -> None:
    raft = server(term=3)
    for number in (0, 1):
        raft.step(2, chunk(number))
        drain_ready(raft)
    raft.step(2, chunk(7))
    assert reply_to(raft, 2, chunk(0), InstallSnapshotReply).next_chunk == 1


@pytest.mark.parametrize("number", [2, 7])
def test_an_unexpected_chunk_gets_a_request_for_the_expected_one(number: int) -> None:
    raft = server(term=3)
    raft.step(2, chunk(0))
    drain_ready(raft)
    assert reply_to(raft, 2, chunk(number), InstallSnapshotReply).next_chunk == 1


def test_chunks_that_come_together_are_made_durable_one_by_one() -> None:
    raft = server(term=3)
    for number in range(3):
        raft.step(2, chunk(number))
    for number, ready in enumerate(drain_ready(raft)):
        assert ready.chunk == Chunk(META, number, b"%d" % number, False)
        assert ready.messages == [(2, InstallSnapshotReply(3, 5, number + 1))]


def test_a_chunk_does_not_overtake_queued_chunks() -> None:
    raft = server(term=3)
    for number in (0, 1):
        raft.step(2, chunk(number))
    first = raft.ready()
    assert first is not None
    raft.persisted(first)
    raft.step(2, chunk(2))
    assert [ready.chunk.number for ready in drain_ready(raft) if ready.chunk] == [1, 2]


def test_chunks_of_two_leaders_are_not_mixed() -> None:
    """They may have split the same state into different chunks."""
    raft = server(term=3)
    raft.step(2, chunk(0))
    drain_ready(raft)
    reply = reply_to(raft, 1, chunk(1, term=4), InstallSnapshotReply)
    assert reply == InstallSnapshotReply(4, 5, 0)


def test_a_snapshot_below_the_commit_index_is_ignored() -> None:
    raft = server(term=3, log=entries(1, 1, 1, 1, 2, 2), commit=6)
    drain_ready(raft)
    assert reply_to(raft, 2, chunk(0), AppendEntriesReply) == AppendEntriesReply(3, True, 6)


def test_a_snapshot_that_the_log_reaches_commits_and_keeps_the_log() -> None:
    """Thesis 5.3: entries that follow it stay."""
    raft = server(term=3, log=entries(1, 1, 1, 1, 2, 3))
    assert reply_to(raft, 2, chunk(0), AppendEntriesReply) == AppendEntriesReply(3, True, 5)
    assert (raft.commit_index, raft.state.log.last_index) == (5, 6)


def test_a_snapshot_replaces_a_conflicting_log() -> None:
    log = [*entries(1, 1, 1, 1), change_entry(5, 1, FOUR), *entries(1, start=6)]
    raft = server(term=3, log=log)
    raft.step(2, chunk(0, last=True))
    drain_ready(raft)
    assert (raft.state.log.last_index, raft.state.log.last_term) == (5, 2)
    assert raft.configuration == THREE


def test_the_stored_commit_index_fits_the_snapshot_before_the_entries_are_there() -> None:
    """Storage may install the snapshot in a transaction of its own."""
    raft = server(term=1)
    raft.step(2, chunk(0, last=True))
    raft.step(2, AppendEntries(3, 5, 2, tuple(entries(3, start=6)), 6))
    (ready,) = drain_ready(raft)
    assert ready.hard_state == HardState(3, 0, 5)


# The leader


def sending(match: int = 0) -> Raft:
    """Returns a leader whose follower 2 needs the compacted entries before index 6."""
    raft = leader(term=2, snapshot=META)
    raft.step(2, AppendEntriesReply(raft.term, False, 5, match, 0))
    return raft


def next_chunks(raft: Raft, size: int = 1, whole: int = 100) -> list[int]:
    """Returns the numbers of the chunks sent to server 2, of `whole` chunks of `size` bytes."""
    numbers = []
    while (ready := raft.ready()) is not None:
        raft.persisted(ready)
        for to, m in ready.messages:
            if isinstance(m, InstallSnapshot):
                raft.fill_chunk(to, m, b"x" * size, m.chunk == whole - 1)
                numbers.append(m.chunk)
    return numbers


def next_chunk(number: int) -> InstallSnapshotReply:
    return InstallSnapshotReply(3, 5, number)


def test_a_follower_behind_the_compaction_gets_the_snapshot() -> None:
    raft = sending()
    (message,) = sent_to(raft, 2, InstallSnapshot)
    assert (message.meta, message.chunk, message.term) == (META, 0, raft.term)
    assert raft.snapshots_in_use() == {5}


def test_chunks_after_the_first_reply_are_pipelined_up_to_the_byte_limit() -> None:
    raft = sending()
    size = raft.state.settings.max_inflight_bytes // 4
    assert next_chunks(raft, size) == [0]
    raft.step(2, next_chunk(1))
    assert next_chunks(raft, size) == [1, 2, 3, 4]
    raft.step(2, next_chunk(3))
    assert next_chunks(raft, size) == [5, 6]


def reply_to_marker(raft: Raft) -> InstallSnapshotReply:
    """Lets half an election timeout pass, and returns a follower's reply to what is then sent."""
    raft.step(3, AppendEntriesReply(raft.term, True, 0))
    raft.tick(raft.state.now + raft.state.settings.election_timeout // 2)
    (marker,) = sent_to(raft, 2, InstallSnapshot)
    return reply_to(server(2, term=3), 1, marker, InstallSnapshotReply)


@pytest.mark.parametrize(("taken", "keep", "index"), [(0, 0, 6), (0, 1, 6), (1, 0, 5)])
def test_an_outdated_snapshot_is_replaced_unless_its_transfer_has_progressed(
    taken: int, keep: int, index: int
) -> None:
    raft = sending()
    next_chunks(raft)
    if taken:
        raft.step(2, next_chunk(taken))
    raft.step(3, AppendEntriesReply(raft.term, True, 6))
    next_chunks(raft)
    raft.snapshot_taken(raft.applied_position(), keep)
    raft.step(2, reply_to_marker(raft))
    (message,) = sent_to(raft, 2, InstallSnapshot)
    assert (message.meta.index, message.chunk) == (index, taken)


def test_nothing_is_sent_after_the_last_chunk() -> None:
    raft = sending()
    next_chunks(raft)
    raft.step(2, next_chunk(1))
    assert next_chunks(raft, whole=3) == [1, 2]
    for number in (2, 3, 1 << 40):
        raft.step(2, next_chunk(number))
        assert next_chunks(raft) == []


def test_a_reordered_reply_triggers_no_resend() -> None:
    raft = sending()
    next_chunks(raft)
    raft.step(2, next_chunk(1))
    next_chunks(raft, whole=9)
    raft.step(2, next_chunk(5))
    raft.step(2, next_chunk(1))
    assert next_chunks(raft) == []


def test_a_marker_resends_one_chunk_and_its_reply_resumes_the_transfer() -> None:
    raft = sending()
    next_chunks(raft)
    raft.step(2, next_chunk(1))
    next_chunks(raft, whole=9)
    raft.step(2, next_chunk(4))
    replies = [reply_to_marker(raft) for _ in range(20)]
    assert next_chunks(raft) == []
    raft.step(2, replies[0])
    assert next_chunks(raft) == [4]
    raft.step(2, replies[1])
    assert next_chunks(raft) == []
    raft.step(2, next_chunk(6))
    assert next_chunks(raft, whole=9) == [6, 7, 8]


def test_a_follower_that_is_down_keeps_no_old_snapshot_in_use() -> None:
    raft = sending()
    raft.step(3, AppendEntriesReply(raft.term, True, 6))
    next_chunks(raft)
    raft.snapshot_taken(raft.applied_position(), 0)
    for _ in range(3):
        reply_to_marker(raft)
    assert raft.snapshots_in_use() == {6}


def test_heartbeats_continue_during_a_transfer() -> None:
    raft = sending()
    drain_ready(raft)
    raft.tick(raft.deadline())
    assert sent_to(raft, 2, AppendEntries) == [AppendEntries(raft.term, 0, 0, (), 5)]


def test_replication_resumes_after_the_snapshot() -> None:
    raft = sending()
    drain_ready(raft)
    raft.step(2, AppendEntriesReply(raft.term, True, 5))
    (message, *_) = sent_to(raft, 2, AppendEntries)
    assert (message.prev_log_index, message.prev_log_term) == (5, 2)
    assert [entry.index for entry in message.entries] == [6]


# Taking a snapshot


def test_the_log_keeps_some_entries_before_a_snapshot() -> None:
    raft = server(term=1, log=entries(1, 1, 1, 1), commit=4)
    drain_ready(raft)
    raft.snapshot_taken(raft.applied_position(), keep=3)
    assert (raft.state.log.offset, raft.state.snapshot.index) == (1, 4)


def test_a_snapshot_has_the_configuration_of_its_position() -> None:
    log = [*entries(1), change_entry(2, 1, FOUR)]
    raft = server(term=1, log=log, commit=1)
    drain_ready(raft)
    assert raft.configuration == FOUR
    assert raft.applied_position() == SnapshotMeta(1, 1, THREE)
