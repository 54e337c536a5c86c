"""Checks that a server hides its growing key index from the garbage collector."""

import asyncio
import gc

from tests.harness.in_process.v3_rows import MemoryRows
from vard_http._server import heap
from vard_http._statemachine.mvcc.keys.key_index import MAX_CHUNK_KEYS
from vard_http._statemachine.mvcc.log.apply import V3Applier


def is_traversed(target):
    """Returns whether a full collection would visit `target`."""
    return any(tracked is target for tracked in gc.get_objects())


async def test_the_index_is_frozen_once_it_has_grown(monkeypatch):
    monkeypatch.setattr(heap, "CHECK_INTERVAL_SECONDS", 0)
    applier = V3Applier(MemoryRows())
    freezing = asyncio.create_task(heap.freeze_growing_index(applier))
    await asyncio.sleep(0)
    for number in range(heap.NEW_CHUNKS_PER_FREEZE * MAX_CHUNK_KEYS):
        applier.store.revisions.put(b"%d" % number, b"", 0)
    keys = applier.store.revisions.index._chunks[0].keys
    try:
        assert is_traversed(keys)
        await asyncio.sleep(0)
        assert not is_traversed(keys)
    finally:
        freezing.cancel()
        gc.unfreeze()
