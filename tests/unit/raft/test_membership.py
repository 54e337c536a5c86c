"""Tests of membership changes, leadership transfer and stepping down.

See thesis chapter 4 and sections 3.10 and 6.2.
"""

import pytest

from tests.harness.in_process.raft import (
    THREE,
    change_entry,
    drain_ready,
    entries,
    leader,
    propose,
    sent_messages,
    sent_to,
    server,
)
from vard_http.raft import (
    CONFIGURATION,
    NOBODY,
    Change,
    ChangeRejected,
    Configuration,
    Proposal,
    Raft,
    encode_change,
)
from vard_http.raft.messages import AppendEntries, AppendEntriesReply, TimeoutNow
from vard_http.raft.state import Role


def accept(raft: Raft, follower: int) -> None:
    """Makes the follower acknowledge the whole log."""
    raft.step(follower, AppendEntriesReply(raft.term, True, raft.state.log.last_index))
    drain_ready(raft)


def ready_to_change(configuration: Configuration = THREE) -> Raft:
    """Returns a leader that has committed an entry of its own term."""
    raft = leader(configuration=configuration)
    for voter in configuration.voters[1:]:
        accept(raft, voter)
    assert raft.commit_index == 1
    return raft


# Changes


def test_a_change_takes_effect_when_it_is_appended() -> None:
    """See thesis 4.1."""
    raft = ready_to_change()
    index = raft.propose_change(Change("add", 4))
    assert raft.configuration == Configuration((1, 2, 3, 4))
    assert raft.commit_index < index
    accept(raft, 2)
    assert raft.commit_index < index
    accept(raft, 3)
    assert raft.commit_index == index


def test_a_new_server_is_probed() -> None:
    raft = ready_to_change()
    raft.propose_change(Change("learn", 4))
    drain_ready(raft)
    raft.tick(raft.state.heartbeat_deadline)
    (message,) = sent_to(raft, 4, AppendEntries)
    assert message.prev_log_index == 2


def test_one_change_at_a_time() -> None:
    raft = ready_to_change()
    raft.propose_change(Change("add", 4))
    with pytest.raises(ChangeRejected, match="not committed yet"):
        raft.propose_change(Change("add", 5))


def test_no_change_before_an_entry_of_the_own_term_is_committed() -> None:
    """Prevents the membership bug of 2015, which the next test illustrates."""
    raft = leader(configuration=Configuration((1, 2, 3, 4)))
    with pytest.raises(ChangeRejected, match="own term"):
        raft.propose_change(Change("remove", 4))


def test_quorums_of_two_leaders_overlap_although_their_changes_differ() -> None:
    """Leader 1 adds 5 without replicating that. Leader 2 must not be able to remove 1."""
    four = Configuration((1, 2, 3, 4))
    first = leader(1, four)
    for voter in (2, 3, 4):
        accept(first, voter)
    first.propose_change(Change("add", 5))
    second = leader(2, four, term=1, commit=1, log=entries(1))
    with pytest.raises(ChangeRejected):
        # Otherwise {2, 3} would be a quorum of the voters {2, 3, 4}, and {1, 4, 5} a quorum of {1,
        # 2, 3, 4, 5}. The two have no server in common.
        second.propose_change(Change("remove", 1))


def test_only_the_leader_changes_membership() -> None:
    with pytest.raises(ChangeRejected, match="not the leader"):
        server().propose_change(Change("add", 4))


def test_a_forwarded_change_that_is_not_allowed_is_dropped() -> None:
    raft = leader()
    assert raft.propose([Proposal(CONFIGURATION, encode_change(Change("add", 4)))])
    assert raft.configuration == THREE


def test_a_follower_reverts_a_truncated_change() -> None:
    raft = server(term=1, log=[*entries(1), change_entry(2, 1, Configuration((1, 2, 3, 4)))])
    raft.step(2, AppendEntries(2, 1, 1, tuple(entries(2, start=2)), 0))
    assert raft.configuration == THREE


def test_a_removed_leader_leads_until_that_is_committed() -> None:
    """It does not count itself towards the quorum (thesis 4.2.2)."""
    raft = ready_to_change()
    index = raft.propose_change(Change("remove", 1))
    drain_ready(raft)
    accept(raft, 2)
    assert (raft.is_leader, raft.commit_index) == (True, 1)
    accept(raft, 3)
    assert (raft.is_leader, raft.commit_index) == (False, index)


def test_a_removed_leader_sends_timeout_now_to_the_most_up_to_date_voter() -> None:
    raft = ready_to_change()
    raft.propose_change(Change("remove", 1))
    propose(raft, b"x")
    drain_ready(raft)
    raft.step(2, AppendEntriesReply(1, True, 2))
    raft.step(3, AppendEntriesReply(1, True, 3))
    assert sent_messages(raft)[-1] == (3, TimeoutNow(1))
    assert not raft.is_leader


def test_a_change_is_pending_until_it_is_applied() -> None:
    raft = ready_to_change()
    assert not raft.has_change_after(raft.last_delivered)
    raft.propose_change(Change("learn", 4))
    drain_ready(raft)
    assert raft.has_change_after(raft.last_delivered)
    raft.step(2, AppendEntriesReply(1, True, 2))
    assert raft.has_change_after(raft.last_delivered)
    drain_ready(raft)
    assert not raft.has_change_after(raft.last_delivered)


# Check-quorum


def test_a_leader_without_a_quorum_steps_down() -> None:
    """See thesis 6.2."""
    raft = leader()
    start = raft.state.now
    raft.tick(start + 1000)
    assert raft.is_leader
    raft.tick(start + 1001)
    assert (raft.state.role, raft.leader_id) == (Role.FOLLOWER, NOBODY)


@pytest.mark.parametrize(("congested_ms", "leads_ms"), [(400, 1000), (1000, 1400), (9000, 2000)])
def test_a_leader_waits_up_to_twice_as_long_while_its_link_is_congested(congested_ms, leads_ms):
    raft = leader()
    start = raft.state.now
    for elapsed in range(100, leads_ms + 200, 100):
        assert raft.is_leader
        raft.tick(start + elapsed)
        if elapsed <= congested_ms:
            raft.state.record_congestion()
    assert not raft.is_leader


def test_any_reply_from_a_voter_counts_as_contact() -> None:
    raft = leader()
    raft.tick(raft.state.now + 600)
    raft.step(2, AppendEntriesReply(1, False, 0))
    raft.tick(raft.state.now + 600)
    assert raft.is_leader


def test_replies_from_learners_do_not_count_as_contact() -> None:
    raft = leader(configuration=Configuration((1, 2, 3), (4,)))
    raft.tick(raft.state.now + 600)
    raft.step(4, AppendEntriesReply(1, True, 1))
    raft.tick(raft.state.now + 600)
    assert not raft.is_leader


# Leadership transfer


def transfer(raft: Raft, to: int | None) -> int:
    target = raft.transfer_leadership(to)
    raft.tick(raft.state.now)
    return target


def test_a_target_with_the_whole_log_is_sent_timeout_now() -> None:
    """See thesis 3.10."""
    raft = ready_to_change()
    assert transfer(raft, 2) == 2
    assert sent_to(raft, 2, TimeoutNow) == [TimeoutNow(1)]


def test_a_target_that_lags_behind_catches_up_first() -> None:
    raft = leader()
    accept(raft, 2)
    propose(raft, b"a")
    drain_ready(raft)
    transfer(raft, 2)
    assert sent_to(raft, 2, TimeoutNow) == []
    accept(raft, 2)
    raft.tick(raft.state.now)
    assert sent_to(raft, 2, TimeoutNow) == [TimeoutNow(1)]


def test_the_most_advanced_voter_is_chosen() -> None:
    raft = leader(configuration=Configuration((1, 2, 3), (4,)))
    accept(raft, 3)
    accept(raft, 4)
    assert transfer(raft, None) == 3


@pytest.mark.parametrize("target", [1, 4, 9])
def test_only_another_voter_can_take_over(target: int) -> None:
    raft = leader(configuration=Configuration((1, 2, 3), (4,)))
    assert transfer(raft, target) == NOBODY
    assert raft.accepts_proposals


def test_a_follower_cannot_transfer_leadership() -> None:
    assert server().transfer_leadership() == NOBODY


def test_a_transfer_blocks_proposals_until_it_times_out() -> None:
    raft = ready_to_change()
    transfer(raft, 2)
    assert not raft.propose([Proposal(0, b"a")])
    raft.tick(raft.state.now + 500)
    raft.tick(raft.state.now)
    assert raft.propose([Proposal(0, b"a")])


def test_removing_the_target_aborts_the_transfer() -> None:
    raft = ready_to_change()
    raft.transfer_leadership(2)
    raft.propose_change(Change("remove", 2))
    raft.tick(raft.state.now)
    assert raft.accepts_proposals
