"""Runs fixed seeds of the real member, and puts the faults of 0.8 back to see them found."""

import pytest

from tests.simulation.members.world import NAME
from tests.simulation.nodes.test_faults import (
    join_only_under_a_leader,
)
from tests.simulation.run import SimulationFailed, play
from vard_http.raft.history import HistoryClaim
from vard_http.rejoin.supervisor import Supervisor

STEPS = 1000
FIXED_SEEDS = 20
SEARCHED_SEEDS = 300


@pytest.mark.parametrize("seed", range(FIXED_SEEDS))
def test_the_properties_hold(seed):
    assert play(NAME, seed, STEPS).committed


def accept_any_history(patch):
    patch.setattr(HistoryClaim, "conflicts_with", lambda ours, theirs: False)


def replace_a_member_for_any_sender(patch):
    async def check_sender(supervisor, lost, token):
        pass

    patch.setattr(Supervisor, "_check_sender", check_sender)


FAULTS = (
    (accept_any_history, 22),
    (join_only_under_a_leader, 87),
    (replace_a_member_for_any_sender, 165),
)
"""Each has the seed at which the search begins, which only saves time."""


@pytest.mark.parametrize(("plant_bug", "first"), FAULTS)
def test_a_seed_finds_a_fault_of_0_8(plant_bug, first):
    for seed in range(first, first + SEARCHED_SEEDS):
        try:
            with pytest.MonkeyPatch.context() as patch:
                plant_bug(patch)
                play(NAME, seed, STEPS)
        except SimulationFailed:
            play(NAME, seed, STEPS)  # It must be the planted bug that this seed has found.
            return
    pytest.fail("no seed has found it")
