import pytest

from tests.simulated.simulator.members.background import BUDGET, LOADS, excess, measure
from vard_http._backup.continuous import audit

HOURS = 0.05


@pytest.mark.parametrize("load", LOADS)
@pytest.mark.parametrize("feature", BUDGET)
def test_background_work_stays_within_its_budget(feature, load):
    assert excess(feature, load, HOURS, measure(feature, load, HOURS)) == {}


def test_replayed_calls_count_as_much_as_real_ones():
    real = measure("standby", "busy", HOURS, replays=False)
    assert measure("standby", "busy", HOURS) == pytest.approx(real, rel=0.02)


@pytest.mark.parametrize("files_per_request", [1, 1000], ids=["large", "small"])
def test_an_idle_bucket_is_listed_at_most_twice_a_minute(files_per_request, monkeypatch):
    monkeypatch.setattr(audit, "_FILES_PER_REQUEST", files_per_request)
    shorter, longer = (measure("continuous", "idle", hours)["lists"] for hours in (0.25, 0.75))
    assert longer - shorter <= 60
