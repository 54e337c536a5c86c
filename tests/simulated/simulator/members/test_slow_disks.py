"""Runs complete members whose every write takes most of an election timeout."""

import asyncio
import contextlib

import pytest

from tests.simulated.simulator.members.api import Failed
from tests.simulated.simulator.members.loaded_cluster import DEFAULTS
from tests.simulated.simulator.members.run import simulated_world
from tests.simulated.simulator.schedule import Schedule
from tests.simulated.simulator.system.clock import SECOND
from vard_http._protobuf.messages import LeaseGrantRequest, PutRequest

WRITE_TIME = SECOND * 8 // 10
ROUND_TIME = 4 * WRITE_TIME
"""A message waits for the write in progress and then for its own, at both ends."""


@pytest.mark.parametrize("size", [1, 3])
@pytest.mark.parametrize("ttl", [10, 30])
def test_a_lease_ends_within_a_few_rounds_of_its_ttl(size, ttl):
    profile = f"members:size={size},{DEFAULTS},slow_disk"
    with simulated_world(profile, 0, Schedule()) as (world, run):
        lifetime = run(measure_lifetime(world, ttl))
    assert 0 <= lifetime - ttl * SECOND < 3 * ROUND_TIME


async def measure_lifetime(world, ttl):
    scheduler = world.system.scheduler
    world.site.start()
    await world.site.until_serving()
    (leader,) = world.site.leaders

    async def put():
        with contextlib.suppress(Failed):
            await world.api.call(leader, "KV/Put", PutRequest(b"k"))

    started = scheduler.now
    await world.api.call(leader, "Lease/LeaseGrant", LeaseGrantRequest(ID=7, TTL=ttl))
    for host in world.hosts:
        host.write_times = (WRITE_TIME // 2,)  # It passes before and after a commit.
    while leader.replica.mvcc.leases.get(7) is not None and scheduler.now < 100 * SECOND:
        world.spawn(put())
        await asyncio.sleep(0.25)
    return scheduler.now - started
