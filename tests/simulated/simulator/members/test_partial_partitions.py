"""Checks that the member which reaches the most others leads, and that nothing else moves it."""

import asyncio

import pytest

from tests.simulated.simulator.members.loaded_cluster import leader_of, load, simulate, start
from tests.simulated.simulator.members.nemesis import links_between

pytestmark = pytest.mark.ci


@pytest.mark.parametrize("down_seconds", [0.2, 5])
@pytest.mark.parametrize("seed", range(3))
def test_the_only_member_that_reaches_all_leads_again_after_its_crash(down_seconds, seed):
    async def scenario(world):
        hub = await start(world)
        one, other = (host for host in world.hosts if host is not hub)
        world.system.network.blocked |= links_between([one], [other])
        hub.stop()
        await asyncio.sleep(down_seconds)
        hub.start()
        await asyncio.sleep(10)
        assert leader_of(world) is hub
        assert not (await load(world, 1, rate=10)).errors

    simulate(scenario, seed=seed)


@pytest.mark.parametrize("end", [0, 1], ids=["sends nothing", "receives nothing"])
def test_the_leader_stays_while_a_member_is_cut_off_from_all_and_when_it_returns(end):
    async def scenario(world):
        leader = await start(world)
        term = leader.replica.term
        lost = next(host for host in world.hosts if host is not leader)
        network = world.system.network
        links = links_between([lost], world.hosts)
        network.blocked |= {link for link in links if link[end] == lost.address}
        await asyncio.sleep(20)
        network.blocked.clear()
        await asyncio.sleep(20)
        assert leader.replica.term == term

    simulate(scenario)
