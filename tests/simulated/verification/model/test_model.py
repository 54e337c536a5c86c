"""Tests that run the model checker on every scope, and check the search itself."""

import pytest
from msgspec.structs import replace

from tests.simulated.verification.model import canonical
from tests.simulated.verification.model.__main__ import bounded
from tests.simulated.verification.model.choices import choices
from tests.simulated.verification.model.copying import attributes, copied
from tests.simulated.verification.model.scope import Scope
from tests.simulated.verification.model.scopes import SCOPES, elect_first
from tests.simulated.verification.model.script import Script
from tests.simulated.verification.model.search import explore
from tests.simulated.verification.model.walks import Walk
from tests.simulated.verification.model.world import Budget
from tests.simulated.verification.mutation.faults.elections import vote_for_shorter_log
from vard_http.raft import Raft
from vard_http.raft.log import Log
from vard_http.raft.progress import Progress
from vard_http.raft.state import State

WALKS = 60
WALKED = [scope for name, scope in SCOPES.items() if name != "learner"]
"""The learner scope is excluded.

A promotion can complete a quorum among servers that already have an entry. No server accepts the
entry at that moment, and theorems/incremental.py checks for commits only when one does.
"""

MIN_STATES = 3000
"""A search that visits fewer states than this proves little."""


@pytest.mark.parametrize("scope", SCOPES.values(), ids=lambda scope: scope.name)
def test_every_state_holds_the_properties(scope: Scope) -> None:
    result = explore(scope)
    assert result.violation is None, result.trace
    assert result.finished
    assert result.states > MIN_STATES


@pytest.mark.parametrize("scope", WALKED, ids=lambda scope: scope.name)
def test_verdi_theorems_hold_along_random_walks(scope: Scope) -> None:
    walks = [Walk(scope, seed) for seed in range(WALKS)]
    for walk in walks:
        walk.play()
    assert sum(walk.steps for walk in walks) > 8 * WALKS


def small(**bounds: int) -> Scope:
    return Scope("small", "for a test", Budget(**bounds), terms=2)


def test_symmetry_reduction_keeps_the_reachable_states() -> None:
    """With three interchangeable servers, one state stands for up to six."""
    some = small(timeouts=1, crashes=1)
    every = replace(some, groups=())
    reduced = explore(some)
    without = explore(every)
    assert reduced.depth == without.depth
    assert reduced.states < without.states <= 6 * reduced.states


def test_symmetry_reduction_keeps_the_counterexample_length(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    vote_for_shorter_log(monkeypatch)
    some = small(timeouts=2)
    reduced = explore(some)
    without = explore(replace(some, groups=()))
    assert reduced.violation is not None
    assert without.violation is not None
    assert reduced.violation.name == without.violation.name == "leader_completeness"
    assert reduced.depth == without.depth


def test_a_counterexample_lists_each_event_and_ends_with_the_violation(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    vote_for_shorter_log(monkeypatch)
    lines = explore(SCOPES["election"]).trace.splitlines()
    assert lines[0] == f"election: {SCOPES['election'].about}"
    assert lines[4].endswith("reaches its election timeout")
    assert "Candidate, term 1" in lines[5]
    assert lines[-1].strip().startswith("leader_completeness: ")
    events = [line for line in lines if line[:4].strip().isdigit()]
    assert len(events) == explore(SCOPES["election"]).depth


def test_a_step_does_not_mutate_its_server() -> None:
    scope = SCOPES["crash"]
    script = Script(scope)
    elect_first(script)
    plain = (0, 1, 2, 3)
    for choice in choices(script.space, scope, script.world):
        server = script.space.server(script.world, choice.node)
        before = canonical.packed(canonical.server(server, plain))
        script.space.outcome(script.world.servers[choice.node - 1], choice.event)
        assert canonical.packed(canonical.server(server, plain)) == before


def test_a_copy_shares_nothing_that_changes() -> None:
    script = Script(SCOPES["replication"])
    elect_first(script)
    raft = script.space.server(script.world, 1).raft
    duplicate = copied(raft)
    duplicate.state.log._entries.clear()
    duplicate.state.progress[2].record_sent(7, 1)
    duplicate.state.progress[2].match_index = 0
    duplicate.state.reads.round = 9
    assert raft.state.log.last_index == 1
    assert not raft.state.progress[2].inflight
    assert raft.state.progress[2].match_index == 1
    assert raft.state.reads.round == 0


@pytest.mark.parametrize(
    ("kind", "seen"),
    [
        (State, 30 + len(canonical.CLOCK | canonical.CONSTANT | canonical.TRANSIENT) + 1),
        (Log, 6 + 3),
        (Progress, 19 + 3),
    ],
    ids=["State", "Log", "Progress"],
)
def test_the_canonical_form_covers_every_attribute(kind: type, seen: int) -> None:
    """A new attribute of the core must be added to the canonical form, or to its exclusions.

    `State.is_leader`, `Log.last_index`, `Log.configuration` and `Log.unstable_bytes` are derived
    from others. No server of the model reports a status, or its room for a snapshot.
    """
    script = Script(SCOPES["replication"])
    elect_first(script)
    state = script.space.server(script.world, 1).raft.state
    held: object = {State: state, Log: state.log, Progress: state.progress[2]}[kind]
    assert len(attributes(held)) == seen
    assert set(Raft.__slots__) == {"state"}


def test_bounds_are_given_by_name() -> None:
    wide = bounded(SCOPES["reads"], ["terms=3", "reads=2"])
    assert (wide.terms, wide.bounds.reads, wide.bounds.timeouts) == (3, 2, 1)
    with pytest.raises(SystemExit, match="no bound leaders"):
        bounded(SCOPES["reads"], ["leaders=2"])
