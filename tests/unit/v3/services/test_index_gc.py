"""This test checks that a member hides its growing key index from the garbage collector."""

import gc
import time
from types import SimpleNamespace

from tests.unit.v3.mvcc.rows import MemoryRows
from vard_http.net.memory import MemoryBudget
from vard_http.v3.mvcc.apply import V3Applier
from vard_http.v3.mvcc.key_index import MAX_CHUNK_KEYS
from vard_http.v3.services.index_gc import NEW_CHUNKS_PER_FREEZE
from vard_http.v3.services.member import MemberHost


def is_traversed(target):
    """Returns whether a full collection would visit `target`."""
    return any(tracked is target for tracked in gc.get_objects())


async def test_the_index_is_frozen_once_it_has_grown():
    applier = V3Applier(MemoryRows())
    proposals = SimpleNamespace(register_batch_source=lambda _: None)
    replica = SimpleNamespace(v3=applier, proposals=proposals, clock=time, when_free=None)
    member = MemberHost(replica, 1 << 20, 1 << 30, MemoryBudget())
    member.close()  # The test runs the periodic tick itself.
    for number in range(NEW_CHUNKS_PER_FREEZE * MAX_CHUNK_KEYS):
        applier.store.revisions.put(b"%d" % number, b"", 0)
    keys = applier.store.revisions._index._chunks[0].keys
    try:
        assert is_traversed(keys)
        member._tick()
        assert not is_traversed(keys)
    finally:
        member.close()
        gc.unfreeze()
