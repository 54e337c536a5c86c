"""What clients leave behind on their way into the log."""

from __future__ import annotations

import gc
import time
from types import SimpleNamespace
from typing import Any, cast

import pytest

from tests.unit.v3.mvcc.rows import MemoryRows
from vard_http.net.memory import MemoryBudget
from vard_http.raft import NOBODY
from vard_http.replica import ServerReplica
from vard_http.v3.mvcc.apply import V3Applier
from vard_http.v3.mvcc.errors import TOO_MANY_REQUESTS, StatusError
from vard_http.v3.mvcc.key_index import MAX_CHUNK_KEYS
from vard_http.v3.pb.messages import PutRequest, PutResponse
from vard_http.v3.services.member import NEW_CHUNKS, MemberHost

LARGE = PutRequest(key=b"k", value=bytes(100_000))


async def test_large_requests_count_until_they_are_applied_whoever_has_gone() -> None:
    under_way: list[Any] = []
    node = SimpleNamespace(
        v3=V3Applier(MemoryRows()),
        proposals=SimpleNamespace(),
        cluster_id=1,
        me=1,
        clock=time,
        when_free=None,
        leader=NOBODY,
        has_settled=False,
        raft=SimpleNamespace(is_leader=False, state=None),
        propose=lambda _, done: under_way.append(done),
    )
    memory = MemoryBudget(limit=500_000)
    member = MemberHost(cast(ServerReplica, node), 1 << 20, 1 << 30, memory)
    told: list[object] = []
    for _ in range(3):
        member.propose(LARGE, "", told.append)
    assert 300_000 < memory.used_bytes < 301_000
    with pytest.raises(StatusError) as refused:
        member.propose(LARGE, "", told.append)
    assert refused.value.status == TOO_MANY_REQUESTS
    member.propose(PutRequest(key=b"k", value=b"small"), "", told.append)
    for done in under_way:
        done(PutResponse())
    assert len(told) == 4
    assert memory.used_bytes == 0
    member.propose(LARGE, "", told.append)
    member._timer.cancel()


async def test_the_garbage_collector_passes_over_the_index_as_it_grows() -> None:
    part = V3Applier(MemoryRows())
    node = SimpleNamespace(
        v3=part,
        proposals=SimpleNamespace(),
        cluster_id=1,
        me=1,
        clock=time,
        when_free=None,
        has_settled=False,
        raft=SimpleNamespace(state=None),
    )
    member = MemberHost(cast(ServerReplica, node), 1 << 20, 1 << 30, MemoryBudget(limit=1))
    for number in range(NEW_CHUNKS * MAX_CHUNK_KEYS):
        part.store.revisions.put(b"%d" % number, b"", 0)
    chunks = part.store.revisions._index._chunks
    member._timer.cancel()
    try:
        assert any(chunks[0].keys is one for one in gc.get_objects())
        member._look()
        assert not any(chunks[0].keys is one for one in gc.get_objects())
    finally:
        member._timer.cancel()
        gc.unfreeze()
