"""No v2 TTL ends early because the members' clocks differ."""

import asyncio
import json

import pytest

from tests.simulated.simulator.members.run import simulated_world
from tests.simulated.simulator.members.scenarios.cluster import Cluster
from tests.simulated.simulator.members.script import until
from tests.simulated.simulator.schedule import Schedule
from vard_http._replica.peer_clocks import INTERVAL_SECONDS

pytestmark = pytest.mark.ci

PROFILE = "members:size=3,skew_percent=0,budget_percent=0,kill"
TTL_SECONDS = 3
ROUND_TRIP_SECONDS = 0.1
TICK_SECONDS = 0.5


async def lifetime(world, host):
    """Writes a key through `host`, and returns after how many seconds it has expired."""
    path = f"/v2/keys/lock{next(world.system.serials)}"
    sent = world.seconds
    body = await world.api.request(host, "PUT", path, f"ttl={TTL_SECONDS}")
    assert json.loads(body)["node"]["ttl"] == TTL_SECONDS

    async def has_expired():
        return "errorCode" in json.loads(await world.api.request(host, "GET", path, allow=[404]))

    await until(has_expired)
    return world.seconds - sent


@pytest.mark.parametrize("error_seconds", [-3600, -0.9, 0.9, 3600])
def test_a_key_lives_for_its_ttl_beside_a_fast_leader_or_a_slow_follower(error_seconds):
    async def scenario():
        cluster = Cluster(world, 3)
        cluster.boot()
        await cluster.serves(set())
        (leader,) = cluster.leaders
        followers = [host for host in cluster.hosts if host is not leader]
        wrong = leader if error_seconds > 0 else followers[0]
        wrong.clock.date += int(error_seconds * 10**9)
        await asyncio.sleep(INTERVAL_SECONDS + 1)
        for seconds in await asyncio.gather(*(lifetime(world, host) for host in followers)):
            assert -ROUND_TRIP_SECONDS < seconds - TTL_SECONDS < TICK_SECONDS + ROUND_TRIP_SECONDS

    with simulated_world(PROFILE, 0, Schedule()) as (world, run):
        run(scenario())


@pytest.mark.parametrize("errors_seconds", [(3600, 0), (0, 3600)])
def test_no_key_expires_early_after_a_start_of_two_members_that_disagree(errors_seconds):
    """Either may be elected, and would expire keys before it has read the other's clock."""

    async def scenario():
        cluster = Cluster(world, 3)
        cluster.boot()
        await cluster.serves(set())
        *running, _ = cluster.hosts
        await world.api.request(running[0], "PUT", "/v2/keys/lock", "ttl=600")
        await cluster.shut_down()
        for host, error in zip(running, errors_seconds, strict=True):
            host.clock.date += error * 10**9
        cluster.boot(hosts=running)
        await cluster.serves(set(), running)
        await asyncio.sleep(2 * TICK_SECONDS)
        await world.api.request(running[0], "GET", "/v2/keys/lock?quorum=true")

    with simulated_world(PROFILE, 0, Schedule()) as (world, run):
        run(scenario())
