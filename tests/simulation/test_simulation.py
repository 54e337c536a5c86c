"""Tests that run the simulation on many seeds and check that the intended faults occur."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable

import pytest

from tests.simulation import profiles
from tests.simulation.nodes import profiles as node_profiles
from tests.simulation.nodes import watched
from tests.simulation.run import play

CORE_STEPS = 220
CORE_RUNS = 300
NODE_MILLISECONDS = 600
NODE_RUNS = 100
V3_RUNS = 20
WATCHED_RUNS = 8
SMOKE_RUNS = 4

NETWORK_EVENTS = {"lost", "late", "repeated", "overtaken"}
MEMBER_EVENTS = {
    "entries sent from disk",
    "key expired",
    "lock taken",
    "log compacted",
    "snapshot installed",
    "snapshot taken",
    "vard request completed",
    "vard request repeated",
    "watched event",
    "write",
}
V3_EVENTS = {"lease holds lock", "lease renewed", "v3 read", "watched revision"}
WITHOUT_V3 = [name for name, profile in node_profiles.PROFILES.items() if not profile.v3]
EVENTS_BY_FAULT = {
    "change": {"member added", "member removed", "member updated", "change rejected"},
    "crash_within": {
        "crash before a write",
        "crash during a write",
        "crash after a write",
        "crash while sending",
        "crash before a response",
    },
    "isolate_leader": {"blocked"},
    "power_cut_within": {"power cut", "survived without sync", "lost without sync"},
    "slow_disk": {"slow write", "write in a thread"},
    "kill": {"kill", "boot without a date"},
    "lose_disk": {"member rejoined"},
    "small_buffer": {"buffer full"},
    "small_quota": {"write rejected by quota"},
    "stop": {"stop"},
    "wall_clock_jump": {"clock set back", "clock set forward"},
    "write_error": {"write error"},
}
"""Each fault must cause these events in a simulation of complete members."""


def observed_events(counts: Iterable[Counter[str]]) -> set[str]:
    return {kind for count in counts for kind, number in count.items() if number}


@pytest.mark.smoke
@pytest.mark.parametrize("profile", [*profiles.PROFILES, *node_profiles.PROFILES])
def test_raft_properties_hold_for_a_few_seeds(profile: str) -> None:
    length = CORE_STEPS if profile in profiles.PROFILES else NODE_MILLISECONDS
    runs = [play(profile, seed, length) for seed in range(SMOKE_RUNS)]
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


@pytest.mark.parametrize("profile", WITHOUT_V3)
def test_raft_properties_hold_for_members(profile: str) -> None:
    runs = [play(profile, seed, NODE_MILLISECONDS) for seed in range(NODE_RUNS)]
    assert sum(run.elections for run in runs) >= len(runs)
    assert sum(run.acknowledged for run in runs) > 4 * len(runs)
    assert sum(run.reads for run in runs) > len(runs)
    faults = set(node_profiles.PROFILES[profile].faults)
    expected = faults | NETWORK_EVENTS | MEMBER_EVENTS
    for fault in faults & EVENTS_BY_FAULT.keys():
        expected |= EVENTS_BY_FAULT[fault]
    assert expected <= observed_events(run.event_counts for run in runs)


@pytest.mark.parametrize("profile", sorted(node_profiles.PROFILES.keys() - WITHOUT_V3))
def test_v3_responses_match_the_log(profile: str) -> None:
    runs = [play(profile, seed, NODE_MILLISECONDS) for seed in range(V3_RUNS)]
    assert observed_events(run.event_counts for run in runs) >= V3_EVENTS


def test_leases_hold_through_faults_that_outlast_them() -> None:
    runs = [play("nodes-leases", seed, 6000) for seed in range(8)]
    expected = V3_EVENTS | {"pause_leader", "hang_leader_disk"}
    assert observed_events(run.event_counts for run in runs) >= expected


@pytest.mark.parametrize("profile", WITHOUT_V3)
def test_verdi_theorems_hold_at_each_step_of_members(profile: str) -> None:
    runs = [watched.play(profile, seed, NODE_MILLISECONDS) for seed in range(WATCHED_RUNS)]
    assert sum(run.elections for run in runs) >= len(runs)
    # Checking the theorems does not change the run.
    assert runs[0].steps == play(profile, 0, NODE_MILLISECONDS).steps
