"""Checks that the compactor finishes its work, and that no read blocks it forever."""

import asyncio
from types import SimpleNamespace

from tests.harness.in_process.replicas import AdjustableClock
from tests.harness.in_process.v3_rows import MemoryRows
from tests.harness.waiting import until
from vard_http._api.v3.backend.compaction import MIN_SLICE_ROWS, SWEPT_ROWS_PER_NEW_ROW, Compactor
from vard_http._protobuf.messages import CompactionRequest, PutRequest
from vard_http._statemachine.key_history import DeletionLimits
from vard_http._statemachine.mvcc.log.apply import V3Applier


def compacted_applier(rows):
    """Returns an applier with three versions of a key, of which two are compacted but not swept."""
    applier = V3Applier(rows)
    for _ in range(3):
        applier.store.put(PutRequest(key=b"k"))
    applier.store.compact(CompactionRequest(revision=4))
    applier.store.applied = 4
    applier.store.persist_state()
    return applier


def idle_replica(rows, clock=None):
    """Returns a fake replica, which collects its storage jobs in `jobs` without running them."""
    jobs = []
    return SimpleNamespace(
        clock=clock or AdjustableClock(),
        is_writing=False,
        settings=SimpleNamespace(
            compacted_read_timeout=500, memory_limit_bytes=0, recovers_from_quota=False
        ),
        storage=SimpleNamespace(
            has_cleanup=rows.pending_drops > 0,
            clean_up=lambda **_: None,
            history=SimpleNamespace(deletion_limits=DeletionLimits()),
        ),
        disk=SimpleNamespace(submit_job=lambda _, done: jobs.append(done)),
        jobs=jobs,
    )


async def run_once(compactor):
    compactor.wake()
    await asyncio.sleep(0)


async def test_a_compaction_from_before_a_restart_is_finished():
    rows = MemoryRows()
    compacted_applier(rows)
    restarted = V3Applier(rows)
    await run_once(Compactor(idle_replica(rows), restarted))
    assert len(rows) == 1


async def test_a_slice_grows_with_the_writes_since_the_last_one():
    rows = MemoryRows()
    applier = compacted_applier(rows)
    limits = []
    applier.sweep = lambda _, limit: limits.append(limit)
    compactor = Compactor(idle_replica(rows), applier)
    for puts in (0, 100, 0):
        for _ in range(puts):
            applier.store.put(PutRequest(key=b"k"))
        await run_once(compactor)
    assert limits == [MIN_SLICE_ROWS, 100 * SWEPT_ROWS_PER_NEW_ROW, MIN_SLICE_ROWS]


async def test_the_callback_waits_until_the_storage_has_deleted_the_rows():
    rows = MemoryRows()
    applier = compacted_applier(rows)
    done = []
    rows.pending_drops = 2
    replica = idle_replica(rows)
    Compactor(replica, applier).when_done(lambda: done.append(None))
    await until(lambda: replica.jobs)
    replica.jobs.pop()(None)
    await until(lambda: replica.jobs)
    assert not done
    rows.pending_drops = 0
    replica.jobs.pop()(None)
    await until(lambda: done)


async def test_a_read_blocks_a_compaction_only_for_a_limited_time():
    rows = MemoryRows()
    applier = compacted_applier(rows)
    clock = AdjustableClock()
    compactor = Compactor(idle_replica(rows, clock), applier)
    old_reader = applier.store.revisions.readers.open(2)
    current_reader = applier.store.revisions.readers.open(4)
    await run_once(compactor)
    assert (old_reader.is_open, len(rows)) == (True, 3)
    clock.ahead += 500
    await run_once(compactor)
    assert (old_reader.is_open, current_reader.is_open, len(rows)) == (False, True, 1)
