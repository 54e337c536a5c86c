"""Checks that a member that is short of memory applies writes as fast as its disk stores them."""

import asyncio

import pytest

from tests.harness.waiting import until
from tests.simulated.simulator.members.loaded_cluster import (
    PROFILE,
    follower_of,
    set_sync,
    simulate,
    start,
)
from vard_http._protobuf.messages import PutRequest, RequestOp, TxnRequest

pytestmark = pytest.mark.ci

LIMIT_BYTES = 12 << 20
KEYS = 12_800
"""These take 80% of the memory for keys, which leaves room for about 2,000 unwritten rows."""
KEYS_PER_TXN = 128
WITHOUT_SNAPSHOTS = PROFILE.replace("snapshot_count=100", "snapshot_count=9999")


async def write_all_keys(world, host):
    for first in range(0, KEYS, KEYS_PER_TXN):
        keys = (b"/%d" % number for number in range(first, first + KEYS_PER_TXN))
        puts = [RequestOp(request_put=PutRequest(key)) for key in keys]
        await world.api.call(host, "KV/Txn", TxnRequest(success=puts))


async def start_nearly_full(world):
    """Returns the leader and a follower."""
    for host in world.hosts:
        host.flags["memory-limit-bytes"] = LIMIT_BYTES
    leader = await start(world)
    await write_all_keys(world, leader)
    await asyncio.sleep(2)
    return leader, follower_of(world)


def test_a_follower_that_catches_up_waits_for_its_disk():
    async def scenario(world):
        leader, follower = await start_nearly_full(world)
        follower.stop()
        await write_all_keys(world, leader)
        set_sync(follower, 0.1)
        follower.turn_times = (2000,)
        follower.start()
        await until(lambda: follower.replica)
        most = 0
        while follower.replica.applied < leader.replica.applied:
            await asyncio.sleep(0.001)
            most = max(most, follower.replica.storage.unwritten_rows)
        assert 0 < most < KEYS / 2
        digest = follower.replica.machine.digest()
        await asyncio.sleep(0)  # Both digests together take as long as a step may.
        assert digest == leader.replica.machine.digest()

    simulate(scenario, WITHOUT_SNAPSHOTS)


def test_a_busy_follower_whose_disk_hangs_keeps_up():
    """With one entry for each turn of its event loop, it would lag by a second."""

    async def scenario(world):
        leader, follower = await start_nearly_full(world)
        set_sync(follower, 60)
        await write_all_keys(world, leader)
        await world.api.call(follower, "KV/Put", PutRequest(b"/0"))
        follower.turn_times = (5000,)
        writes = (world.api.request(leader, "PUT", "/v2/keys/k", "value=v") for _ in range(200))
        await asyncio.gather(*writes)
        started = asyncio.get_running_loop().time()
        await world.api.call(follower, "KV/Put", PutRequest(b"/0"))
        assert asyncio.get_running_loop().time() - started < 0.3
        assert follower.replica.storage.unwritten_rows >= KEYS

    simulate(scenario, WITHOUT_SNAPSHOTS)
