"""Tries the released `rejoin.decision` on every combination of the others' states."""

from itertools import product

import pytest
from msgspec.structs import replace
from vard_http.rejoin.decision import Bootstrap, Join, Replace, decide, find_loss
from vard_http.rejoin.report import ListedMember, Report

pytestmark = pytest.mark.smoke

MINE = ("http://me:1",)
OTHERS = (ListedMember("b", ("http://b:1",), True), ListedMember("c", ("http://c:1",), True))
STARTED = (ListedMember("a", MINE, True, acknowledged=9), *OTHERS)
UNSTARTED = (ListedMember("a", MINE, False), *OTHERS)
LEADER = Report("1", False, STARTED, is_leader=True, is_confirmed=True, replaces_members=True)

STATES = {
    "silent": "timed out",
    "empty": Report("1", True),
    "founder": Report("1", True, UNSTARTED),
    "other flags": Report("2", True),
    "damaged": Report("1", False),
    "lagging": Report("1", False, UNSTARTED),
    "deposed": replace(LEADER, is_confirmed=False),
    "leader": LEADER,
}


@pytest.mark.parametrize("new_cluster", ["1", None])
@pytest.mark.parametrize("others", [2, 4])
def test_a_member_that_has_taken_part_never_starts_again_beside_data(others, new_cluster):
    for states in product(STATES, repeat=others):
        reports = {f"url{n}": STATES[state] for n, state in enumerate(states)}
        outcome = type(decide(reports, MINE.__eq__, new_cluster))
        assert outcome is not Join, states
        assert (outcome is Replace) == ("leader" in states), states
        all_new = set(states) <= {"empty", "founder"} and new_cluster is not None
        assert (outcome is Bootstrap) == all_new, states


def test_a_removed_member_does_not_admit_itself():
    assert "member add" in decide({"b": replace(LEADER, members=OTHERS)}, MINE.__eq__, "1").reason


@pytest.mark.parametrize("new_cluster", ["2", None])
def test_the_second_member_joins_a_first_that_has_no_quorum_without_it(new_cluster):
    reports = {"b": Report("1", False, UNSTARTED[:2])}
    assert decide(reports, MINE.__eq__, new_cluster) == Join("1", "a")


@pytest.mark.parametrize("reports", [{}, {"b": "status 404", "c": Report("1", False, STARTED)}])
def test_forcing_a_new_cluster_is_not_advised_while_the_old_one_may_be_healthy(reports):
    assert "--force-new-cluster" not in decide(reports, MINE.__eq__, None).reason


def test_only_a_log_that_lacks_an_acknowledged_entry_is_outdated():
    assert find_loss(LEADER, "a", 9, MINE.__eq__) is None
    assert "entry 9" in find_loss(LEADER, "a", 8, MINE.__eq__)


@pytest.mark.parametrize("has_waited", [False, True])
@pytest.mark.parametrize("voters", [2, 3, 4, 5])
def test_a_new_voter_joins_whenever_a_majority_runs_and_needs_it(voters, has_waited):
    for states in product(("intact", "down", "new", "lost"), repeat=voters - 1):
        others = {f"b{number}": state for number, state in enumerate(states)}
        listed = (
            ListedMember("a", MINE, False),
            ListedMember("e", ("learner",), True, is_voter=False),
            *(ListedMember(id, (id,), state != "new") for id, state in others.items()),
        )
        reports = {"learner": Report("1", False, listed, member_id="e")}
        for id, state in others.items():
            responses = {"intact": Report("1", False, listed, member_id=id), "down": "refused"}
            reports[id] = responses.get(state, Report("1", True))
        outcome = decide(reports, MINE.__eq__, "1", trusts_minority=has_waited)
        intact = states.count("intact")
        is_needed = intact <= voters / 2 < intact + states.count("new") + 1
        may_join = is_needed and (has_waited or intact == voters / 2)
        assert (outcome == Join("1", "a")) == may_join, states
        is_hopeless = states.count("lost") >= voters / 2 and "down" not in states
        assert ("--force-new-cluster" in str(outcome)) == is_hopeless, states
