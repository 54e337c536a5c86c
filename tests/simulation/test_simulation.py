"""Tests that run the simulation on many seeds and check that the intended faults occur."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable

import pytest

from tests.simulation import profiles
from tests.simulation.nodes import rare_states, watched
from tests.simulation.nodes.profiles import LEASE_FAULTS, NAME
from tests.simulation.run import play

CORE_STEPS = 220
CORE_RUNS = 300
NODE_MILLISECONDS = 1000
SHORT_MILLISECONDS = 400
NODE_SMOKE_RUNS = 12
WATCHED_RUNS = 12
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


@pytest.mark.smoke
@pytest.mark.parametrize("seed", range(NODE_SMOKE_RUNS))
def test_the_properties_hold_for_members(seed: int) -> None:
    assert play(NAME, seed, SHORT_MILLISECONDS).elections


def test_a_batch_of_seeds_holds_and_reaches_every_rare_state() -> None:
    runs = [play(NAME, seed, NODE_MILLISECONDS) for seed in range(rare_states.BATCH_SEEDS)]
    assert sum(run.acknowledged for run in runs) > 4 * len(runs)
    assert sum(run.reads for run in runs) > len(runs)
    assert rare_states.unreached(runs) == []


def test_leases_hold_through_faults_that_outlast_them() -> None:
    runs = [play(LEASE_FAULTS, seed, 6000) for seed in range(6)]
    expected = {"lease holds lock", "lease renewed", "pause_leader", "hang_leader_disk"}
    assert observed_events(run.event_counts for run in runs) >= expected


def test_verdi_theorems_hold_at_each_step_of_members() -> None:
    runs = [watched.play("nodes:v3=0", seed, SHORT_MILLISECONDS) for seed in range(WATCHED_RUNS)]
    assert sum(run.elections for run in runs) >= len(runs)
    # Checking the theorems does not change the run.
    assert runs[0].steps == play("nodes:v3=0", 0, SHORT_MILLISECONDS).steps
