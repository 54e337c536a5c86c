"""Mutants that break voting and terms."""

import pytest

from vard_http.raft import (
    NOBODY,
    AnyMessage,
    Configuration,
    HardState,
    Raft,
    core,
    dispatch,
    election,
)
from vard_http.raft import log as raft_log
from vard_http.raft.messages import (
    AppendEntries,
    HandledMessage,
    RequestVote,
    RequestVoteReply,
)
from vard_http.raft.state import Role, State


def vote_twice(patch: pytest.MonkeyPatch) -> None:
    """A server votes more than once in a term."""
    original = election.handle_request_vote

    def handle_request_vote(state: State, candidate: int, m: RequestVote) -> None:
        if not state.is_leader:
            state.voted_for = NOBODY
        original(state, candidate, m)

    patch.setattr(dispatch, "handle_request_vote", handle_request_vote)


def vote_for_shorter_log(patch: pytest.MonkeyPatch) -> None:
    """A server votes for a candidate regardless of its log."""
    patch.setattr(raft_log.Log, "is_up_to_date", lambda *_: True)


def vote_by_length(patch: pytest.MonkeyPatch) -> None:
    """Voters compare logs by length and ignore the last term."""

    def is_up_to_date(log: raft_log.Log, last_index: int, last_term: int) -> bool:
        return last_index >= log.last_index

    patch.setattr(raft_log.Log, "is_up_to_date", is_up_to_date)


def forget_vote(patch: pytest.MonkeyPatch) -> None:
    """The vote is not stored."""
    original = Raft._hard_state

    def hard_state(raft: Raft) -> HardState | None:
        state_to_store = original(raft)
        return (
            None
            if state_to_store is None
            else HardState(state_to_store.term, NOBODY, state_to_store.commit)
        )

    patch.setattr(Raft, "_hard_state", hard_state)


def forget_term(patch: pytest.MonkeyPatch) -> None:
    """Term and vote are stored only when entries are."""
    original = Raft._hard_state

    def hard_state(raft: Raft) -> HardState | None:
        if raft.state.log.unstable():
            return original(raft)
        return HardState(*raft.state.durable_term_vote, raft.state.durable_commit)

    patch.setattr(Raft, "_hard_state", hard_state)


def forget_vote_on_restart(patch: pytest.MonkeyPatch) -> None:
    """The vote is stored, but ignored after a restart."""
    original = State.__init__

    def initialize(state: State, *arguments: object) -> None:
        original(state, *arguments)  # type: ignore[arg-type]
        state.voted_for = NOBODY

    patch.setattr(State, "__init__", initialize)


def forget_vote_within_a_term(patch: pytest.MonkeyPatch) -> None:
    """A candidate that becomes a follower in its own term is free to vote again."""
    original = State.become_follower

    def become_follower(state: State, term: int, leader: int) -> None:
        if term == state.current_term and state.role is not Role.FOLLOWER:
            state.voted_for = NOBODY
        original(state, term, leader)

    patch.setattr(State, "become_follower", become_follower)


def count_minority(patch: pytest.MonkeyPatch) -> None:
    """Half of the voters count as a majority in elections."""

    def is_half(configuration: Configuration, nodes: set[int]) -> bool:
        return 2 * len(set(configuration.voters) & nodes) >= len(configuration.voters)

    patch.setattr(election, "is_quorum", is_half)


def count_rejections(patch: pytest.MonkeyPatch) -> None:
    """A candidate counts every reply as a granted vote."""
    original = election.handle_request_vote_reply

    def handle_request_vote_reply(state: State, voter: int, m: RequestVoteReply) -> None:
        original(state, voter, RequestVoteReply(m.term, True, m.pre_vote))

    patch.setattr(dispatch, "handle_request_vote_reply", handle_request_vote_reply)


def count_old_votes(patch: pytest.MonkeyPatch) -> None:
    """A candidate counts votes that it got in an earlier term."""
    original = Raft.step

    def step(raft: Raft, source: int, message: AnyMessage) -> None:
        if isinstance(message, RequestVoteReply) and message.vote_granted and not message.pre_vote:
            message = RequestVoteReply(max(message.term, raft.term), True, False)
        original(raft, source, message)

    patch.setattr(Raft, "step", step)


def count_pre_votes(patch: pytest.MonkeyPatch) -> None:
    """A candidate counts late pre-votes as votes."""
    original = election.handle_request_vote_reply

    def handle_request_vote_reply(state: State, voter: int, m: RequestVoteReply) -> None:
        late = state.role is Role.CANDIDATE and m.term == state.current_term
        original(state, voter, RequestVoteReply(m.term, m.vote_granted, m.pre_vote and not late))

    patch.setattr(dispatch, "handle_request_vote_reply", handle_request_vote_reply)


def pre_vote_takes_the_vote(patch: pytest.MonkeyPatch) -> None:
    """Granting a pre-vote uses up the vote of the current term."""
    original = election.handle_request_vote

    def handle_request_vote(state: State, candidate: int, m: RequestVote) -> None:
        original(state, candidate, m)
        if state.messages[-1][1] == RequestVoteReply(m.term, True, True):
            state.voted_for = candidate

    patch.setattr(dispatch, "handle_request_vote", handle_request_vote)


def pre_vote_raises_the_term(patch: pytest.MonkeyPatch) -> None:
    """A pre-vote request moves its receivers to the proposed term."""
    original = dispatch.should_adopt_term

    def term_counts(state: State, message: HandledMessage) -> bool:
        return isinstance(message, RequestVote) or original(state, message)

    patch.setattr(dispatch, "should_adopt_term", term_counts)


def campaign_in_the_same_term(patch: pytest.MonkeyPatch) -> None:
    """A candidate does not begin a new term."""
    original = State.become_candidate

    def become_candidate(state: State) -> None:
        term = state.current_term
        original(state)
        state.current_term = max(term, 1)

    patch.setattr(State, "become_candidate", become_candidate)


def obey_old_leaders(patch: pytest.MonkeyPatch) -> None:
    """A follower accepts entries from the leader of an earlier term."""
    original = Raft.step

    def step(raft: Raft, source: int, m: AnyMessage) -> None:
        if isinstance(m, AppendEntries) and m.term < raft.term and not raft.is_leader:
            m = AppendEntries(raft.term, *(getattr(m, f) for f in m.__struct_fields__[1:]))
            raft.state.leader_id = source
        original(raft, source, m)

    patch.setattr(Raft, "step", step)


def no_lease(patch: pytest.MonkeyPatch) -> None:
    """Every timeout starts an election, and voters take part even if their leader is alive."""
    patch.setattr(State, "lease_holds", lambda _: False)
    original = election.campaign

    def campaign(state: State, *, pre_vote: bool, transfer: bool = False) -> None:
        original(state, pre_vote=False, transfer=transfer)

    patch.setattr(election, "campaign", campaign)


def lead_without_a_quorum(patch: pytest.MonkeyPatch) -> None:
    """A leader that gets no replies does not step down."""
    patch.setattr(core, "check_quorum", lambda _: None)
