from math import inf

import pytest

from vard_http._listener.fairness import scheduler


@pytest.fixture(autouse=True)
def without_time_slices(monkeypatch):
    """These tests count iterations of the event loop, and a slow machine must not need more."""
    monkeypatch.setattr(scheduler, "SLICE_SECONDS", inf)
    monkeypatch.setattr(scheduler, "_BULK_SLICE_SECONDS", inf)
