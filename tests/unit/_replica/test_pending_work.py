"""Checks that storage maintenance follows from the stored state, without new writes."""

import asyncio
import math

import pytest
from msgspec.structs import replace

from tests.harness.in_process.replicas import (
    FAST_ELECTIONS,
    SLOW_ELECTIONS,
    Network,
    make_replica,
    make_snapshotter,
    new_storage,
    propose,
    put,
    start_with_first_as_leader,
    wait_until_ready,
)
from tests.harness.waiting import until
from vard_http._replica.cycle import loop as raft_loop
from vard_http._replica.disk.snapshotter import RETAINED_LOG_BYTES, Snapshotter
from vard_http._statemachine.v2 import Update
from vard_http._storage import open_storage
from vard_http._util.memory_limit import catch_up_factor


@pytest.fixture(autouse=True)
def frequent_housekeeping(monkeypatch):
    monkeypatch.setattr(raft_loop, "HOUSEKEEPING_INTERVAL_SECONDS", 0.01)


async def test_entries_and_snapshots_left_by_a_crash_are_deleted_after_a_restart(storage, tmp_path):
    replica = make_replica(storage)
    replica.start()
    await wait_until_ready(replica)
    for _ in range(20):
        await propose(replica)
    await replica.stop()
    storage = open_storage(tmp_path / "data", None)
    storage.begin_snapshot(replica.raft.applied_position()).write(bytes(64 << 10))  # unfinished
    complete = storage.begin_snapshot(replica.raft.applied_position())
    for chunk in replica.machine.freeze():
        complete.write(chunk)
    complete.commit()
    replica = make_replica(storage := reopened(storage, tmp_path), catch_up_entries=2)
    replica.start()
    counts = "SELECT (SELECT count(*) FROM snapshot), (SELECT count(*) < 10 FROM log)"
    database = storage._database
    await until(
        lambda: not storage.worker.is_busy_in_other_thread and database.query(counts) == [(1, 1)]
    )
    await replica.stop()


def reopened(storage, tmp_path):
    storage.close()
    return open_storage(tmp_path / "data", None)


async def test_a_member_without_spare_memory_takes_its_snapshot_before_it_catches_up(
    tmp_path, monkeypatch
):
    network = Network()
    storages = [new_storage(tmp_path / str(me), me, members=3) for me in (1, 2, 3)]
    replicas = [make_replica(each, network, settings=SLOW_ELECTIONS) for each in storages]
    leader, other, follower = replicas
    await start_with_first_as_leader(replicas)
    for number in range(20):
        await propose(leader, put(bytes(1 << 20), b"/1/%d" % number))
    await until(lambda: follower.applied == leader.applied)
    await follower.stop()
    await propose(leader)

    follower = make_replica(open_storage(tmp_path / "3", None), network, settings=SLOW_ELECTIONS)
    follower.key_memory.limit.limit_bytes = 128 << 20
    follower.disk.snapshotter.tick(0)
    loaded_log_end = follower.log_end
    log_ends = []
    finish_slice = Snapshotter.finish_slice

    def record_log_end(snapshotter):
        if not follower.raft.snapshot_index:
            log_ends.append(follower.log_end)
        finish_slice(snapshotter)

    monkeypatch.setattr(Snapshotter, "finish_slice", record_log_end)
    follower.start()
    await wait_until_ready(follower)
    await until(lambda: follower.raft.snapshot_index)
    # Waiting for further snapshots would keep a member from catching up with a busy cluster.
    await until(lambda: follower.applied > follower.raft.snapshot_index)
    for replica in (leader, other, follower):
        await replica.stop()
    assert set(log_ends) == {loaded_log_end}


async def test_no_snapshot_is_due_before_any_entry_is_applied(storage):
    replica = make_replica(storage)
    storage.appended_bytes = 2 * RETAINED_LOG_BYTES
    assert not make_snapshotter(replica, replica.quota).due
    await replica.stop()


async def test_storage_jobs_do_not_postpone_a_snapshot(storage):
    replica = make_replica(storage)
    replica.start()
    await wait_until_ready(replica)
    snapshotter = make_snapshotter(replica, replica.quota, snapshot_count=1)

    def run_slices_with_a_job_each():
        for _ in range(20):
            snapshotter.submit(lambda: None, lambda outcome: None)
            snapshotter.run_slice()

    await replica.disk.run_job(run_slices_with_a_job_each)
    assert replica.raft.state.snapshot.index == replica.raft.state.last_delivered
    await replica.stop()


@pytest.mark.ci
@pytest.mark.parametrize("stored_keys", [0, 200])
async def test_the_log_stays_small_while_every_cycle_appends_megabytes(
    storage, stored_keys, monkeypatch
):
    # The result must not depend on the machine's speed.
    monkeypatch.setattr("vard_http._replica.disk.snapshotter.MAX_PAUSE_FRACTION", math.inf)
    replica = make_replica(storage)
    replica.start()
    await wait_until_ready(replica)
    for number in range(stored_keys):
        await propose(replica, put(b"v" * (32 << 10), b"/1/%d" % number))
    # This fails, so it enlarges the log but not the snapshot.
    large = Update(put().now, b"/1/missing", b"v" * (256 << 10))
    for _ in range(50):
        await asyncio.gather(*(propose(replica, large) for _ in range(16)))
    sql = "SELECT sum(length(entries) + value_bytes) FROM log"
    ((log_bytes,),) = await replica.disk.run_job(lambda: storage._database.query(sql))
    await replica.stop()
    assert log_bytes < 4 * RETAINED_LOG_BYTES


@pytest.mark.parametrize("slow_disk_factor", [1.0, 2.5, 7.0])
@pytest.mark.parametrize("memory_mib", [256, 1024, 0])
async def test_a_slow_disk_takes_fewer_snapshots_if_the_memory_limit_allows(
    storage, slow_disk_factor, memory_mib
):
    settings = replace(FAST_ELECTIONS, catch_up_factor=catch_up_factor(memory_mib << 20))
    replica = make_replica(storage, settings=settings)
    replica.start()
    await wait_until_ready(replica)
    snapshotter = make_snapshotter(replica, replica.quota)
    await replica.stop()
    storage._database.slow_disk_factor = slow_disk_factor
    snapshotter._update_budget()
    affordable_mib = {256: 16, 1024: 32, 0: 64}[memory_mib]
    due_mib = min(int(16 * slow_disk_factor), affordable_mib)
    for log_mib in (due_mib - 1, due_mib + 1):
        storage.appended_bytes = log_mib << 20
        assert snapshotter._snapshot_due() == (log_mib > due_mib)
