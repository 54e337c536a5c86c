import pytest

from vard_http.backup.continuous import service, shipper


@pytest.fixture(autouse=True)
def short_intervals(monkeypatch):
    """Speeds up the backups of embedded members."""
    monkeypatch.setattr(shipper, "SHIP_INTERVAL_SECONDS", 0.05)
    monkeypatch.setattr(service, "POLL_SECONDS", 0.02)
