import threading
import time
from types import SimpleNamespace

import pytest

from vard_http._backup.continuous import audit, service, shipper
from vard_http._util import clocks
from vard_http.embed import Server


@pytest.fixture(autouse=True)
def short_intervals(monkeypatch):
    """Speeds up the backups of embedded members."""
    monkeypatch.setattr(shipper, "SHIP_INTERVAL_SECONDS", 0.05)
    monkeypatch.setattr(service, "POLL_SECONDS", 0.02)
    monkeypatch.setattr(shipper, "AUDIT_INTERVAL_SECONDS", 0.2)
    monkeypatch.setattr(service, "FORK_NOTICE_SECONDS", 0)
    monkeypatch.setattr(audit, "_SECONDS_PER_PIECE", 0)


@pytest.fixture
def clock(monkeypatch):
    """Moves the clock of embedded members by `offset_ns`. The test's own thread keeps true time."""
    real = time.time_ns
    own = threading.get_ident()
    clock = SimpleNamespace(offset_ns=0, now=lambda: real() + clock.offset_ns)
    monkeypatch.setattr(
        clocks, "time_ns", lambda: real() if threading.get_ident() == own else clock.now()
    )
    return clock


@pytest.fixture
def location(tmp_path):
    return tmp_path / "location"


@pytest.fixture
def member(location, tmp_path):
    def member(name="data", **settings):
        defaults = {"backup_dir": location, "backup_continuous": True}
        return Server(data_dir=tmp_path / name, **defaults | settings)

    return member
