"""Tests that run the simulation on many seeds and check that the intended faults occur."""

from collections import Counter
from collections.abc import Iterable

import pytest

from tests.simulated.simulator import profiles
from tests.simulated.simulator.run import play

CORE_STEPS = 220
CORE_RUNS = 300
SMOKE_RUNS = 4

NETWORK_EVENTS = {"lost", "late", "repeated", "overtaken"}


def observed_events(counts: Iterable[Counter[str]]) -> set[str]:
    return {kind for count in counts for kind, number in count.items() if number}


@pytest.mark.smoke
@pytest.mark.parametrize("profile", profiles.PROFILES)
def test_raft_properties_hold_for_a_few_seeds(profile: str) -> None:
    runs = [play(profile, seed, CORE_STEPS) for seed in range(SMOKE_RUNS)]
    assert sum(run.elections for run in runs) >= len(runs)


@pytest.mark.parametrize("profile", profiles.PROFILES)
def test_raft_properties_hold_for_cores(profile: str) -> None:
    runs = [play(profile, seed, CORE_STEPS) for seed in range(CORE_RUNS)]
    # A run in which nothing happens proves nothing.
    assert sum(run.elections for run in runs) >= len(runs)
    assert sum(run.acknowledged for run in runs) > 4 * len(runs)
    assert sum(run.reads for run in runs) > len(runs)
    expected = set(profiles.PROFILES[profile].faults)
    if profiles.PROFILES[profile].conditions.loss:
        expected |= NETWORK_EVENTS
    if profiles.PROFILES[profile].conditions.bandwidth:
        expected.add("queue full")
    assert expected <= observed_events(run.event_counts for run in runs)
