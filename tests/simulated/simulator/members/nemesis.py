"""The faults of machines and networks. Each function injects one, and returns when it has ended."""

import asyncio
import sqlite3
from contextlib import contextmanager
from functools import partial

from tests.simulated.simulator.members import late_messages
from tests.simulated.simulator.members.clients.watchers import v2_watches, v3_watches
from tests.simulated.simulator.members.host import RECEIVING, REPLICATING
from tests.simulated.simulator.system.clock import SECOND


async def kill(world, host, rng):
    host.kill()


async def kill_leaders(world, host, rng):
    for site in world.sites:
        for leader in site.leaders:
            leader.kill()


async def kill_all(world, host, rng):
    for each in world.hosts:
        each.kill()


async def kill_at_a_commit(world, host, rng):
    if process := host.process:
        die = partial(host.kill_soon, process, "is killed at a commit")
        with _setting(process, "on_write", lambda _: rng.random() < 0.3 and die()):
            await asyncio.sleep(2)


async def terminate(world, host, rng):
    host.terminate()


async def pause(world, host, rng):
    if host.process:
        host.process.pause(rng.randrange(3 * SECOND))


async def power_cut(world, host, rng):
    """Unlike after a kill, unsynced writes and unsent bytes are lost, and nobody is told."""
    hosts = rng.choice(([host], [host], world.hosts))
    with _setting(host, "is_losing_power", value=True):
        await asyncio.sleep(rng.choice((0, 0.0005, 0.003)))
    for each in hosts:
        for connection in list(world.system.network.connections):
            if connection.process is each.process:
                connection.reset()
        each.kill("loses its power", loses_power=True)
    await _block(
        world, links_between(hosts, world.hosts), rng.random() * world.choices.downtime_ms / 1000
    )


async def pause_leader(world, host, rng):
    """It resumes with stale deadlines for leases that were renewed elsewhere."""
    if len(leaders := world.site.leaders) == 1:
        leaders[0].process.pause(rng.randrange(SECOND, 5 * SECOND))


async def hang_leader_disk(world, host, rng):
    """It still serves clients, for longer than an election and a lease's TTL."""
    if len(leaders := world.site.leaders) == 1:
        with _setting(leaders[0], "write_times", (rng.randrange(2 * SECOND, 6 * SECOND),)):
            await asyncio.sleep(0.3)


async def hang_disk(world, host, rng):
    """The member applies what its disk lacks, and may then lose it."""
    seconds = rng.uniform(0.5, 3)
    with _setting(host, "write_times", (int(seconds * SECOND),)):
        await asyncio.sleep(0.3)
    if rng.random() < 0.5:
        await asyncio.sleep(rng.uniform(0, 2 * seconds))
        host.kill()


async def wall_clock_jump(world, host, rng):
    host.clock.date += rng.randrange(-10 * SECOND, 10 * SECOND) * 1000


async def monotonic_jump(world, host, rng):
    """Both clocks jump, as when a suspended machine resumes."""
    host.clock.offset += rng.randrange(2 * SECOND)


async def boot_without_a_date(world, host, rng):
    host.has_real_time_clock = False
    host.kill()


async def small_quota(world, host, rng):
    if replica := host.replica:
        process = host.process

        def refresh():
            if replica.is_storage_busy:  # A write may begin before the callback of `when_free`.
                replica.writer.when_free(lambda _: refresh())
            elif not replica.is_halted:
                replica.quota.refresh()

        with _setting(replica.quota, "limit", 1):
            process.call_soon(replica.writer.when_free, lambda _: refresh())
            await asyncio.sleep(rng.uniform(0, 2))
        process.call_soon(replica.writer.when_free, lambda _: refresh())


async def slow_disk(world, host, rng):
    with _setting(host, "write_times", rng.choice(((2000, 30_000), (300, 700_000)))):
        await asyncio.sleep(rng.uniform(0, 3))


async def changing_latency(world, host, rng):
    """Is no fault, and lasts. A commit takes up to 20 ms, as on a busy network disk."""
    host.write_times = rng.choice(((150, 400), (500, 1500), (1000, 10_000)))


async def full_disk(world, host, rng):
    with _setting(host, "disk_error", sqlite3.SQLITE_FULL):
        await asyncio.sleep(rng.uniform(0, 4))


async def failing_disk(world, host, rng):
    with _setting(host, "disk_error", sqlite3.SQLITE_IOERR):
        await asyncio.sleep(rng.uniform(0, 1))


async def slow_network(world, host, rng):
    with _setting(world.system.network, "delays", (1000, 20_000, 150_000)):
        await asyncio.sleep(rng.uniform(0, 4))


async def narrow_network(world, host, rng):
    with _setting(world.system.network, "byte_time", rng.choice((2, 20))):
        await asyncio.sleep(rng.uniform(0, 4))


async def partition(world, host, rng):
    others = rng.sample(world.hosts, rng.choice((1, len(world.hosts))))
    await _block(world, links_between([host], others), rng.uniform(0, 7))


async def long_partition(world, host, rng):
    """Cuts a member off from its peers until its clients' requests have timed out."""
    if replica := host.replica:
        seconds = replica.settings.request_timeout + rng.uniform(0.5, 1.5)
        await _block(world, links_between([host], world.hosts), seconds)


async def brief_partition(world, host, rng):
    await _cut_off_briefly(world, host, rng.uniform(0, 0.7))


async def _cut_off_briefly(world, host, seconds):
    """The member falls behind, but its connections to clients stay."""
    reset_peer_connections(world, host)
    await _block(world, links_between([host], world.hosts), seconds)


def reset_peer_connections(world, host):
    for connection in list(world.system.network.connections):
        if connection.process is host.process and connection.other.process.machine in world.hosts:
            connection.reset()


async def outrun_follower(world, host, rng):
    """It needs a snapshot while it has watchers, and the transfer may be interrupted."""
    followers = [each for each in world.site.hosts if each.replica and not each.replica.is_leader]
    if not followers or world.system.network.blocked:
        return
    host = rng.choice(followers)
    world.clients.start_on(host, (v2_watches, v3_watches), rng)
    await asyncio.sleep(0.02)
    await _cut_off_briefly(world, host, rng.uniform(0.2, 0.45))
    if rng.random() < 0.5 and (receiver := await world.moments.until(RECEIVING, seconds=1)):
        await asyncio.sleep(rng.choice((0, 0.001, 0.004)))
        interrupt = rng.choice((kill, terminate, reset_connections, kill_leaders))
        await interrupt(world, receiver, rng)
        world.count("snapshot interrupted")


async def depose_leader(world, host, rng):
    """Its followers have a part of its last write. It replaces the rest, and reads its log."""
    leader = await world.moments.until(REPLICATING, seconds=1)
    if leader is None or world.system.network.blocked:
        return
    await asyncio.sleep(rng.uniform(0, 0.001))
    await _cut_off_briefly(world, leader, 2.2 * world.choices.election_ms / 1000)
    await asyncio.sleep(0.3)
    leader.kill()


async def split(world, host, rng):
    hosts = rng.sample(world.hosts, len(world.hosts))
    half = len(hosts) // 2
    await _block(world, links_between(hosts[:half], hosts[half:]), rng.uniform(0, 4))


async def isolate_leader(world, host, rng):
    await _block(world, links_between(world.site.leaders, world.hosts), rng.uniform(0, 4))


async def one_way(world, host, rng):
    end = rng.randrange(2)
    links = {link for link in links_between([host], world.hosts) if link[end] == host.address}
    await _block(world, links, rng.uniform(0, 4))


def links_between(hosts, others):
    pairs = {(a.address, b.address) for a in hosts for b in others if a is not b}
    return pairs | {pair[::-1] for pair in pairs}


async def _block(world, links, seconds):
    """Clients still reach both sides."""
    world.system.network.blocked |= links
    await asyncio.sleep(seconds)
    world.system.network.blocked -= links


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
    power_cut,
    pause_leader,
    hang_leader_disk,
    wall_clock_jump,
    monotonic_jump,
    boot_without_a_date,
    small_quota,
    slow_disk,
    changing_latency,
    full_disk,
    failing_disk,
    slow_network,
    narrow_network,
    partition,
    brief_partition,
    split,
    isolate_leader,
    one_way,
    reset_connections,
    hang_disk,
    outrun_follower,
    depose_leader,
    long_partition,
    *late_messages.FAULTS,
)
