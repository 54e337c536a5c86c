"""The contents of a Ready, and the recovery from storage."""

from tests.harness.in_process.raft import drain_ready, entries, leader, propose, server, time_out
from vard_http.raft import Change, Configuration, HardState, SnapshotMeta
from vard_http.raft.core import MAX_COMMIT_LAG_ENTRIES
from vard_http.raft.messages import (
    AppendEntries,
    AppendEntriesReply,
    Propose,
    ReadIndex,
    ReadIndexReply,
)

ONE_AND_LEARNER = Configuration((1,), (2,))


def test_an_idle_server_has_no_ready() -> None:
    assert server().ready() is None


def test_a_leader_replicates_before_its_own_write() -> None:
    """See thesis 10.2.1."""
    raft = leader()
    raft.step(2, AppendEntriesReply(1, True, 1))
    drain_ready(raft)
    propose(raft, b"a")
    ready = raft.ready()
    assert ready is not None
    assert [to for to, _ in ready.appends] == [2]
    assert ready.messages == []


def test_a_follower_forwards_proposals_and_reads_before_its_own_write() -> None:
    raft = server(term=1)
    raft.step(2, AppendEntries(1, 0, 0, tuple(entries(1)), 0))
    propose(raft, b"a")
    assert raft.read_index(7)
    (ready,) = drain_ready(raft)
    assert ready.entries == entries(1)
    assert [(to, type(message)) for to, message in ready.appends] == [(2, Propose), (2, ReadIndex)]
    assert ready.messages == [(2, AppendEntriesReply(1, True, 1))]


def test_a_follower_forwards_no_proposal_before_its_term_is_durable() -> None:
    raft = server(term=1)
    raft.step(2, AppendEntries(2, 0, 0, (), 0))
    propose(raft, b"a")
    (ready,) = drain_ready(raft)
    assert [type(message) for _, message in ready.appends] == [AppendEntriesReply]
    assert [type(message) for _, message in ready.messages] == [Propose]


def test_a_leader_replies_to_a_read_before_its_own_write() -> None:
    raft = leader()
    raft.step(2, AppendEntriesReply(1, True, 1))
    drain_ready(raft)
    propose(raft, b"a")
    raft.step(2, ReadIndex(7, term=1))
    ready = raft.ready()
    assert ready is not None
    assert [entry.index for entry in ready.entries] == [2]
    assert (2, ReadIndexReply(7, 1)) in ready.appends


def test_a_sole_voter_sends_only_after_its_term_is_durable() -> None:
    """Otherwise it could restart and lead the same term again with different entries."""
    raft = server(configuration=ONE_AND_LEARNER)
    time_out(raft)
    ready = raft.ready()
    assert ready is not None
    assert ready.hard_state == HardState(1, 1, 0)
    assert ready.appends == []
    assert [type(message) for _, message in ready.messages] == [AppendEntries]


def test_the_commit_index_is_written_once_it_lags_too_far() -> None:
    """The stored commit index only shortens replay, so it may lag."""
    raft = server(term=1)
    raft.step(
        2,
        AppendEntries(
            1, 0, 0, tuple(entries(*[1] * MAX_COMMIT_LAG_ENTRIES)), MAX_COMMIT_LAG_ENTRIES
        ),
    )
    (ready,) = drain_ready(raft)
    assert ready.hard_state is None
    more = tuple(entries(1, start=MAX_COMMIT_LAG_ENTRIES + 1))
    raft.step(2, AppendEntries(1, MAX_COMMIT_LAG_ENTRIES, 1, more, MAX_COMMIT_LAG_ENTRIES + 1))
    (ready,) = drain_ready(raft)
    assert ready.hard_state == HardState(1, 0, MAX_COMMIT_LAG_ENTRIES + 1)


def test_the_commit_index_is_written_along_with_a_change_of_configuration() -> None:
    """The change may cost the quorum, so earlier commits must be known without one."""
    raft = leader(configuration=Configuration((1,)))
    raft.propose_change(Change("learn", 2))
    drain_ready(raft)
    raft.propose_change(Change("add", 2))
    ready = raft.ready()
    assert ready is not None
    assert ready.hard_state == HardState(1, 1, 2)


def test_the_commit_index_alone_causes_no_write() -> None:
    raft = server(term=1, log=entries(*[1] * (MAX_COMMIT_LAG_ENTRIES + 2)))
    raft.step(2, AppendEntries(1, MAX_COMMIT_LAG_ENTRIES + 2, 1, (), MAX_COMMIT_LAG_ENTRIES + 2))
    (ready,) = drain_ready(raft)
    assert (ready.hard_state, len(ready.committed)) == (None, MAX_COMMIT_LAG_ENTRIES + 2)


def test_a_restart_reapplies_the_entries_after_the_snapshot() -> None:
    snapshot = SnapshotMeta(2, 1, Configuration((1, 2, 3)))
    raft = server(term=3, vote=2, commit=4, snapshot=snapshot, log=entries(1, 2, 3, start=3))
    (ready,) = drain_ready(raft)
    assert ready.committed == entries(1, 2, start=3)
    assert (raft.term, raft.state.voted_for, raft.last_delivered) == (3, 2, 4)


def test_a_restart_takes_the_configuration_from_snapshot_and_log() -> None:
    five = Configuration((1, 2, 3, 4, 5))
    raft = server(configuration=Configuration(()), snapshot=SnapshotMeta(2, 1, five), term=1)
    assert raft.configuration == five


def test_many_committed_entries_are_split_across_readies() -> None:
    log = entries(*[1] * 5000)
    raft = server(term=1, commit=5000, log=log)
    batches = [ready.committed for ready in drain_ready(raft)]
    assert [len(batch) for batch in batches] == [4096, 904]
    assert [entry for batch in batches for entry in batch] == log
