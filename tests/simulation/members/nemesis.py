"""The faults of machines and networks. Each function injects one, and returns when it has ended."""

import asyncio
import sqlite3
from contextlib import contextmanager
from functools import partial

from tests.simulation.nodes.loop import SECOND


async def kill(world, host, rng):
    host.kill()


async def kill_leaders(world, host, rng):
    for each in world.hosts:
        if each.replica and each.replica.is_leader:
            each.kill()


async def kill_all(world, host, rng):
    for each in world.hosts:
        each.kill()


async def kill_at_a_commit(world, host, rng):
    if process := host.process:
        die = partial(host.kill_soon, process, "is killed at a commit")
        with _setting(process, "on_commit", lambda: rng.random() < 0.3 and die()):
            await asyncio.sleep(2)


async def terminate(world, host, rng):
    host.terminate()


async def pause(world, host, rng):
    if host.process:
        host.process.paused_until = world.system.scheduler.now + rng.randrange(3 * SECOND)


async def slow_disk(world, host, rng):
    with _setting(host, "write_times", rng.choice(((2000, 30_000), (300, 700_000)))):
        await asyncio.sleep(rng.uniform(0, 3))


async def full_disk(world, host, rng):
    with _setting(host, "disk_error", sqlite3.SQLITE_FULL):
        await asyncio.sleep(rng.uniform(0, 4))


async def failing_disk(world, host, rng):
    with _setting(host, "disk_error", sqlite3.SQLITE_IOERR):
        await asyncio.sleep(rng.uniform(0, 1))


async def slow_network(world, host, rng):
    with _setting(world.system.network, "delays", (1000, 20_000, 150_000)):
        await asyncio.sleep(rng.uniform(0, 4))


async def partition(world, host, rng):
    """Clients still reach both sides."""
    others = rng.sample(world.hosts, rng.choice((1, len(world.hosts))))
    pairs = {(host.address, other.address) for other in others if other is not host}
    pairs |= {pair[::-1] for pair in pairs}
    world.system.network.blocked |= pairs
    await asyncio.sleep(rng.uniform(0, 7))
    world.system.network.blocked -= pairs


async def reset_connections(world, host, rng):
    for connection in list(world.system.network.connections):
        if connection.process is host.process and rng.random() < 0.5:
            connection.reset()


async def failing_bucket(world, host, rng):
    with _setting(world.bucket, "failure_rate", rng.choice((0.2, 1))):
        await asyncio.sleep(rng.uniform(0, 5))


@contextmanager
def _setting(owner, name, value):
    """Of two faults that overlap, the first has the setting."""
    changed = vars(owner).setdefault("changed_by_nemesis", set())
    if name in changed:
        yield
        return
    normal = getattr(owner, name)
    changed.add(name)
    setattr(owner, name, value)
    yield
    setattr(owner, name, normal)
    changed.remove(name)


FAULTS = (
    kill,
    kill_leaders,
    kill_all,
    kill_at_a_commit,
    terminate,
    pause,
    slow_disk,
    full_disk,
    failing_disk,
    slow_network,
    partition,
    reset_connections,
)
