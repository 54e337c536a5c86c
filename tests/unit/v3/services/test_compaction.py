"""The compactor finds its work in the store, and no read holds it back for ever."""

import asyncio
from types import SimpleNamespace

from tests.unit.replica.support import AdjustableClock, until
from tests.unit.v3.mvcc.rows import MemoryRows
from vard_http.v3.mvcc.apply import V3Applier
from vard_http.v3.pb.messages import CompactionRequest, PutRequest
from vard_http.v3.services.compaction import MAX_HELD_BACK_SECONDS, Compactor


def compacted_store(rows):
    part = V3Applier(rows)
    for _ in range(3):
        part.store.put(PutRequest(key=b"k"))
    part.store.compact(CompactionRequest(revision=4))
    part.store.applied = 4
    part.store.persist_state()
    return part


async def wake(compactor):
    compactor.wake()
    await asyncio.sleep(0)


async def test_a_compaction_from_before_the_start_is_finished():
    compacted_store(rows := MemoryRows())
    await wake(Compactor(SimpleNamespace(clock=AdjustableClock()), V3Applier(rows)))
    assert len(rows) == 1


async def test_a_caller_waits_until_the_storage_has_deleted_the_rows():
    part, turns, done = compacted_store(rows := MemoryRows()), [], []
    node = SimpleNamespace(clock=AdjustableClock(), schedule=lambda: turns.append(None))
    rows.pending_drops = 2
    Compactor(node, part).when_done(lambda: done.append(None))
    await until(lambda: len(turns) > 1)
    assert not done
    rows.pending_drops = 0
    await until(lambda: done)


async def test_a_read_holds_a_compaction_back_for_a_limited_time():
    part, clock = compacted_store(rows := MemoryRows()), AdjustableClock()
    compactor = Compactor(SimpleNamespace(clock=clock), part)
    slow, current = (part.store.revisions.readers.open(revision) for revision in (2, 4))
    await wake(compactor)
    assert (slow.is_open, len(rows)) == (True, 3)
    clock.ahead += MAX_HELD_BACK_SECONDS
    await wake(compactor)
    assert (slow.is_open, current.is_open, len(rows)) == (False, True, 1)
