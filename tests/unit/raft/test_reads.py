"""Tests of linearizable reads with ReadIndex (thesis 6.4)."""

import pytest

from tests.harness.in_process.raft import THREE, drain_ready, leader, sent_to, server
from vard_http.raft import Configuration, Raft, ReadState
from vard_http.raft.messages import (
    AppendEntries,
    AppendEntriesReply,
    ReadIndex,
    ReadIndexReply,
    RequestVoteReply,
    TimeoutNow,
)


def acknowledge(raft: Raft, follower: int, round: int) -> None:
    raft.step(follower, AppendEntriesReply(raft.term, True, 1, read_round=round))


def settled(configuration: Configuration = THREE) -> Raft:
    """Returns a leader that has committed its no-op."""
    raft = leader(configuration=configuration)
    acknowledge(raft, 2, 0)
    drain_ready(raft)
    return raft


def served(raft: Raft) -> list[ReadState]:
    return [state for ready in drain_ready(raft) for state in ready.reads]


def test_a_read_costs_one_round_of_heartbeats() -> None:
    raft = settled()
    assert raft.read_index(7)
    (message,) = sent_to(raft, 2, AppendEntries)
    assert message.read_round == 1
    assert served(raft) == []
    acknowledge(raft, 2, 1)
    assert served(raft) == [ReadState(7, 1)]


def test_reads_in_one_ready_cycle_share_a_round() -> None:
    raft = settled()
    raft.read_index(7)
    raft.read_index(8)
    drain_ready(raft)
    acknowledge(raft, 2, 1)
    assert served(raft) == [ReadState(7, 1), ReadState(8, 1)]


def test_a_round_sent_before_a_read_does_not_confirm_it() -> None:
    raft = settled()
    raft.read_index(7)
    drain_ready(raft)
    raft.read_index(8)
    drain_ready(raft)
    acknowledge(raft, 2, 1)
    assert served(raft) == [ReadState(7, 1)]


def test_learners_confirm_nothing() -> None:
    raft = settled(Configuration((1, 2, 3), (4,)))
    raft.read_index(7)
    drain_ready(raft)
    acknowledge(raft, 4, 1)
    assert served(raft) == []


def test_a_rejection_also_confirms_leadership() -> None:
    raft = settled()
    raft.read_index(7)
    drain_ready(raft)
    raft.step(3, AppendEntriesReply(1, False, 1, 0, 0, read_round=1))
    assert served(raft) == [ReadState(7, 1)]


def test_a_new_leader_waits_until_its_own_entry_is_committed() -> None:
    raft = leader()
    raft.read_index(7)
    drain_ready(raft)
    acknowledge(raft, 2, 0)
    drain_ready(raft)
    acknowledge(raft, 2, 1)
    assert served(raft) == [ReadState(7, 1)]


def test_a_leader_that_steps_down_drops_its_reads() -> None:
    raft = settled()
    raft.read_index(7)
    drain_ready(raft)
    raft.step(3, AppendEntries(5, 0, 0, (), 0))
    acknowledge(raft, 2, 1)
    assert served(raft) == []


def test_a_read_is_not_confirmed_in_a_later_term_of_its_leader() -> None:
    """Its index lacks what the leader in between has committed."""
    raft = settled()
    raft.read_index(7)
    drain_ready(raft)
    raft.step(3, AppendEntries(5, 0, 0, (), 0))
    raft.step(3, TimeoutNow(5))
    drain_ready(raft)
    raft.step(2, RequestVoteReply(6, True, False))
    drain_ready(raft)
    assert raft.is_leader
    acknowledge(raft, 2, 1)
    assert served(raft) == []


def test_a_sole_voter_confirms_a_read_immediately() -> None:
    raft = leader(configuration=Configuration((1,)))
    raft.read_index(7)
    assert served(raft) == [ReadState(7, 1)]


def test_a_follower_requests_the_index_from_the_leader() -> None:
    raft = server(2)
    raft.step(1, AppendEntries(1, 0, 0, (), 0))
    drain_ready(raft)
    assert raft.read_index(7)
    assert sent_to(raft, 1, ReadIndex) == [ReadIndex(7, term=1)]
    raft.step(1, ReadIndexReply(7, 4))
    assert served(raft) == [ReadState(7, 4)]


def test_a_followers_request_confirms_the_read_if_the_two_are_a_quorum() -> None:
    raft = settled()
    raft.step(3, ReadIndex(7, raft.term))
    assert sent_to(raft, 3, ReadIndexReply) == [ReadIndexReply(7, 1)]


@pytest.mark.parametrize(
    "configuration", [Configuration((1, 2, 3, 4, 5)), Configuration((1, 2), learners=(3,))]
)
def test_a_request_confirms_nothing_without_a_quorum(configuration: Configuration) -> None:
    raft = settled(configuration)
    acknowledge(raft, 4, 0)
    assert raft.commit_index == 1
    raft.step(3, ReadIndex(7, raft.term))
    assert sent_to(raft, 3, ReadIndexReply) == []


@pytest.mark.parametrize("term", [0, 99], ids=["an older version", "another term"])
def test_any_other_request_of_a_follower_needs_a_round(term: int) -> None:
    raft = settled()
    raft.step(3, ReadIndex(7, term))
    assert sent_to(raft, 3, ReadIndexReply) == []
    acknowledge(raft, 2, 1)
    assert sent_to(raft, 3, ReadIndexReply) == [ReadIndexReply(7, 1)]


def test_read_index_fails_without_a_leader() -> None:
    assert not server().read_index(7)


def test_a_reply_may_arrive_after_a_restart() -> None:
    """This is why a `context` must not be reused after a restart."""
    restarted = server(3)
    restarted.step(1, ReadIndexReply(7, 1))
    assert served(restarted) == [ReadState(7, 1)]
