import pytest

from tests.simulated.simulator.bad_days.day import BadDay, play
from tests.simulated.simulator.bad_days.search import enumerate_days, sample, starts

KNOWN_FAULTS = {
    "a takeover loses writes": "takeover:before-stop:kill-target,disarm-source:0",
    "a hand-back loses writes": "hand-back:before-stop:cut-vardctl,disarm-source:0",
    "a status is false": "force-after-swaps:end:return-source:0",
}

STEPS_IN_CI = ("takeover:before-stop::0", "hand-back:before-stop::0")


def failures(days, depth):
    played = enumerate_days(days, depth, lambda days: map(play, days))
    return {str(day): outcome.failure for day, outcome in played if outcome.failure}


@pytest.mark.ci
@pytest.mark.parametrize("text", KNOWN_FAULTS.values(), ids=KNOWN_FAULTS)
def test_a_known_fault_stays_fixed(text):
    assert not play(BadDay.parse(text)).failure


@pytest.mark.parametrize("text", STEPS_IN_CI)
def test_the_release_before_can_be_played(text):
    assert not play(BadDay.parse(text), uses_last_release=True).failure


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
