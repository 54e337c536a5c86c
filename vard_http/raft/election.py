"""Implements leader election with pre-vote (thesis 3.4 and 9.6).

It corresponds to `handleTimeout`, `handleRequestVote` and `handleRequestVoteReply` in Raft.v.
"""

from vard_http.raft.configuration import is_quorum
from vard_http.raft.messages import NOBODY, RequestVote, RequestVoteReply, TimeoutNow
from vard_http.raft.state import Role, State


def handle_timeout(state: State) -> None:
    """Starts a campaign when the election timer fires (Raft.v `handleTimeout` on a non-leader)."""
    if not state.promotable:
        state.reset_election_deadline()
    elif not state.is_term_durable:
        # A campaign could send nothing before that write ends, and would discard the previous one.
        state.leader_id = NOBODY
        state.reset_election_deadline()
    elif state.role is Role.CANDIDATE and state.now < state.vote_deadline:
        state.retry_election_soon()
        _request_votes(state, state.current_term)
    else:
        campaign(state, pre_vote=state.settings.pre_vote)


def campaign(state: State, *, pre_vote: bool, transfer: bool = False) -> None:
    """Requests votes, or pre-votes, from all other voters."""
    if pre_vote:
        state.become_pre_candidate()
        term = state.current_term + 1
    else:
        state.become_candidate()
        term = state.current_term
    if transfer:
        state.transfer_term = term
    _request_votes(state, term, pre_vote=pre_vote, transfer=transfer)
    # A sole voter wins with its own vote.
    count_votes(state)


def _request_votes(
    state: State, term: int, *, pre_vote: bool = False, transfer: bool = False
) -> None:
    log = state.log
    request = RequestVote(term, log.last_index, log.last_term, pre_vote, transfer)
    for node in state.configuration.voters:
        if node != state.me:
            state.send(node, request)


def handle_request_vote(state: State, candidate: int, m: RequestVote) -> None:
    """Grants or rejects a vote (Raft.v `handleRequestVote`). The caller has compared terms."""
    if m.transfer:
        state.transfer_term = m.term
    granted = (
        state.log.is_up_to_date(m.last_log_index, m.last_log_term)
        and m.term >= state.current_term
        and (m.pre_vote or state.voted_for in (NOBODY, candidate))
        and (m.transfer or not state.lease_holds())
    )
    if granted and m.pre_vote:
        # A pre-vote is about a future term, and granting it changes no durable state.
        granted = m.term > state.current_term
        if granted and state.is_repeating_pre_vote:
            # A voter with a slow disk grants both pre-votes at once, so that the two servers would
            # split the votes in every term. A first attempt goes on, as it is usually about to win.
            state.become_follower(state.current_term, NOBODY)
    if granted and not m.pre_vote:
        # Only a granted vote restarts the timer, or a candidate that cannot win would block others.
        state.voted_for = candidate
        state.reset_election_deadline()
    # A granted pre-vote names the future term, by which the candidate recognizes its campaign.
    term = m.term if granted else state.current_term
    state.send(candidate, RequestVoteReply(term, granted, m.pre_vote))


def handle_request_vote_reply(state: State, voter: int, m: RequestVoteReply) -> None:
    """Counts a vote (Raft.v `handleRequestVoteReply`). Ignores replies to earlier campaigns."""
    if m.pre_vote:
        relevant = state.role is Role.PRE_CANDIDATE and m.term == state.current_term + 1
    else:
        relevant = state.role is Role.CANDIDATE and m.term == state.current_term
    if relevant and m.vote_granted:
        state.votes_received.add(voter)
        count_votes(state)
    elif relevant and not m.pre_vote:
        state.vote_deadline = 0  # The votes may be split, which only a new term resolves.


def count_votes(state: State) -> None:
    """Becomes candidate or leader once a majority has voted (Raft.v `wonElection`)."""
    if not is_quorum(state.configuration, state.votes_received):
        return
    if state.role is Role.PRE_CANDIDATE:
        campaign(state, pre_vote=False)
    else:
        state.become_leader()


def handle_timeout_now(state: State, m: TimeoutNow) -> None:
    """Starts an election without a pre-vote, as the target of a transfer (thesis 3.10)."""
    if m.term == state.current_term and state.promotable and not state.is_leader:
        campaign(state, pre_vote=False, transfer=True)
