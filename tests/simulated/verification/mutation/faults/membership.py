"""Mutants that break membership changes, learners and leadership transfer."""

import pytest

from vard_http.raft import NOBODY, Configuration, Raft, core, dispatch, membership, replication
from vard_http.raft import log as raft_log
from vard_http.raft.configuration import (
    Change,
    ChangeRejected,
    ConfigurationData,
    changed,
    encode_data,
    quorum_value,
)
from vard_http.raft.messages import CONFIGURATION, TimeoutNow
from vard_http.raft.state import State


def count_learners(patch: pytest.MonkeyPatch) -> None:
    """Learners count towards the quorum that commits."""

    def quorum_of_all(configuration: Configuration, values: dict[int, int]) -> int:
        every = tuple(sorted(configuration.voters + configuration.learners))
        return quorum_value(Configuration(every), values)

    patch.setattr(replication, "quorum_value", quorum_of_all)


def change_at_any_time(patch: pytest.MonkeyPatch) -> None:
    """A leader changes the configuration before the last change is committed."""

    def propose_change(state: State, change: Change) -> int:
        data = ConfigurationData(changed(state.configuration, change), change)
        index = state.append_own(CONFIGURATION, encode_data(data))
        state.refresh_progress()
        return index

    patch.setattr(core, "propose_change", propose_change)


def change_before_own_commit(patch: pytest.MonkeyPatch) -> None:
    """A new leader changes the configuration immediately (the single-server bug of 2015)."""

    def propose_change(state: State, change: Change) -> int:
        if state.log.configuration_index > state.commit_index:
            raise ChangeRejected("another change is not committed yet")
        data = ConfigurationData(changed(state.configuration, change), change)
        index = state.append_own(CONFIGURATION, encode_data(data))
        state.refresh_progress()
        return index

    patch.setattr(core, "propose_change", propose_change)


def change_several_servers(patch: pytest.MonkeyPatch) -> None:
    """Adding a server removes another one in the same step."""

    def changed_two(configuration: Configuration, change: Change) -> Configuration:
        after = changed(configuration, change)
        added = set(after.voters) - set(configuration.voters)
        voters = set(after.voters) - {max(configuration.voters)} if added else set(after.voters)
        return Configuration(tuple(sorted(voters)), after.learners)

    patch.setattr(membership, "changed", changed_two)


def change_when_committed(patch: pytest.MonkeyPatch) -> None:
    """A configuration takes effect when it is committed, not when it is appended."""
    patch.setattr(
        State,
        "configuration",
        property(lambda state: state.log.configuration_at(state.commit_index)),
    )
    commit_with_the_old_configuration(patch)  # the commit rule reads the log directly


def commit_with_the_old_configuration(patch: pytest.MonkeyPatch) -> None:
    """A leader commits a change with the majority from before it."""
    original = replication.advance_commit_index

    def advance_commit_index(state: State) -> None:
        saved = state.log.configuration
        state.log.configuration = state.log.configuration_at(state.commit_index)
        original(state)
        state.log.configuration = saved

    patch.setattr(core, "advance_commit_index", advance_commit_index)
    patch.setattr(dispatch, "advance_commit_index", advance_commit_index)


def keep_a_change_that_was_cut_off(patch: pytest.MonkeyPatch) -> None:
    """Truncating the log does not restore the previous configuration."""
    original = raft_log.Log._truncate

    def truncate(log: raft_log.Log, index: int) -> None:
        saved = list(log._configurations)
        original(log, index)
        log._configurations = saved

    patch.setattr(raft_log.Log, "_truncate", truncate)


def removed_leader_never_campaigns(patch: pytest.MonkeyPatch) -> None:
    """A server whose removal is still uncommitted does not campaign."""
    patch.setattr(
        State, "promotable", property(lambda state: state.me in state.configuration.voters)
    )


def removed_leader_leads_on(patch: pytest.MonkeyPatch) -> None:
    """A leader that has removed itself does not step down."""
    patch.setattr(core, "step_down_if_removed", lambda _: None)


def transfer_without_the_lock(patch: pytest.MonkeyPatch) -> None:
    """A leader accepts proposals during a transfer, so the target falls behind again."""
    patch.setattr(Raft, "accepts_proposals", property(lambda raft: raft.state.leader_id != NOBODY))


def transfer_to_one_that_lags(patch: pytest.MonkeyPatch) -> None:
    """A leader sends TimeoutNow before the target has the whole log."""

    def continue_transfer(state: State) -> None:
        if state.transferee != NOBODY:
            state.send(state.transferee, TimeoutNow(state.current_term))
            state.transferee = NOBODY

    patch.setattr(core, "continue_transfer", continue_transfer)


def successor_skips_the_election(patch: pytest.MonkeyPatch) -> None:
    """A successor leads the next term without an election."""

    def handle_timeout_now(state: State, m: TimeoutNow) -> None:
        state.become_candidate()
        state.become_leader()

    patch.setattr(dispatch, "handle_timeout_now", handle_timeout_now)
