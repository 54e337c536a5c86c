import pytest

from tests.harness.processes import start_server
from tests.standby.support import SOURCE_FLAGS
from vard_http.standby import local, reconciler, verification


@pytest.fixture(autouse=True)
def small_and_quick(monkeypatch):
    """In embedded standbys, a revision of five changes then needs several entries."""
    monkeypatch.setattr(local, "ENTRY_BYTES", 2048)
    monkeypatch.setattr(reconciler, "POLL_SECONDS", 0.2)
    monkeypatch.setattr(verification, "MIN_INTERVAL_SECONDS", 0.2)
    monkeypatch.setattr(verification, "HASHED_BYTES_PER_SECOND", 1 << 30)


@pytest.fixture
def etcd():
    with start_server("etcd", SOURCE_FLAGS) as server:
        yield server
