import pytest

from tests.simulated.simulator.bad_days.day import BadDay, play
from tests.simulated.simulator.bad_days.search import enumerate_days, sample, starts

FAULTS_OF_0_12 = {
    "takeover:before-stop:kill-target,disarm-source:0": "success_loses_nothing",
    "hand-back:before-stop:cut-vardctl,disarm-source:0": "success_loses_nothing",
    "force-after-swaps:end:return-source:0": "status_is_true",
}

STEPS_IN_CI = ("takeover:before-stop::0", "hand-back:before-stop::0")


def failures(days, depth):
    played = enumerate_days(days, depth, lambda days: map(play, days))
    return {str(day): outcome.failure for day, outcome in played if outcome.failure}


@pytest.mark.ci
@pytest.mark.parametrize(("text", "guarantee"), FAULTS_OF_0_12.items())
def test_the_faults_of_0_12_are_found_there_and_not_here(text, guarantee):
    day = BadDay.parse(text)
    assert guarantee in play(day, "0.12.0").failure
    assert not play(day).failure


@pytest.mark.ci
def test_each_step_is_reached_and_ends_well():
    assert failures(starts(), 0) == {}


@pytest.mark.parametrize(
    "text",
    [
        pytest.param(text, marks=[pytest.mark.ci] if text in STEPS_IN_CI else [])
        for text in map(str, starts())
    ],
)
def test_each_single_event_ends_well(text):
    assert failures([BadDay.parse(text)], 1) == {}


@pytest.mark.parametrize("seed", range(20))
def test_a_longer_day_ends_well(seed):
    assert failures([sample(seed)], 0) == {}
