import pytest

from tests.simulation.members.background import BUDGET, LOADS, excess, measure

HOURS = 0.05


@pytest.mark.parametrize("load", LOADS)
@pytest.mark.parametrize("feature", BUDGET)
def test_background_work_stays_within_its_budget(feature, load):
    assert excess(feature, load, HOURS, measure(feature, load, HOURS)) == {}
