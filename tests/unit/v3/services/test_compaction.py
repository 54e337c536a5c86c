"""These tests check that the compactor finishes its work, and that no read blocks it forever."""

import asyncio
from types import SimpleNamespace

from tests.unit.replica.support import AdjustableClock, until
from tests.unit.v3.mvcc.rows import MemoryRows
from vard_http.v3.mvcc.apply import V3Applier
from vard_http.v3.pb.messages import CompactionRequest, PutRequest
from vard_http.v3.services.compaction import MAX_HELD_BACK_SECONDS, Compactor


def compacted_applier(rows):
    """Returns an applier with three versions of a key, of which two are compacted but not swept."""
    applier = V3Applier(rows)
    for _ in range(3):
        applier.store.put(PutRequest(key=b"k"))
    applier.store.compact(CompactionRequest(revision=4))
    applier.store.applied = 4
    applier.store.persist_state()
    return applier


async def run_once(compactor):
    compactor.wake()
    await asyncio.sleep(0)


async def test_a_compaction_from_before_a_restart_is_finished():
    rows = MemoryRows()
    compacted_applier(rows)
    restarted = V3Applier(rows)
    await run_once(Compactor(SimpleNamespace(clock=AdjustableClock()), restarted))
    assert len(rows) == 1


async def test_the_callback_waits_until_the_storage_has_deleted_the_rows():
    rows = MemoryRows()
    applier = compacted_applier(rows)
    cycles = []
    done = []
    replica = SimpleNamespace(clock=AdjustableClock(), schedule=lambda: cycles.append(None))
    rows.pending_drops = 2
    Compactor(replica, applier).when_done(lambda: done.append(None))
    await until(lambda: len(cycles) > 1)
    assert not done
    rows.pending_drops = 0
    await until(lambda: done)


async def test_a_read_blocks_a_compaction_only_for_a_limited_time():
    rows = MemoryRows()
    applier = compacted_applier(rows)
    clock = AdjustableClock()
    compactor = Compactor(SimpleNamespace(clock=clock), applier)
    old_reader = applier.store.revisions.readers.open(2)
    current_reader = applier.store.revisions.readers.open(4)
    await run_once(compactor)
    assert (old_reader.is_open, len(rows)) == (True, 3)
    clock.ahead += MAX_HELD_BACK_SECONDS
    await run_once(compactor)
    assert (old_reader.is_open, current_reader.is_open, len(rows)) == (False, True, 1)
