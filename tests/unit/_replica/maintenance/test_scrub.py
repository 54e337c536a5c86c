"""Checks that the values that a start has skipped are verified afterwards."""

import pytest

from tests.harness.in_process.replicas import make_replica, propose, wait_until_ready
from vard_http._replica.maintenance import scrub
from vard_http._storage import StorageFailed
from vard_http._storage.storage import STARTUP_VERIFY_SLICES

VALUE_COUNT = STARTUP_VERIFY_SLICES + 5


@pytest.fixture(autouse=True)
def values(storage, monkeypatch):
    """Stores values, each of which takes a slice of its own to verify."""
    monkeypatch.setattr("vard_http._storage.values._VERIFY_VALUES", 1)
    monkeypatch.setattr(scrub, "REST_SECONDS", 0)
    with storage._database.transaction() as connection:
        created = [storage._values.create(b"value") for _ in range(VALUE_COUNT)]
        storage._values.insert(connection, created)


async def test_a_member_with_intact_values_keeps_running(replica):
    await scrub.scrub(replica)
    await propose(replica)
    assert not replica.finished.done()


async def test_a_damaged_value_stops_the_member(storage):
    with storage._database.transaction() as connection:
        connection.execute("UPDATE value SET data = x'00' WHERE id = ?", (VALUE_COUNT,))
    replica = make_replica(storage)
    replica.start()
    await wait_until_ready(replica)
    await scrub.scrub(replica)
    with pytest.raises(StorageFailed, match=f"is damaged: value {VALUE_COUNT} fails its checksum"):
        await replica.finished
    await replica.stop()
