"""This test checks that large proposals count against the memory budget until they are applied."""

import time
from types import SimpleNamespace

import pytest

from tests.unit.v3.mvcc.rows import MemoryRows
from vard_http.net.memory import MemoryBudget
from vard_http.v3.mvcc.apply import V3Applier
from vard_http.v3.mvcc.errors import TOO_MANY_REQUESTS, StatusError
from vard_http.v3.pb.messages import PutRequest, PutResponse
from vard_http.v3.services.proposals import Proposer

LARGE_PUT = PutRequest(key=b"k", value=bytes(100_000))
SMALL_PUT = PutRequest(key=b"k", value=b"small")


async def test_large_requests_hold_memory_until_they_are_applied():
    unapplied = []
    replica = SimpleNamespace(
        v3=V3Applier(MemoryRows()), clock=time, propose=lambda _, done: unapplied.append(done)
    )
    memory = MemoryBudget(limit=500_000)
    # Requests without a client address are never batched, so no batcher is needed.
    proposer = Proposer(replica, None, 1 << 20, memory)
    responses = []
    for _ in range(3):
        proposer.propose(LARGE_PUT, "", responses.append)
    assert 300_000 < memory.used_bytes < 301_000

    with pytest.raises(StatusError) as raised:
        proposer.propose(LARGE_PUT, "", responses.append)
    assert raised.value.status == TOO_MANY_REQUESTS
    proposer.propose(SMALL_PUT, "", responses.append)

    for done in unapplied:
        done(PutResponse())
    assert len(responses) == 4
    assert memory.used_bytes == 0
    proposer.propose(LARGE_PUT, "", responses.append)
