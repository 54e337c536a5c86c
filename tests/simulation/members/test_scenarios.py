"""The batch of test_members.py runs the scenarios, as far as a focus names them."""

from tests.simulation.members.choices import Choices
from tests.simulation.members.focus import CYCLE_SEEDS
from tests.simulation.members.rare_states import BATCH_SEEDS
from tests.simulation.members.run import NAME
from tests.simulation.members.scenarios import SCENARIOS


def test_the_batch_has_every_focus():
    assert BATCH_SEEDS >= CYCLE_SEEDS


def test_the_batch_has_every_scenario():
    chosen = {each for seed in range(BATCH_SEEDS) for each in Choices(NAME, seed).scenarios}
    assert chosen == set(SCENARIOS)
