"""A leader turns to its last quorum first, and to the others with the notice."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from tests.unit.raft.support import (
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

WORK: dict[str, Callable[[Raft], object]] = {
    "an entry": lambda raft: propose(raft, b"a"),
    "a read": lambda raft: raft.read_index(raft.state.reads.round),
}
any_work = pytest.mark.parametrize("work", WORK.values(), ids=list(WORK))


def acknowledge(raft: Raft, *followers: int) -> None:
    """They have all that there is."""
    state = raft.state
    for follower in followers:
        reply = AppendEntriesReply(raft.term, True, state.log.last_index, 0, 0, state.reads.round)
        raft.step(follower, reply)


def asked(raft: Raft) -> list[int]:
    """Who is sent AppendEntries in this turn."""
    return [to for to, message in sent_messages(raft) if isinstance(message, AppendEntries)]


def settled(configuration: Configuration = THREE) -> Raft:
    """All have answered in the order of their ids, and have had a notice just now."""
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
def test_the_last_quorum_is_asked_at_once_and_the_others_with_the_notice(
    work: Callable[[Raft], object], configuration: Configuration, first: list[int], later: list[int]
) -> None:
    raft = settled(configuration)
    work(raft)
    assert asked(raft) == first
    assert raft.deadline() == raft.state.now + SETTINGS.notice_delay
    raft.tick(raft.deadline())
    assert asked(raft) == later
    assert raft.deadline() == raft.state.heartbeat_deadline


@any_work
def test_in_a_quiet_cluster_the_notice_comes_after_a_millisecond(
    work: Callable[[Raft], object],
) -> None:
    raft = settled()
    raft.tick(raft.state.now + SETTINGS.notice_delay)
    work(raft)
    drain_ready(raft)
    assert raft.deadline() == raft.state.now + 1


@any_work
def test_a_follower_that_stops_answering_is_waited_for_once(work: Callable[[Raft], object]) -> None:
    raft = settled()
    work(raft)
    drain_ready(raft)
    raft.tick(raft.deadline())
    drain_ready(raft)
    acknowledge(raft, 3)
    reads = [state for ready in drain_ready(raft) for state in ready.reads]
    assert raft.commit_index == 2 or reads == [ReadState(0, 1)]
    work(raft)
    assert asked(raft) == [3]


def test_what_was_held_back_leaves_in_one_message() -> None:
    raft = settled()
    for value in (b"a", b"b"):
        propose(raft, value)
        drain_ready(raft)
        acknowledge(raft, 2)
    raft.tick(raft.deadline())
    (append,) = sent_to(raft, 3, AppendEntries)
    assert ([entry.data for entry in append.entries], append.leader_commit) == ([b"a", b"b"], 3)


def test_a_follower_whose_client_writes_gets_the_entry_at_once() -> None:
    raft = settled()
    raft.step(3, Propose((Proposal(NORMAL, b"a"),)))
    assert asked(raft) == [2, 3]


def test_a_follower_whose_client_reads_gets_what_is_committed_at_once() -> None:
    raft = settled()
    propose(raft, b"a")
    drain_ready(raft)
    acknowledge(raft, 2)
    raft.step(3, ReadIndex(7))
    (append,) = sent_to(raft, 3, AppendEntries)
    assert (len(append.entries), append.leader_commit) == (1, 2)
