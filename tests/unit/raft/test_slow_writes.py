"""What a core does while its write is in progress, and what waits for the end of it."""

import pytest

from tests.harness.in_process.raft import (
    SETTINGS,
    THREE,
    ListArchive,
    drain_ready,
    entries,
    leader,
    propose,
    sent_to,
    server,
    time_out,
)
from vard_http.raft import FollowerStatus, InstallSnapshot, Role, Settings, SnapshotMeta
from vard_http.raft.messages import (
    AppendEntries,
    AppendEntriesReply,
    CommitIndex,
    Propose,
    RequestVote,
    RequestVoteReply,
    TimeoutNow,
)
from vard_http.raft.progress import MAX_INFLIGHT_MESSAGES
from vard_http.raft.state import MAX_WAITING_MESSAGES

BARE_HEARTBEAT = AppendEntries(1, 0, 0, (), 0)


def begin_write(raft):
    ready = raft.ready()
    assert ready.needs_write
    return ready


def during_write(raft, kind=object):
    """Returns the messages of this type that are sent, none of which may need the disk."""
    sent = []
    while (ready := raft.ready()) is not None:
        assert not ready.needs_write
        assert not ready.messages
        sent += [message for _, message in ready.appends if isinstance(message, kind)]
    return sent


def established_leader():
    raft = leader()
    raft.step(2, AppendEntriesReply(1, True, 1))
    raft.step(3, AppendEntriesReply(1, True, 1))
    drain_ready(raft)
    return raft


def test_a_leader_commits_and_delivers_without_its_own_copy():
    raft = established_leader()
    propose(raft, b"a")
    begin_write(raft)
    raft.step(2, AppendEntriesReply(1, True, 2))
    assert raft.commit_index == 1
    raft.step(3, AppendEntriesReply(1, True, 2))
    assert [entry.index for entry in raft.ready().committed] == [2]


def test_a_leader_replicates_new_entries_and_writes_them_next():
    raft = established_leader()
    propose(raft, b"a")
    first = begin_write(raft)
    propose(raft, b"b")
    assert [m.entries[0].data for m in during_write(raft, AppendEntries)] == [b"b"]
    raft.persisted(first)
    assert raft.state.log.durable_index == 2
    assert [entry.data for entry in begin_write(raft).entries] == [b"b"]


def test_a_follower_confirms_a_read_round_but_acknowledges_only_what_is_durable():
    raft = server(term=1, log=entries(1))
    raft.step(2, AppendEntries(1, 1, 1, tuple(entries(1, start=2)), 1))
    write = begin_write(raft)
    raft.step(2, AppendEntries(1, 2, 1, (), 2, read_round=7))
    assert during_write(raft) == [AppendEntriesReply(1, True, 1, read_round=7, received=2)]
    assert raft.last_delivered == 2
    assert write.messages == [(2, AppendEntriesReply(1, True, 2))]


def test_a_follower_acknowledges_nothing_in_a_term_that_is_not_durable():
    """After a crash it would let the earlier leader replace these entries."""
    raft = server(term=1, log=entries(1, 1))
    raft.step(2, AppendEntries(2, 2, 1, (), 0))
    begin_write(raft)
    raft.step(2, AppendEntries(2, 0, 0, (), 0))
    assert during_write(raft) == [AppendEntriesReply(2, True, 0, received=2)]


def test_entries_that_are_replaced_during_their_write_do_not_count_as_durable():
    raft = server(term=1, log=entries(1))
    raft.step(2, AppendEntries(1, 1, 1, tuple(entries(1, 1, start=2)), 1))
    first = begin_write(raft)
    raft.step(3, AppendEntries(2, 2, 1, tuple(entries(2, start=3)), 1))
    raft.persisted(first)
    assert raft.state.log.durable_index == 2
    second = begin_write(raft)
    assert second.entries == entries(2, start=3)
    assert (3, AppendEntriesReply(2, True, 3)) in second.messages


def test_entries_that_return_during_their_write_are_written_again():
    raft = server(term=1)
    raft.step(2, AppendEntries(1, 0, 0, tuple(entries(1)), 0))
    first = begin_write(raft)
    raft.step(3, AppendEntries(2, 0, 0, tuple(entries(2)), 0))
    raft.step(2, AppendEntries(3, 0, 0, tuple(entries(1, 3)), 0))
    raft.persisted(first)
    assert begin_write(raft).entries == entries(1, 3)


def test_a_vote_waits_for_the_write_after_the_one_in_progress():
    raft = server(term=1)
    raft.step(2, AppendEntries(1, 0, 0, tuple(entries(1)), 0))
    first = begin_write(raft)
    raft.step(3, RequestVote(2, 1, 1, transfer=True))
    assert during_write(raft) == []
    raft.persisted(first)
    assert begin_write(raft).messages == [(3, RequestVoteReply(2, True))]


def test_a_former_leader_forwards_proposals_although_its_disk_hangs():
    raft = established_leader()
    propose(raft, b"a")
    begin_write(raft)
    raft.transfer_leadership(2)
    raft.step(2, AppendEntriesReply(1, True, 2))
    assert during_write(raft, TimeoutNow) == [TimeoutNow(1)]
    raft.step(2, AppendEntries(2, 2, 1, tuple(entries(2, start=3)), 2))
    propose(raft, b"b")
    assert len(during_write(raft, Propose)) == 1


def test_a_leader_keeps_sending_to_a_follower_that_only_receives():
    raft = established_leader()
    sent = 0
    for _ in range(2 * MAX_INFLIGHT_MESSAGES):
        propose(raft, b"a")
        sent += sum(len(m.entries) for m in sent_to(raft, 2, AppendEntries))
        raft.step(2, AppendEntriesReply(1, True, 1, received=1 + sent))
    assert sent == 2 * MAX_INFLIGHT_MESSAGES
    assert raft.commit_index == 1


def test_a_commit_beyond_the_acknowledged_entries_comes_with_a_consistency_check():
    raft = established_leader()
    propose(raft, b"a")
    raft.step(3, Propose(()))
    drain_ready(raft)
    raft.step(2, AppendEntriesReply(1, True, 2))
    assert sent_to(raft, 3, AppendEntries | CommitIndex) == [AppendEntries(1, 2, 1, (), 2)]


@pytest.mark.parametrize(("commit", "expected"), [(0, 3), (100, 15)])
def test_a_follower_stops_reporting_entries_at_a_limit_that_is_higher_if_it_lags(commit, expected):
    raft = server(term=1, settings=Settings(max_unstable_bytes=1000))
    received = []
    for index in range(1, 17):
        raft.step(2, AppendEntries(1, index - 1, min(1, index - 1), (*entries(1, start=index),), 0))
        raft.step(2, AppendEntries(1, 0, 0, (), commit))
        received.append(raft.ready().appends[-1][1].received)
    assert received == [*range(1, expected + 1), *[0] * (16 - expected)]


@pytest.mark.parametrize(("write_ms", "extra_ms"), [(0, 0), (100, 400), (60_000, 0)])
def test_a_transfer_allows_for_a_slow_disk_but_not_for_one_that_hangs(write_ms, extra_ms):
    raft = leader()
    raft.step(2, AppendEntriesReply(raft.term, True, 0, status=FollowerStatus(1, write_ms)))
    assert raft.transfer_leadership(2) == 2
    state = raft.state
    assert state.transfer_deadline == state.now + state.settings.election_timeout + extra_ms


def test_the_messages_that_wait_for_a_hung_disk_are_bounded():
    raft = server(term=1)
    raft.step(2, AppendEntries(1, 0, 0, tuple(entries(1)), 0))
    begin_write(raft)
    raft.step(2, AppendEntries(1, 1, 1, (), 1))
    assert not raft.state.messages  # The write in progress has the acknowledgement.
    for entry in entries(*[1] * 10)[1:]:
        raft.step(2, AppendEntries(1, entry.index - 1, 1, (entry,), 1))
    assert raft.state.messages == [(2, AppendEntriesReply(1, True, 10))]
    for _ in range(2 * MAX_WAITING_MESSAGES):
        raft.step(3, RequestVote(2, 0, 0, pre_vote=True))
    assert len(raft.state.messages) == MAX_WAITING_MESSAGES


def test_a_candidate_waits_for_voters_that_are_as_slow_as_itself():
    raft = server(settings=Settings(pre_vote=False, initial_election_advance=False))
    time_out(raft)
    write = begin_write(raft)
    raft.tick(raft.state.now + 2 * SETTINGS.election_timeout)
    raft.persisted(write)
    raft.tick(raft.state.now + 4 * SETTINGS.election_timeout)
    raft.step(2, RequestVoteReply(1, True))
    assert (raft.state.role, raft.term) == (Role.LEADER, 1)


def test_a_chunk_waits_until_the_storage_is_idle_and_has_the_log():
    raft = server(term=1)
    raft.step(2, AppendEntries(1, 0, 0, tuple(entries(1)), 1))
    raft.step(2, InstallSnapshot(1, SnapshotMeta(5, 1, THREE), 0, b"state", True))
    assert not raft.ready(is_storage_busy=True).needs_write
    writes = [(ready.entries, ready.chunk is not None) for ready in drain_ready(raft)]
    assert writes == [(entries(1), False), ([], True)]


def test_during_an_installation_nothing_is_acknowledged_or_delivered():
    raft = server(term=1)
    raft.step(2, InstallSnapshot(1, SnapshotMeta(5, 1, THREE), 0, b"state", True))
    write = begin_write(raft)
    raft.step(2, AppendEntries(1, 5, 1, tuple(entries(1, start=6)), 6))
    raft.step(2, BARE_HEARTBEAT)
    assert {reply.index for reply in during_write(raft)} == {0}
    assert raft.last_delivered == 5
    raft.persisted(write)
    assert raft.ready().committed == entries(1, start=6)


def test_the_archive_is_read_only_while_the_storage_is_idle():
    archive = ListArchive(entries(1, 1, 1, 1))
    raft = leader(term=1, snapshot=SnapshotMeta(4, 1, THREE), archive=archive)
    raft.step(2, AppendEntriesReply(2, False, 4, 2, 1))
    raft.tick(raft.deadline())
    while_busy = raft.ready(is_storage_busy=True).appends
    assert [m for to, m in while_busy if to == 2] == [AppendEntries(2, 0, 0, (), 4)]
    assert sent_to(raft, 2, AppendEntries)[0].entries == tuple(entries(1, 1, start=3))


def test_a_default_transfer_avoids_a_voter_with_the_priority_0():
    raft = established_leader()
    propose(raft, b"a")
    drain_ready(raft)
    raft.step(3, AppendEntriesReply(1, True, 2, status=FollowerStatus(0, 1)))
    assert raft.transfer_leadership() == 2


def test_the_first_acknowledgement_has_the_status():
    """The leader would else take its sender for an earlier release, with the default priority."""
    raft = server(2, THREE)
    raft.set_status(FollowerStatus(0, 1))
    raft.step(1, AppendEntries(1, 0, 0, tuple(entries(1)), 0))
    ((_, reply),) = begin_write(raft).messages
    assert reply.status == FollowerStatus(0, 1)


@pytest.mark.parametrize("is_rejected", [False, True])
def test_a_candidate_waits_for_a_slow_voter_unless_another_has_rejected_it(is_rejected):
    raft = server()
    time_out(raft)
    raft.step(2, RequestVoteReply(1, True, pre_vote=True))
    drain_ready(raft)
    if is_rejected:
        raft.step(3, RequestVoteReply(1, False))
    raft.tick(raft.state.now + SETTINGS.election_timeout // 2)
    raft.step(2, RequestVoteReply(1, True))
    assert raft.state.role is (Role.PRE_CANDIDATE if is_rejected else Role.LEADER)


def test_a_leader_forgets_the_status_of_a_follower_that_has_been_rolled_back():
    raft = leader()
    raft.step(2, AppendEntriesReply(raft.term, True, 0, status=FollowerStatus(1, 9000)))
    raft.step(2, AppendEntriesReply(raft.term, True, 0))
    assert raft.state.progress[2].status is None


def test_a_waiting_candidate_asks_again_and_gives_up_after_four_timeouts():
    raft = server()
    time_out(raft)
    raft.step(2, RequestVoteReply(1, True, pre_vote=True))
    drain_ready(raft)
    started = raft.state.now
    while raft.state.role is Role.CANDIDATE:
        asked = raft.state.now
        time_out(raft)
        (ready,) = drain_ready(raft)
        is_pre_vote = raft.state.role is Role.PRE_CANDIDATE
        request = RequestVote(1 + is_pre_vote, 0, 0, is_pre_vote)
        assert ready.messages == [(2, request), (3, request)]
        assert raft.state.now - asked <= SETTINGS.election_timeout // 2
    assert 4 <= (raft.state.now - started) / SETTINGS.election_timeout <= 4.5


@pytest.mark.parametrize(("attempts", "role"), [(1, Role.PRE_CANDIDATE), (2, Role.FOLLOWER)])
def test_a_pre_candidate_gives_way_only_after_its_first_attempt(attempts, role):
    raft = server()
    for _ in range(attempts):
        time_out(raft)
    raft.step(2, RequestVote(1, 0, 0, pre_vote=True))
    assert raft.state.role is role
