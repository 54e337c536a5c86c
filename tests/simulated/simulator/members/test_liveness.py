"""Plays a fixed sample of the liveness mode. `make simulate` plays all of it."""

import pytest

from tests.simulated.simulator.members.liveness.run import (
    ENUMERATED,
    NAME,
    run_liveness,
    situation_of,
)
from tests.simulated.simulator.members.liveness.situation import enumerated, parse, sampled

pytestmark = pytest.mark.ci

KNOWN_OUTAGES = (
    "size=5,cut-ac,cut-ad,hung-b",
    "cut-bc,slow-a",
    "cut-bc,priority2-b",
    "period_seconds=10,crashes-a,priority2-a",
    "flood-a,slow-a,slow-b,slow-c",
    "hung-a,hung-b",
    "hung-b,hung-c",
)
"""0.10.0 fails in each of these."""

_SEED = 2
"""With it, the leader of the flood above has a slower disk than one of its followers."""

HARD_SITUATIONS = (
    "cut-bc,hung-a",
    "cut-ac,hung-a",
    "size=5,cut-be,cut-ce,cut-de,flood-b,hung-a",
    "sync_ms=300,flood-a,slow-a,slow-b,slow-c",
    "sync_ms=300,flood-b,slow-a,slow-b,slow-c",
    "period_seconds=15,pauses-b,priority2-b",
)
"""In each, the leader has to stay or to go for a reason that few samples have."""

_ENUMERATED_SEEDS = range(0, len(enumerated()), 100)
_SAMPLED_SEEDS = range(6)

RUNS = [
    *((f"{NAME}:{name}", _SEED) for name in (*KNOWN_OUTAGES, *HARD_SITUATIONS)),
    (NAME, 1032),  # A transfer between two slow disks takes longer than an election timeout.
    (NAME, 9149),  # For three seconds, only the writes of a flood succeed.
    (NAME, 20021),  # A member that keeps crashing sets a pace that a slower one has to follow.
    (f"{NAME}:flood-a,slow-b,slow-c", 0),  # The followers' syncs take 150 and 400 ms.
    (ENUMERATED, 166),  # A follower has just restarted, and has not reported its links yet.
    *((ENUMERATED, seed) for seed in (463, 485)),  # The leader pauses, and followers seem silent.
    *((ENUMERATED, seed) for seed in _ENUMERATED_SEEDS),
    *((NAME, seed) for seed in _SAMPLED_SEEDS),
]


def with_tier(profile, seed):
    """CI plays the known outages."""
    is_known = profile.removeprefix(f"{NAME}:") in KNOWN_OUTAGES
    tier = pytest.mark.ci if is_known else pytest.mark.slow
    return pytest.param(profile, seed, marks=tier, id=str(situation_of(profile, seed)))


@pytest.mark.parametrize(("profile", "seed"), [with_tier(*run) for run in RUNS])
def test_the_cluster_serves_while_the_faults_last(profile, seed):
    assert run_liveness(profile, seed).acknowledged


def test_the_enumeration_has_one_of_two_symmetric_situations():
    situations = enumerated()
    assert (parse("cut-ab,slow-b") in situations) != (parse("cut-ac,slow-c") in situations)
    assert parse("cut-ab,slow-c") in situations
    assert parse("slow-a") in situations
    assert parse("slow-b") in situations


def test_a_name_selects_its_situation():
    for situation in (*enumerated(), *map(sampled, range(100))):
        assert parse(str(situation)) == situation


@pytest.mark.parametrize("name", ["slwo-a", "cut-a", "slow-d", "sync=3"])
def test_a_misspelt_situation_is_rejected(name):
    with pytest.raises(ValueError, match=name):
        parse(name)
