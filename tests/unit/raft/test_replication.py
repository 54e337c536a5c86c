"""Tests of AppendEntries on followers and leaders, and commitment (thesis 3.5, 3.6.2)."""

import pytest
from msgspec import structs

from tests.harness.in_process.raft import (
    SETTINGS,
    THREE,
    ListArchive,
    drain_ready,
    elect,
    entries,
    leader,
    propose,
    reply_to,
    sent_messages,
    sent_to,
    server,
)
from vard_http.raft import NORMAL, Configuration, Entry, HardState, Proposal, Raft, SnapshotMeta
from vard_http.raft.messages import AppendEntries, AppendEntriesReply, CommitIndex, Propose
from vard_http.raft.progress import MAX_INFLIGHT_MESSAGES
from vard_http.raft.replication import MAX_PROBE_BYTES


def accept(raft: Raft, follower: int, index: int) -> None:
    raft.step(follower, AppendEntriesReply(raft.term, True, index))


# The follower


@pytest.mark.parametrize(
    ("previous", "sent", "reply"),
    [
        pytest.param((3, 2), (2,), AppendEntriesReply(3, True, 4), id="at the end"),
        pytest.param((0, 0), (1, 1, 2), AppendEntriesReply(3, True, 3), id="all there already"),
        pytest.param((3, 2), (), AppendEntriesReply(3, True, 3), id="a heartbeat"),
        pytest.param((2, 1), (), AppendEntriesReply(3, True, 2), id="acknowledges only the match"),
        pytest.param((1, 1), (3,), AppendEntriesReply(3, True, 2), id="a conflict"),
        pytest.param((9, 3), (3,), AppendEntriesReply(3, False, 9, 3, 2), id="a gap"),
        pytest.param((3, 3), (3,), AppendEntriesReply(3, False, 3, 3, 2), id="another term"),
        pytest.param((3, 1), (3,), AppendEntriesReply(3, False, 3, 2, 1), id="an older term"),
    ],
)
def test_a_follower_accepts_or_rejects_append_entries(
    previous: tuple[int, int], sent: tuple[int, ...], reply: AppendEntriesReply
) -> None:
    """See Raft.v `handleAppendEntries`. A rejection carries a hint for the next probe."""
    raft = server(term=3, log=entries(1, 1, 2))
    new = tuple(entries(*sent, start=previous[0] + 1))
    assert reply_to(raft, 2, AppendEntries(3, *previous, new, 0), AppendEntriesReply) == reply


def test_a_rejection_changes_only_the_term() -> None:
    raft = server(term=1, log=entries(1, 1))
    raft.step(2, AppendEntries(4, 5, 3, tuple(entries(4, start=6)), 6))
    (ready,) = drain_ready(raft)
    assert (raft.term, raft.commit_index, ready.entries) == (4, 0, [])


def test_entries_are_durable_before_they_are_acknowledged() -> None:
    raft = server()
    raft.step(2, AppendEntries(1, 0, 0, tuple(entries(1)), 0))
    ready = raft.ready()
    assert ready is not None
    assert (ready.hard_state, ready.entries) == (HardState(1, 0, 0), entries(1))
    assert (ready.appends, ready.messages) == ([], [(2, AppendEntriesReply(1, True, 1))])


@pytest.mark.parametrize(
    ("previous", "sent", "leader_commit", "commit"),
    [
        pytest.param(2, (1,), 2, 2, id="what the leader says"),
        pytest.param(2, (1,), 9, 3, id="no further than the logs agree"),
        pytest.param(1, (), 2, 1, id="a longer log of one's own does not count"),
        pytest.param(2, (), 2, 2, id="by a heartbeat too"),
    ],
)
def test_a_follower_commits(
    previous: int, sent: tuple[int, ...], leader_commit: int, commit: int
) -> None:
    raft = server(term=1, log=entries(1, 1))
    new = tuple(entries(*sent, start=previous + 1))
    raft.step(2, AppendEntries(1, previous, 1, new, leader_commit))
    assert raft.commit_index == commit


def test_the_commit_index_never_goes_back() -> None:
    raft = server(term=1, log=entries(1, 1), commit=2)
    raft.step(2, AppendEntries(1, 2, 1, (), 1))
    assert raft.commit_index == 2


def test_compacted_entries_are_assumed_to_match() -> None:
    """Committed entries match the leader's, even if they are no longer in the log."""
    raft = server(term=1, log=entries(1, 1, 1), commit=3)
    drain_ready(raft)
    raft.snapshot_taken(raft.applied_position(), keep=0)
    message = AppendEntries(1, 1, 1, tuple(entries(1, 1, 1, start=2)), 0)
    assert reply_to(raft, 2, message, AppendEntriesReply) == AppendEntriesReply(1, True, 4)
    assert raft.state.log.last_index == 4


# The leader


def test_a_new_leader_probes_at_its_end() -> None:
    raft = server(log=entries(1, 1), term=1)
    elect(raft)
    (message,) = sent_to(raft, 2, AppendEntries)
    assert (message.prev_log_index, message.prev_log_term, len(message.entries)) == (2, 1, 1)


def test_a_probe_is_not_repeated_before_its_reply() -> None:
    raft = leader()
    propose(raft, b"a")
    assert sent_to(raft, 2, AppendEntries) == []


def test_a_heartbeat_repeats_a_probe() -> None:
    raft = leader()
    raft.tick(raft.deadline())
    (message,) = sent_to(raft, 2, AppendEntries)
    assert (message.prev_log_index, message.entries) == (0, ())


def test_entries_are_pipelined_once_the_logs_agree() -> None:
    raft = leader()
    accept(raft, 2, 1)
    drain_ready(raft)
    for index in (2, 3):
        propose(raft, b"a")
        (message,) = [m for m in sent_to(raft, 2, AppendEntries) if m.entries]
        assert [entry.index for entry in message.entries] == [index]


def test_the_messages_in_flight_are_limited() -> None:
    raft = leader()
    accept(raft, 2, 1)
    drain_ready(raft)
    sent = 0
    for _ in range(MAX_INFLIGHT_MESSAGES + 5):
        propose(raft, b"a")
        sent += len([m for m in sent_to(raft, 2, AppendEntries) if m.entries])
    assert sent == MAX_INFLIGHT_MESSAGES
    accept(raft, 2, 2)
    assert len([m for m in sent_to(raft, 2, AppendEntries) if m.entries]) == 1


def test_the_bytes_in_flight_are_limited() -> None:
    raft = server(settings=structs.replace(SETTINGS, max_append_bytes=1, max_inflight_bytes=500))
    elect(raft)
    accept(raft, 2, 1)
    propose(raft, *[b"x" * 200] * 9)
    assert [m.entries[0].index for m in sent_to(raft, 2, AppendEntries) if m.entries] == [2, 3, 4]
    accept(raft, 2, 3)
    assert [m.entries[0].index for m in sent_to(raft, 2, AppendEntries) if m.entries] == [5, 6]


def test_a_bare_heartbeat_may_overtake_the_entries_in_flight() -> None:
    """It refers to index 0, so it cannot be rejected if it arrives before them."""
    raft = leader()
    accept(raft, 2, 1)
    propose(raft, b"large")
    drain_ready(raft)
    raft.tick(raft.state.heartbeat_deadline)
    bare, in_order = sent_to(raft, 2, AppendEntries)
    assert (bare.prev_log_index, bare.entries) == (0, ())
    assert (in_order.prev_log_index, in_order.entries) == (2, ())
    raft.step(2, AppendEntriesReply(raft.term, True, 0))
    assert sent_to(raft, 2, AppendEntries) == []


def test_a_probe_carries_nothing_large() -> None:
    raft = server()
    elect(raft)
    propose(raft, b"x" * (MAX_PROBE_BYTES + 1))
    (probe,) = sent_to(raft, 2, AppendEntries)
    assert (probe.prev_log_index, probe.entries) == (0, ())
    accept(raft, 2, 0)
    (message,) = sent_to(raft, 2, AppendEntries)
    assert [entry.index for entry in message.entries] == [1, 2]


def test_a_follower_splits_forwarded_proposals_by_size() -> None:
    raft = server(settings=structs.replace(SETTINGS, max_append_bytes=100))
    raft.step(2, AppendEntries(1, 0, 0, (), 0))
    drain_ready(raft)
    propose(raft, b"a" * 60, b"b" * 60, b"c", b"d")
    sent = [[p.data[:1] for p in m.proposals] for m in sent_to(raft, 2, Propose)]
    assert sent == [[b"a"], [b"b"], [b"c", b"d"]]


def test_a_full_window_that_is_lost_is_noticed_at_the_next_heartbeat() -> None:
    raft = leader()
    accept(raft, 2, 1)
    drain_ready(raft)
    for _ in range(MAX_INFLIGHT_MESSAGES):
        propose(raft, b"a")
        drain_ready(raft)
    raft.tick(raft.state.heartbeat_deadline)
    *_, heartbeat = sent_to(raft, 2, AppendEntries)
    raft.step(2, AppendEntriesReply(1, False, heartbeat.prev_log_index, 1, 1))
    (again,) = sent_to(raft, 2, AppendEntries)
    assert (again.prev_log_index, len(again.entries)) == (1, MAX_INFLIGHT_MESSAGES)


@pytest.mark.parametrize(
    ("hint", "next_previous"),
    [
        pytest.param((1, 1), 1, id="a short log"),
        pytest.param((5, 2), 2, id="a conflicting term is skipped on this side too"),
        pytest.param((0, 0), 0, id="an empty log"),
    ],
)
def test_a_rejection_moves_the_probe_back(hint: tuple[int, int], next_previous: int) -> None:
    """Thesis 3.5; the leader's log has terms 1 1 3 3 3, then its no-op."""
    raft = leader(term=3, log=entries(1, 1, 3, 3, 3))
    raft.step(2, AppendEntriesReply(raft.term, False, 5, *hint))
    (message,) = sent_to(raft, 2, AppendEntries)
    assert message.prev_log_index == next_previous


@pytest.mark.parametrize("in_memory", [0, 2])
@pytest.mark.parametrize(("hint", "next_previous"), [((7, 2), 3), ((5, 2), 3), ((5, 3), 5)])
def test_a_rejection_skips_a_whole_term_of_the_archive(
    in_memory: int, hint: tuple[int, int], next_previous: int
) -> None:
    stored = entries(1, 1, 1, 3, 3, 3, 3, 3)
    raft = leader(
        term=3,
        commit=8,
        snapshot=SnapshotMeta(8, 3, THREE),
        log=stored[len(stored) - in_memory :],
        archive=ListArchive(stored),
    )
    raft.step(2, AppendEntriesReply(raft.term, False, 8, *hint))
    (message,) = sent_to(raft, 2, AppendEntries)
    assert message.prev_log_index == next_previous


@pytest.mark.parametrize("index", [1, 2, 4])
def test_a_stale_rejection_is_ignored(index: int) -> None:
    raft = leader(term=1, log=entries(1, 1, 1))
    accept(raft, 2, 4)
    drain_ready(raft)
    raft.step(2, AppendEntriesReply(raft.term, False, index, 0, 0))
    assert sent_to(raft, 2, AppendEntries) == []


def test_entries_are_batched_by_size() -> None:
    raft = server(settings=structs.replace(SETTINGS, max_append_bytes=2))
    elect(raft)
    drain_ready(raft)
    propose(raft, b"aa", b"bb")
    accept(raft, 2, 1)
    sent = [m.entries for m in sent_to(raft, 2, AppendEntries) if m.entries]
    assert [[entry.data for entry in batch] for batch in sent] == [[b"aa"], [b"bb"]]


# Commitment


def test_a_majority_commits() -> None:
    raft = leader()
    assert raft.commit_index == 0
    accept(raft, 2, 1)
    assert raft.commit_index == 1


def test_learners_do_not_commit() -> None:
    raft = leader(configuration=Configuration((1, 2, 3), (4,)))
    accept(raft, 4, 1)
    assert raft.commit_index == 0


def test_entries_of_earlier_terms_are_not_committed_by_counting() -> None:
    """They commit only together with an entry of the leader's term (thesis figure 3.7)."""
    raft = leader(log=entries(1, 2), term=2)
    accept(raft, 2, 2)
    assert raft.commit_index == 0
    accept(raft, 2, 3)
    assert raft.commit_index == 3


def test_a_leader_counts_itself_only_when_its_entries_are_durable() -> None:
    """Thesis 10.2.1: it replicates before that."""
    raft = leader(configuration=Configuration((1, 2)))
    accept(raft, 2, 1)
    drain_ready(raft)
    propose(raft, b"a")
    ready = raft.ready()
    assert ready is not None
    assert [to for to, _ in ready.appends] == [2]
    assert raft.state.log.durable_index == 1
    raft.persisted(ready)
    assert raft.state.log.durable_index == 2


def test_followers_learn_the_commit_index_at_the_next_flush() -> None:
    """Raft.v moves a follower's commit index only with new entries."""
    raft = leader()
    accept(raft, 2, 1)
    assert sent_to(raft, 2, CommitIndex) == []
    assert raft.deadline() == raft.state.now + 1
    raft.tick(raft.deadline())
    assert sent_to(raft, 2, CommitIndex) == [CommitIndex(1, 1)]
    assert raft.deadline() == raft.state.heartbeat_deadline


def test_new_entries_carry_the_commit_index() -> None:
    raft = leader()
    accept(raft, 2, 1)
    propose(raft, b"a")
    (append,) = sent_to(raft, 2, AppendEntries)
    assert append.leader_commit == 1
    raft.tick(raft.state.now + SETTINGS.notice_delay)
    assert sent_to(raft, 2, CommitIndex) == []


def test_a_follower_with_waiting_clients_learns_the_commit_index_immediately() -> None:
    raft = leader()
    accept(raft, 2, 1)
    raft.step(2, Propose((Proposal(NORMAL, b"a"),)))
    drain_ready(raft)
    accept(raft, 2, 2)
    assert sent_to(raft, 2, CommitIndex) == [CommitIndex(1, 2)]


def test_a_follower_does_not_reply_to_commit_index() -> None:
    raft = server(term=1, log=entries(1, 1))
    raft.step(2, CommitIndex(1, 2))
    assert raft.commit_index == 2
    assert sent_messages(raft) == []


@pytest.mark.parametrize(("term", "commit"), [(0, 2), (1, 0)])
def test_an_old_commit_index_changes_nothing(term: int, commit: int) -> None:
    raft = server(term=1, log=entries(1, 1), commit=1)
    raft.step(2, CommitIndex(term, commit))
    assert raft.commit_index == 1


def test_commit_index_is_not_sent_beyond_the_match_index() -> None:
    raft = leader()
    accept(raft, 2, 1)
    assert sent_to(raft, 3, CommitIndex) == []


def test_committed_entries_are_delivered_once_and_in_order() -> None:
    raft = leader()
    propose(raft, b"a", b"b")
    drain_ready(raft)
    accept(raft, 2, 3)
    delivered = [entry.index for ready in drain_ready(raft) for entry in ready.committed]
    assert delivered == [1, 2, 3]
    assert drain_ready(raft) == []


# Proposals


def test_a_follower_forwards_proposals() -> None:
    raft = server()
    raft.step(2, AppendEntries(1, 0, 0, (), 0))
    drain_ready(raft)
    propose(raft, b"a")
    ((to, forwarded),) = sent_messages(raft)
    assert to == 2
    other = leader(2)
    other.step(1, forwarded)
    (ready,) = drain_ready(other)
    assert ready.entries == [Entry(2, 1, 0, b"a")]


def test_proposals_are_rejected_without_a_leader() -> None:
    raft = server()
    assert not raft.accepts_proposals
    assert not raft.propose([])
