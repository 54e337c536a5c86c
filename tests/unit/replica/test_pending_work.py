"""Work on the storage is found from its state, and is done without further writes."""

import pytest

from tests.unit.replica.support import (
    make_replica,
    make_snapshotter,
    propose,
    until,
    wait_until_ready,
)
from vard_http.replica import loop
from vard_http.replica.snapshotter import RETAINED_LOG_BYTES
from vard_http.storage import open_storage


@pytest.fixture(autouse=True)
def frequent_looks(monkeypatch):
    monkeypatch.setattr(loop, "HOUSEKEEPING_INTERVAL_SECONDS", 0.01)


async def test_what_a_crash_left_of_log_and_snapshots_goes_after_the_start(storage, tmp_path):
    node = make_replica(storage)
    node.start()
    await wait_until_ready(node)
    for _ in range(20):
        await propose(node)
    await node.stop()
    storage = open_storage(tmp_path / "data", None)
    storage.begin_snapshot(node.raft.applied_position()).write(b"unfinished")
    whole = storage.begin_snapshot(node.raft.applied_position())
    for chunk in node.machine.freeze():
        whole.write(chunk)
    whole.commit()
    node = make_replica(storage := reopened(storage, tmp_path), catch_up_entries=2)
    node.start()
    counts = "SELECT (SELECT count(*) FROM snapshot), (SELECT count(*) < 10 FROM log)"
    database = storage._database
    await until(
        lambda: not storage.worker.is_busy_in_other_thread and database.query(counts) == [(1, 1)]
    )
    await node.stop()


def reopened(storage, tmp_path):
    storage.close()
    return open_storage(tmp_path / "data", None)


async def test_a_long_log_of_which_nothing_is_applied_makes_no_snapshot_due(storage):
    node = make_replica(storage)
    storage.appended_bytes = 2 * RETAINED_LOG_BYTES
    assert not make_snapshotter(node, node.quota).due
    await node.stop()
