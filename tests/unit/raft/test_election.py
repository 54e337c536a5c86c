"""Tests of campaigns, votes and terms (thesis 3.4, 3.6.1, 4.2.3, 9.6)."""

import pytest
from msgspec import structs

from tests.harness.in_process.raft import (
    SETTINGS,
    THREE,
    change_entry,
    drain_ready,
    elect,
    entries,
    leader,
    reply_to,
    sent_messages,
    sent_to,
    server,
    time_out,
)
from vard_http.raft import NOBODY, Configuration, HardState, Raft, Settings
from vard_http.raft.messages import (
    NOOP,
    AppendEntries,
    AppendEntriesReply,
    RequestVote,
    RequestVoteReply,
    TimeoutNow,
)
from vard_http.raft.state import Role

NO_PRE_VOTE = structs.replace(SETTINGS, pre_vote=False)


def hear_from(raft: Raft, leader: int, term: int) -> None:
    raft.step(leader, AppendEntries(term, 0, 0, (), 0))
    drain_ready(raft)


# Campaigning


def test_a_timeout_starts_a_pre_vote_and_changes_no_durable_state() -> None:
    """See thesis 9.6."""
    raft = server(term=3, vote=2, log=entries(1, 3))
    time_out(raft)
    (ready,) = drain_ready(raft)
    request = RequestVote(4, 2, 3, pre_vote=True)
    assert ready.messages == [(2, request), (3, request)]
    assert ready.hard_state is None
    assert (raft.term, raft.state.role) == (3, Role.PRE_CANDIDATE)


def test_a_majority_of_pre_votes_starts_an_election_in_the_next_term() -> None:
    raft = server(term=3)
    time_out(raft)
    drain_ready(raft)
    raft.step(2, RequestVoteReply(4, True, pre_vote=True))
    (ready,) = drain_ready(raft)
    assert ready.hard_state == HardState(4, 1, 0)
    assert (2, RequestVote(4, 0, 0)) in ready.messages
    assert raft.state.role is Role.CANDIDATE


def test_without_pre_vote_a_timeout_starts_an_election() -> None:
    raft = server(settings=NO_PRE_VOTE)
    time_out(raft)
    assert (2, RequestVote(1, 0, 0)) in sent_messages(raft)


@pytest.mark.parametrize(("advanced", "after"), [(False, 1100), (True, 300)])
def test_the_first_election_may_come_after_little_more_than_two_heartbeats(
    advanced: bool, after: int
) -> None:
    raft = server(settings=structs.replace(SETTINGS, initial_election_advance=advanced), now=50)
    assert raft.deadline() == 50 + after


def test_a_restarted_leader_lets_the_others_campaign_first() -> None:
    assert server(term=2, vote=1, now=50).deadline() == 50 + 1700


def test_an_elected_leader_appends_a_no_op() -> None:
    """The no-op lets entries of earlier terms commit (thesis 6.4)."""
    raft = server(log=entries(1, 1), term=1)
    elect(raft)
    (ready, *_) = drain_ready(raft)
    assert [(e.index, e.term, e.kind) for e in ready.entries] == [(3, 2, NOOP)]
    assert raft.leader_id == 1


def test_a_sole_voter_elects_itself() -> None:
    raft = server(configuration=Configuration((1,)))
    time_out(raft)
    drain_ready(raft)
    assert raft.is_leader
    assert raft.commit_index == 1


@pytest.mark.parametrize(
    ("reply", "voter"),
    [
        pytest.param(RequestVoteReply(1, False), 2, id="a rejection"),
        pytest.param(RequestVoteReply(1, True), 4, id="the vote of a learner"),
        pytest.param(RequestVoteReply(1, True, pre_vote=True), 2, id="a late pre-vote"),
        pytest.param(RequestVoteReply(0, True), 2, id="a vote of an earlier term"),
    ],
)
def test_replies_that_do_not_count(reply: RequestVoteReply, voter: int) -> None:
    raft = server(configuration=Configuration((1, 2, 3), (4,)), settings=NO_PRE_VOTE)
    time_out(raft)
    drain_ready(raft)
    raft.step(voter, reply)
    assert raft.state.role is Role.CANDIDATE


def test_a_vote_counts_once() -> None:
    raft = server(configuration=Configuration((1, 2, 3, 4, 5)), settings=NO_PRE_VOTE)
    time_out(raft)
    drain_ready(raft)
    raft.step(2, RequestVoteReply(1, True))
    raft.step(2, RequestVoteReply(1, True))
    assert not raft.is_leader


@pytest.mark.parametrize("me", [4, 5])
def test_learners_and_non_members_do_not_campaign(me: int) -> None:
    raft = server(me, Configuration((1, 2, 3), (4,)))
    time_out(raft)
    assert sent_messages(raft) == []
    assert raft.deadline() > raft.state.now


def test_a_failed_candidate_tries_again() -> None:
    raft = server()
    for _ in range(2):
        time_out(raft)
        assert [to for to, _ in sent_messages(raft)] == [2, 3]


def test_without_pre_vote_a_failed_candidate_leaves_others_the_time_to_win() -> None:
    """Each attempt ends their campaigns, even if its log is too short to win."""
    raft = server(settings=NO_PRE_VOTE)
    time_out(raft)
    assert raft.deadline() - raft.state.now > SETTINGS.election_timeout


@pytest.mark.parametrize("settings", [SETTINGS, NO_PRE_VOTE], ids=["pre-vote", "without"])
def test_a_candidate_that_sees_a_higher_term_retries_soon(settings: Settings) -> None:
    raft = server(settings=settings)
    time_out(raft)
    raft.step(2, RequestVoteReply(7, False))
    assert (raft.term, raft.state.role) == (7, Role.FOLLOWER)
    assert raft.deadline() - raft.state.now < SETTINGS.election_timeout // 2


# Voting


@pytest.mark.parametrize(
    ("term", "vote", "vote_request", "granted"),
    [
        pytest.param(2, NOBODY, RequestVote(2, 2, 2), True, id="free and up to date"),
        pytest.param(2, 2, RequestVote(2, 2, 2), True, id="the same candidate again"),
        pytest.param(2, 3, RequestVote(2, 9, 2), False, id="voted for another"),
        pytest.param(2, 3, RequestVote(3, 2, 2), True, id="a new term frees the vote"),
        pytest.param(2, NOBODY, RequestVote(2, 1, 2), False, id="a shorter log"),
        pytest.param(2, NOBODY, RequestVote(2, 9, 1), False, id="a log of an older term"),
        pytest.param(3, NOBODY, RequestVote(2, 9, 3), False, id="an old term"),
    ],
)
def test_a_vote_depends_on_the_term_the_earlier_vote_and_the_log(
    term: int, vote: int, vote_request: RequestVote, granted: bool
) -> None:
    """See Raft.v `handleRequestVote`, thesis 3.4 and 3.6.1."""
    raft = server(term=term, vote=vote, log=entries(1, 2))
    reply = reply_to(raft, 2, vote_request, RequestVoteReply)
    assert reply == RequestVoteReply(max(term, vote_request.term), granted)
    assert (raft.state.voted_for == 2) is granted


def test_a_vote_is_durable_before_it_is_given() -> None:
    raft = server()
    raft.step(2, RequestVote(1, 0, 0))
    ready = raft.ready()
    assert ready is not None
    assert ready.hard_state == HardState(1, 2, 0)
    assert (ready.appends, ready.messages) == ([], [(2, RequestVoteReply(1, True))])


def test_a_vote_is_remembered_across_a_restart() -> None:
    raft = server(term=1, vote=2)
    assert not reply_to(raft, 3, RequestVote(1, 0, 0), RequestVoteReply).vote_granted


@pytest.mark.parametrize(
    ("request_term", "granted", "reply_term"),
    [
        pytest.param(3, True, 3, id="the next term"),
        pytest.param(2, False, 2, id="a term already reached"),
        pytest.param(1, False, 2, id="an old term"),
    ],
)
def test_a_pre_vote_changes_neither_term_nor_vote(
    request_term: int, granted: bool, reply_term: int
) -> None:
    """A rejection carries the voter's term (thesis 9.6)."""
    raft = server(term=2, vote=3)
    request = RequestVote(request_term, 0, 0, pre_vote=True)
    assert reply_to(raft, 2, request, RequestVoteReply) == RequestVoteReply(
        reply_term, granted, True
    )
    assert (raft.term, raft.state.voted_for) == (2, 3)


def test_a_rejected_pre_candidate_learns_the_term() -> None:
    raft = server(term=2)
    time_out(raft)
    drain_ready(raft)
    raft.step(2, RequestVoteReply(7, False, pre_vote=True))
    assert (raft.term, raft.state.role) == (7, Role.FOLLOWER)


@pytest.mark.parametrize("pre_vote", [True, False])
def test_no_vote_is_granted_during_the_leader_lease(pre_vote: bool) -> None:
    """The lease keeps a removed server from disrupting the cluster (thesis 4.2.3)."""
    raft = server(now=0)
    hear_from(raft, 3, 1)
    raft.tick(999)
    request = RequestVote(5, 9, 9, pre_vote)
    assert reply_to(raft, 2, request, RequestVoteReply) == RequestVoteReply(1, False, pre_vote)
    assert raft.term == 1
    raft.tick(1000)
    assert reply_to(raft, 2, request, RequestVoteReply).vote_granted


def test_a_leader_gives_no_vote() -> None:
    raft = leader()
    assert not reply_to(raft, 2, RequestVote(9, 9, 9), RequestVoteReply).vote_granted
    assert raft.is_leader


def test_a_transfer_overrides_the_lease() -> None:
    """The leader itself requested this election (thesis 4.2.3)."""
    raft = server()
    hear_from(raft, 3, 1)
    request = RequestVote(2, 0, 0, transfer=True)
    assert reply_to(raft, 2, request, RequestVoteReply) == RequestVoteReply(2, True)


# Terms


def test_a_leader_that_hears_of_a_higher_term_follows() -> None:
    raft = leader()
    raft.step(2, AppendEntriesReply(9, False, 0))
    assert (raft.term, raft.state.role, raft.leader_id) == (9, Role.FOLLOWER, NOBODY)


def test_a_candidate_follows_the_leader_of_its_term() -> None:
    raft = server(settings=NO_PRE_VOTE)
    time_out(raft)
    hear_from(raft, 3, 1)
    assert (raft.state.role, raft.leader_id) == (Role.FOLLOWER, 3)


@pytest.mark.parametrize(
    ("message", "reply"),
    [
        (AppendEntries(1, 0, 0, (), 0), AppendEntriesReply(4, False, 0)),
        (RequestVote(1, 9, 9), RequestVoteReply(4, False)),
        (RequestVote(1, 9, 9, pre_vote=True), RequestVoteReply(4, False, pre_vote=True)),
    ],
)
def test_stale_leaders_and_candidates_receive_the_current_term(
    message: AppendEntries | RequestVote, reply: AppendEntriesReply | RequestVoteReply
) -> None:
    raft = server(term=4)
    assert reply_to(raft, 2, message, type(reply)) == reply


def test_timeout_now_starts_an_election_immediately() -> None:
    """It skips the pre-vote and marks the request as a transfer (thesis 3.10)."""
    raft = server(term=1)
    raft.step(3, TimeoutNow(1))
    assert sent_to(raft, 2, RequestVote) == [RequestVote(2, 0, 0, transfer=True)]


def test_timeout_now_from_an_old_term_is_ignored() -> None:
    raft = server(term=2)
    raft.step(3, TimeoutNow(1))
    assert sent_messages(raft) == []


def test_a_removed_server_campaigns_until_its_removal_is_committed() -> None:
    """Thesis 4.2.2: its log may be the longest, but its own vote does not count."""
    removal = change_entry(2, 1, Configuration((2,)))
    log = [*entries(1), removal]
    raft = server(1, Configuration((1, 2)), term=1, commit=1, log=log, settings=NO_PRE_VOTE)
    time_out(raft)
    assert sent_to(raft, 2, RequestVote) == [RequestVote(2, 2, 1)]
    assert not raft.is_leader
    raft.step(2, RequestVoteReply(2, True))
    assert raft.is_leader


def test_a_removed_server_does_not_campaign_once_its_removal_is_committed() -> None:
    log = [*entries(1), change_entry(2, 1, Configuration((2, 3)))]
    raft = server(1, THREE, term=1, commit=2, log=log)
    drain_ready(raft)
    time_out(raft)
    assert sent_messages(raft) == []


def test_congestion_postpones_a_followers_election_only_once():
    raft = server()
    hear_from(raft, 2, 1)
    deadline = raft.deadline()
    while raft.leader_id == 2:
        raft.state.record_congestion()
        raft.tick(raft.state.now + 1)
    assert raft.state.now == deadline + raft.state.settings.election_timeout // 2
