"""Runs complete members with a small quota, for the tests of --quota-mode."""

import asyncio
import itertools
import re

from tests.simulated.simulator.members.api import Failed
from tests.simulated.simulator.members.run import simulated_world
from tests.simulated.simulator.schedule import Schedule
from vard_http._api.common.accounting.prefixes import end_of
from vard_http._protobuf import messages as pb

QUOTA_BYTES = 1_000_000
CALM = (
    "budget_percent=0,append_bytes=1000000,skew_percent=0,election_ms=1000,snapshot_count=9999,"
    f"counts_as_large=0,quota_bytes={QUOTA_BYTES},slow_disk"
)


def simulate(scenario, choices="size=3", **flags):
    async def main(world):
        if world.choices.backup_minutes:
            world.start_oracle()
        for host in world.hosts:
            host.flags["auto-compaction-retention"] = "0"
            host.flags |= {name.replace("_", "-"): value for name, value in flags.items()}
            host.start()
        await world.site.until_serving(world.hosts)
        result = await scenario(world)
        for host in world.hosts:
            assert host.flags["quota-mode"] == "alarm" or not host.replica.mvcc.alarms.raised
        return result

    with simulated_world(f"members:{CALM},{choices}", 0, Schedule()) as (world, run):
        return run(main(world))


async def put(world, key, size, lease=0, host=None):
    """Returns False if there is no space."""
    try:
        request = pb.PutRequest(key, bytes(size), lease)
        await world.api.call(host or world.site.any_host(), "KV/Put", request)
    except Failed as error:
        if "database space exceeded" not in str(error):
            raise
        return False
    return True


async def fill(world, pattern, size, clients=1):
    numbers = itertools.count()

    async def client():
        while await put(world, pattern % next(numbers), size):
            pass

    await asyncio.gather(*(client() for _ in range(clients)))


async def level(world, limit="quota"):
    await asyncio.sleep(0.5)
    metrics = (await world.api.request(world.site.any_host(), "GET", "/metrics")).decode()
    return float(re.search(rf'vard_live_data_ratio{{limit="{limit}"}} (.*)', metrics)[1])


async def restart(world, **flags):
    world.site.stop()
    for host in world.site.hosts:
        host.flags |= flags
    world.site.start()
    await world.site.until_serving()


async def lock(world, key):
    """Takes a lock with a new lease. Returns False if there is no space for its key."""
    lease = await world.site.call("Lease/LeaseGrant", pb.LeaseGrantRequest(TTL=600))
    return await put(world, key, 10, lease.ID)


async def delete(world, prefix):
    await world.site.call("KV/DeleteRange", pb.DeleteRangeRequest(prefix, end_of(prefix)))
