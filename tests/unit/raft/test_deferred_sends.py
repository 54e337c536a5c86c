"""Checks that a leader sends to its last quorum first, and to the others in a flush."""

from collections.abc import Callable

import pytest

from tests.harness.in_process.raft import (
    SETTINGS,
    THREE,
    drain_ready,
    leader,
    propose,
    sent_messages,
    sent_to,
)
from vard_http.raft import NORMAL, Configuration, Proposal, Raft, ReadState
from vard_http.raft.messages import AppendEntries, AppendEntriesReply, Propose, ReadIndex
from vard_http.raft.replication import RECENT_ENTRIES

WORK: dict[str, Callable[[Raft], object]] = {
    "an entry": lambda raft: propose(raft, b"a"),
    "a read": lambda raft: raft.read_index(raft.state.reads.round),
}
any_work = pytest.mark.parametrize("work", WORK.values(), ids=list(WORK))


def acknowledge(raft: Raft, *followers: int) -> None:
    """Makes the followers acknowledge all entries and read rounds."""
    state = raft.state
    for follower in followers:
        reply = AppendEntriesReply(raft.term, True, state.log.last_index, 0, 0, state.reads.round)
        raft.step(follower, reply)


def append_targets(raft: Raft) -> list[int]:
    """Runs a Ready cycle and returns the servers that are sent AppendEntries."""
    return [to for to, message in sent_messages(raft) if isinstance(message, AppendEntries)]


def settled(configuration: Configuration = THREE) -> Raft:
    """Returns a leader that has just flushed, and whose followers replied in ID order."""
    raft = leader(configuration=configuration)
    acknowledge(raft, *raft.state.peers())
    drain_ready(raft)
    raft.tick(raft.deadline())
    drain_ready(raft)
    return raft


@any_work
@pytest.mark.parametrize(
    ("configuration", "first", "later"),
    [
        (THREE, [2], [3]),
        (Configuration((1, 2, 3, 4, 5)), [2, 3], [4, 5]),
        (Configuration((1, 2), (3,)), [2], [3]),
    ],
    ids=["three", "five", "two and a learner"],
)
def test_the_last_quorum_is_served_immediately_and_the_others_at_the_flush(
    work: Callable[[Raft], object], configuration: Configuration, first: list[int], later: list[int]
) -> None:
    raft = settled(configuration)
    work(raft)
    assert append_targets(raft) == first
    assert raft.deadline() == raft.state.now + SETTINGS.notice_delay
    raft.tick(raft.deadline())
    assert append_targets(raft) == later
    assert raft.deadline() == raft.state.heartbeat_deadline


@any_work
def test_an_idle_cluster_flushes_after_a_millisecond(
    work: Callable[[Raft], object],
) -> None:
    raft = settled()
    raft.tick(raft.state.now + SETTINGS.notice_delay)
    work(raft)
    drain_ready(raft)
    assert raft.deadline() == raft.state.now + 1


@any_work
def test_an_unresponsive_follower_delays_only_one_round(work: Callable[[Raft], object]) -> None:
    raft = settled()
    work(raft)
    drain_ready(raft)
    raft.tick(raft.deadline())
    drain_ready(raft)
    acknowledge(raft, 3)
    reads = [state for ready in drain_ready(raft) for state in ready.reads]
    assert raft.commit_index == 2 or reads == [ReadState(0, 1)]
    work(raft)
    assert append_targets(raft) == [3]


def test_deferred_entries_are_sent_in_one_message() -> None:
    raft = settled()
    for value in (b"a", b"b"):
        propose(raft, value)
        drain_ready(raft)
        acknowledge(raft, 2)
    raft.tick(raft.deadline())
    (append,) = sent_to(raft, 3, AppendEntries)
    assert ([entry.data for entry in append.entries], append.leader_commit) == ([b"a", b"b"], 3)


def test_a_follower_that_forwards_a_write_gets_the_entry_immediately() -> None:
    raft = settled()
    raft.step(3, Propose((Proposal(NORMAL, b"a"),)))
    assert append_targets(raft) == [2, 3]


def test_a_follower_that_requests_a_read_gets_committed_entries_immediately() -> None:
    raft = settled()
    propose(raft, b"a")
    drain_ready(raft)
    acknowledge(raft, 2)
    raft.step(3, ReadIndex(7))
    (append,) = sent_to(raft, 3, AppendEntries)
    assert (len(append.entries), append.leader_commit) == (1, 2)


def test_a_follower_with_recent_clients_learns_of_a_commit_immediately_but_not_for_ever() -> None:
    raft = settled()
    raft.step(3, ReadIndex(1, raft.term))
    drain_ready(raft)
    is_told = []
    for _ in range(RECENT_ENTRIES + 1):
        propose(raft, b"a")
        assert 3 not in append_targets(raft)
        acknowledge(raft, 2)
        commits = [append.leader_commit for append in sent_to(raft, 3, AppendEntries)]
        is_told.append(commits == [raft.state.log.last_index])
    assert is_told == [True] * RECENT_ENTRIES + [False]
