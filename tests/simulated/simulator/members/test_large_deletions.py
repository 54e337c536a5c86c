"""Checks that a large deletion waits for a slow disk only if the member is short of memory."""

import asyncio

import pytest

from tests.simulated.simulator.members.loaded_cluster import PROFILE, set_sync, simulate, start
from tests.simulated.simulator.members.script import attempt
from vard_http._protobuf.messages import DeleteRangeRequest, PutRequest, RequestOp, TxnRequest

pytestmark = pytest.mark.ci

KEYS = 32_000


def most_unwritten_rows(memory_limit_bytes, sync_seconds):
    """Deletes all keys in one request, and returns how far the store got ahead of its disk."""

    async def scenario(world):
        (host,) = world.hosts
        host.flags["memory-limit-bytes"] = memory_limit_bytes
        await start(world)
        for first in range(0, KEYS, 128):
            keys = (b"/%d" % number for number in range(first, first + 128))
            puts = [RequestOp(request_put=PutRequest(key)) for key in keys]
            await world.api.call(host, "KV/Txn", TxnRequest(success=puts))
        await asyncio.sleep(3)
        set_sync(host, sync_seconds)
        delete = world.api.call(host, "KV/DeleteRange", DeleteRangeRequest(b"/", b"0"))
        deleting = world.spawn(attempt(delete))
        most = 0
        while not deleting.done():
            await asyncio.sleep(0.01)
            most = max(most, host.replica.storage.unwritten_rows)
        return most

    return simulate(scenario, PROFILE.replace("size=3", "size=1"))


def test_a_deletion_does_not_wait_while_there_is_memory_to_spare():
    assert most_unwritten_rows(192 << 20, 0.03) > 0.75 * KEYS


@pytest.mark.parametrize("sync_seconds", [0.03, 0.5], ids=["slow", "stalled"])
def test_a_deletion_waits_if_the_keys_fill_the_memory(sync_seconds):
    assert most_unwritten_rows(24 << 20, sync_seconds) < 0.5 * KEYS
