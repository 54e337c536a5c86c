"""Plays each scripted case alone, in a new world. `-k NAME` selects a case or a suite."""

from zlib import crc32

import pytest

from tests.simulated.simulator.members.cases import CASES, cases_named
from tests.simulated.simulator.members.choices import Choices
from tests.simulated.simulator.members.focus import CYCLE_SEEDS, turns_with
from tests.simulated.simulator.members.rare_states import CASE_BY_STATE, REQUIRED, unreached
from tests.simulated.simulator.members.run import NAME, play_case
from tests.simulated.simulator.run import play

pytestmark = pytest.mark.ci

STEPS = 1000


def seeds_of(case):
    """Returns a fixed seed for each turn that the case has in a cycle of the foci.

    They depend on its name, so that the cases of a suite do not all get the same choices.
    """
    first = crc32(case.name.encode()) % 1000
    return range(first, first + len(turns_with([case])))


@pytest.mark.parametrize("case", CASES, ids=lambda case: case.name)
def test_case(case):
    runs = [play_case(case, seed) for seed in seeds_of(case)]
    states = {state for state, name in CASE_BY_STATE.items() if name == case.name}
    assert unreached(runs, {case.suite, *states}) == []


def test_each_case_has_a_name_of_its_own():
    assert len({case.name for case in CASES}) == len(CASES)


def test_each_state_that_is_left_to_a_case_has_one():
    assert CASE_BY_STATE.keys() <= REQUIRED
    assert set(CASE_BY_STATE.values()) <= {case.name for case in CASES}


def test_a_cycle_of_seeds_has_every_case():
    chosen = {case for seed in range(CYCLE_SEEDS) for case in Choices(NAME, seed).cases}
    assert chosen == set(CASES)


def test_a_profile_plays_all_cases_of_the_suites_that_it_names():
    result = play("members:v2_sequences,stored_indexes", 0, STEPS)
    for name in ("v2_sequences", "stored_indexes"):
        assert result.event_counts[name] == len(cases_named([name]))


def test_a_profile_can_fix_a_number_of_a_case():
    choices = Choices("members:lease_races.elections,size=5", 0)
    assert [case.name for case in choices.cases] == ["lease_races.elections"]
    assert choices.size == 5


@pytest.mark.parametrize(
    ("profile", "message"),
    [
        ("members:lease_races.election", "unknown choices: lease_races.election"),
        ("members:lease_races,kill", "unknown choices: kill"),
        ("members:lease_races,forced_starts", "no focus has all of these suites"),
    ],
)
def test_a_profile_with_cases_that_cannot_run_is_rejected(profile, message):
    with pytest.raises(ValueError, match=message):
        Choices(profile, 0)
