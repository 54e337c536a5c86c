"""Handles membership changes, leadership transfer and the leader's quorum check.

See thesis chapter 4 and sections 3.10 and 6.2.

"Thesis" is Diego Ongaro's dissertation on Raft.
"""

from typing import Final

from vard_http.raft import configuration
from vard_http.raft.configuration import Change, ChangeRejected, changed, quorum_value
from vard_http.raft.messages import CONFIGURATION, NOBODY, TimeoutNow
from vard_http.raft.state import State

_WRITES_PER_TRANSFER: Final = 4
"""The target may have to finish a write and some maintenance, and then store entries or a vote."""


def propose_change(state: State, change: Change) -> int:
    """Appends a configuration change as leader and returns its index.

    Raises ChangeRejected while another change is uncommitted, or until the leader has committed an
    entry of its own term. Without the second rule, two leaders could reach quorums that do not
    overlap (the single-server membership bug of 2015).
    """
    if state.log.configuration_index > state.commit_index:
        raise ChangeRejected("another change is not committed yet")
    if state.log.term_at(state.commit_index) != state.current_term:
        raise ChangeRejected("the leader has not committed an entry of its own term yet")
    data = configuration.ConfigurationData(changed(state.configuration, change), change)
    index = state.append_own(CONFIGURATION, configuration.encode_data(data))
    state.refresh_progress()
    return index


def step_down_if_removed(state: State) -> None:
    """Steps down once the leader's own removal is committed (thesis 4.2.2).

    The most up-to-date voter gets a TimeoutNow, so the cluster need not wait for an election
    timeout.
    """
    if not state.is_leader or state.promotable:
        return
    voters = [node for node in state.progress if node in state.configuration.voters]
    if voters:
        successor = max(voters, key=lambda node: state.progress[node].match_index)
        state.send_early(successor, TimeoutNow(state.current_term))
    state.become_follower(state.current_term, NOBODY)


def quorum_contact(state: State) -> int:
    """Returns the latest time since which a quorum has responded to this leader."""
    contacts = {node: progress.last_contact for node, progress in state.progress.items()}
    contacts[state.me] = state.now
    return quorum_value(state.configuration, contacts)


def check_quorum(state: State) -> None:
    """Steps down if no quorum has responded for an election timeout (thesis 6.2).

    While its link is congested it waits twice as long, which etcd may do at any time.
    """
    timeout = state.settings.election_timeout
    if state.congested_at is not None and state.now - state.congested_at < timeout // 2:
        timeout *= 2
    if state.now - quorum_contact(state) > timeout:
        state.become_follower(state.current_term, NOBODY)


def begin_transfer(state: State, target: int | None) -> int:
    """Chooses the target of a leadership transfer and returns it, or NOBODY.

    The target is a recently active voter: `target` if given, or else the most up-to-date one. One
    that reports the priority 0 comes last.
    """
    candidates = [
        (progress.status is None or progress.status.priority > 0, progress.match_index, node)
        for node, progress in state.progress.items()
        if node in state.configuration.voters
        and target in (None, node)
        and state.now - progress.last_contact < state.settings.election_timeout
    ]
    if state.is_leader and candidates:
        state.transferee = max(candidates)[-1]
        state.transfer_deadline = state.now + state.settings.election_timeout + _disk_time(state)
    return state.transferee


def _disk_time(state: State) -> int:
    """Returns how much longer a transfer may take because its target has a slow disk.

    A leader that gave up too early would append entries, and then have to reject the target's
    campaign, which deposes it all the same. A disk that hangs gets no extra time.
    """
    status = state.progress[state.transferee].status
    if status is None or status.write_ms >= state.settings.election_timeout:
        return 0
    return _WRITES_PER_TRANSFER * status.write_ms


def continue_transfer(state: State) -> None:
    """Sends TimeoutNow once the transfer target has the whole log, or aborts a late transfer."""
    if state.transferee == NOBODY:
        return
    progress = state.progress.get(state.transferee)
    if progress is None or state.now >= state.transfer_deadline:
        state.transferee = NOBODY
    elif progress.match_index == state.log.last_index:
        # The reason for the transfer may be that this disk hangs.
        state.send_early(state.transferee, TimeoutNow(state.current_term))
        # Proposals are blocked during a transfer. A shorter deadline unblocks them sooner if the
        # message is lost.
        wait = state.settings.election_timeout // 2 + _disk_time(state)
        state.transfer_deadline = min(state.transfer_deadline, state.now + wait)
