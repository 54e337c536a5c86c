"""The faults of a run. Each brief one returns when it has ended, and a lasting one stays."""

import asyncio
import functools

from tests.simulated.simulator.members import nemesis
from tests.simulated.simulator.members.nemesis import links_between
from tests.simulated.simulator.members.script import blocked_links
from tests.simulated.simulator.system.clock import SECOND

_FOREVER = 10**6 * SECOND


async def lose_responses(scene, host, rng):
    """Requests arrive and are applied. Their connections then break before the responses arrive."""
    links = {(host.address, machine.address) for machine in scene.client_side}
    with blocked_links(scene.world, links):
        await asyncio.sleep(rng.uniform(0.05, 1))
        for connection in list(scene.world.system.network.connections):
            if (
                connection.process.machine.address,
                connection.other.process.machine.address,
            ) in links:
                connection.reset()


async def delay_requests(scene, host, rng):
    """Requests reach a member after their clients have timed out, and sent later ones elsewhere."""
    network = scene.world.system.network
    links = [(machine.address, host.address) for machine in scene.client_side]
    network.set_lag(links, rng.randrange(SECOND, 12 * SECOND))
    await asyncio.sleep(rng.uniform(1, 12))
    network.set_lag(links, 0)


async def slow_responses(scene, host, rng):
    """Every request succeeds, but all members' responses take a part of the TTL."""
    network = scene.world.system.network
    links = [(each.address, side.address) for each in scene.hosts for side in scene.client_side]
    network.set_lag(links, scene.plan.ttl * scene.plan.slow_percent * SECOND // 100)
    await asyncio.sleep(rng.uniform(1, 2) * scene.plan.ttl)
    network.set_lag(links, 0)


async def hang_member(scene, host, rng):
    """It lasts longer than the client's timeout."""
    if host.process:
        seconds = rng.uniform(4, 14)
        host.process.pause(int(seconds * SECOND))
        await asyncio.sleep(seconds)


async def cut_off_application(scene, host, rng):
    await _cut_off(scene, rng.choice(scene.processes), rng.uniform(0.5, 12))


async def cut_off_holder(scene, host, rng):
    """The next application to acquire a lock cannot renew it even once."""
    acquired = asyncio.get_running_loop().create_future()
    scene.on_acquired = lambda process: acquired.done() or acquired.set_result(process)
    await asyncio.wait([acquired], timeout=2)
    if acquired.done():
        await _cut_off(scene, acquired.result(), scene.plan.ttl + 1)


async def _cut_off(scene, process, seconds):
    links = links_between([process.machine], [*scene.hosts, *scene.client_side])
    with blocked_links(scene.world, links):
        await asyncio.sleep(seconds)


async def pause_application(scene, host, rng):
    seconds = rng.uniform(0.5, 5)
    rng.choice(scene.processes).pause(int(seconds * SECOND))
    await asyncio.sleep(seconds)


async def replace_cluster(scene, host, rng):
    await scene.replace_cluster(has_same_id=rng.random() < 0.5, writes=rng.choice((0, 150)))


def _of_members(fault):
    @functools.wraps(fault)
    async def inject(scene, host, rng):
        await fault(scene.world, host, rng)

    return inject


_OF_MEMBERS = (
    nemesis.kill,
    nemesis.kill_leaders,
    nemesis.kill_all,
    nemesis.terminate,
    nemesis.pause,
    nemesis.pause_leader,
    nemesis.partition,
    nemesis.long_partition,
    nemesis.isolate_leader,
    nemesis.one_way,
    nemesis.reset_connections,
    nemesis.slow_network,
    nemesis.hang_disk,
    nemesis.full_disk,
)
"""Jumps of a clock are left out, because they shorten TTLs, and the manual says so."""

BRIEF = (
    lose_responses,
    delay_requests,
    hang_member,
    cut_off_application,
    cut_off_holder,
    pause_application,
    replace_cluster,
    *map(_of_members, _OF_MEMBERS),
    slow_responses,
)


def none(scene, host):
    """All members are healthy."""


def stays_down(scene, host):
    host.stop()


def stays_paused(scene, host):
    host.process.pause(_FOREVER)


def stays_cut_off(scene, host):
    """Clients still reach it."""
    scene.world.system.network.blocked |= links_between([host], scene.hosts)


LASTING = (none, stays_down, stays_paused, stays_cut_off)
