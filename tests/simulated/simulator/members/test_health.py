"""Tests in virtual time what a busy machine would blur: /health allows its read only a second."""

import asyncio

import pytest

from tests.simulated.simulator.members.run import simulated_world
from tests.simulated.simulator.schedule import Schedule

pytestmark = pytest.mark.ci


@pytest.mark.parametrize("seed", range(4))
def test_a_new_cluster_is_healthy_from_its_first_response_on(seed):
    profile = f"members:size={2 + seed % 2},budget_percent=0,pre_vote=1,slow_disk"
    with simulated_world(profile, seed, Schedule()) as (world, run):
        responses = run(probe_all(world))
    assert all(b'"health":"true"' in body for bodies in responses for body in bodies)


async def probe_all(world):
    rng = world.system.stream("starts")

    async def probe(host):
        await asyncio.sleep(rng.uniform(0, 2))
        host.start()
        while not host.is_serving:  # noqa: ASYNC110
            await asyncio.sleep(0.002)
        bodies = []
        for _ in range(10):
            bodies.append(await world.api.request(host, "GET", "/health", allow=[503]))
            await asyncio.sleep(rng.uniform(0, 0.2))
        return bodies

    return await asyncio.gather(*map(probe, world.hosts))
