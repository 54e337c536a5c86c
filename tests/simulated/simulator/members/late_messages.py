"""The faults that make peers' messages late by up to seconds, without losing any.

After a partition, a leader steps down before its successor is elected. Late replies keep it in
office, so that it still has clients when the successor has acknowledged writes.

As in nemesis.py, each function injects one fault, and returns when it has ended.
"""

import asyncio
import contextlib

from tests.simulated.simulator.members.api import Failed
from tests.simulated.simulator.system.clock import SECOND
from vard_http._protobuf import administration as admin

LAG_STEP_TIMEOUTS = 0.5
"""A lag rises by this many election timeouts at once, so that the leader misses no quorum."""

HOLD_SECONDS = 5
"""No fault lasts this long, so this lag holds messages back until its fault releases them."""


async def late_connections(world, host, rng):
    """Delays some of a member's connections to its peers, each direction by a time of its own.

    Two members have several connections, so that a read index can overtake entries, or the reverse.
    """
    if world.has_late_messages:
        return
    longest = rng.choice((0.02, 0.3, 2))
    with _lags(world) as set_lag:
        for connection in _peer_connections(world, host):
            for end in (connection, connection.other):
                set_lag([end], rng.choice((0, rng.uniform(0, longest))))
        await asyncio.sleep(longest + rng.uniform(0.2, 0.7))


async def outdate_leader(world, host, rng):
    """Makes a majority elect another leader, while its earlier replies still reach the old one."""
    if (leader := _undisturbed_leader(world)) is None:
        return
    timeout = world.choices.election_ms / 1000
    minority, majority = _split(world, leader, rng)
    with _lags(world) as set_lag:
        for step in range(1, rng.randint(3, 5) + 1):
            set_lag(_links(majority, minority), step * LAG_STEP_TIMEOUTS * timeout)
            await asyncio.sleep(1.5 * LAG_STEP_TIMEOUTS * timeout)
        set_lag(_links(minority, majority), HOLD_SECONDS)
        await asyncio.sleep(rng.uniform(2, 3) * timeout)


async def transfer_with_late_replies(world, host, rng):
    """Transfers the leadership, and lets the old leader learn late that this has succeeded."""
    if (leader := _undisturbed_leader(world)) is None:
        return
    timeout = world.choices.election_ms / 1000
    minority, majority = _split(world, leader, rng)
    with _lags(world) as set_lag:
        set_lag(_links(majority, minority), rng.choice((0.05, 0.3, 0.45)) * timeout)
        await asyncio.sleep(rng.uniform(0, timeout))
        transfer = world.spawn(_transfer(world, leader, rng.choice(majority)))
        await world.moments.until("leader", seconds=timeout)
        if rng.random() < 0.6:
            set_lag(_links(majority, minority), HOLD_SECONDS)
        await asyncio.sleep(rng.uniform(0.3, 1.2) * timeout)
    await transfer


async def transfer_and_back(world, host, rng):
    """Makes the leader lead again, often before its timers have noticed the term in between."""
    if (leader := _undisturbed_leader(world)) is None:
        return
    _, majority = _split(world, leader, rng)
    successor = rng.choice(majority)
    await _transfer(world, leader, successor)
    await asyncio.sleep(rng.choice((0.02, 0.05, 0.3)))
    await _transfer(world, successor, leader)


async def restart_with_late_requests(world, host, rng):
    """Lets a follower get the replies to requests of its previous run, among late ones of its own.

    That run is short, so that both runs would use the same numbers if they counted from zero.
    """
    if (leader := _undisturbed_leader(world)) is None:
        return
    _, majority = _split(world, leader, rng)
    follower = rng.choice(majority)
    timeout = world.choices.election_ms / 1000
    with _lags(world) as set_lag:
        await _restart(world, follower)
        old_connections = _peer_connections(world, follower)
        set_lag(old_connections, HOLD_SECONDS)
        await asyncio.sleep(timeout)
        await _restart(world, follower)
        set_lag(_links([leader], [follower]), 0.8 * timeout)
        set_lag(old_connections, 0)
        await asyncio.sleep(timeout)


async def _restart(world, host):
    """Kills a member, and waits a limited time until it serves again."""
    host.kill()
    with contextlib.suppress(TimeoutError):
        await asyncio.wait_for(world.site.until_serving([host]), timeout=2)


def _undisturbed_leader(world):
    """Returns the only leader, or None if it has no peers or another such fault is under way."""
    leaders = world.site.leaders
    is_suitable = len(leaders) == 1 and len(world.site.hosts) > 1
    return leaders[0] if is_suitable and not world.has_late_messages else None


def _split(world, leader, rng):
    """Returns the largest minority that includes `leader`, and the other members."""
    followers = [each for each in world.site.hosts if each is not leader]
    rng.shuffle(followers)
    companions = max(0, len(followers) // 2 - 1)
    return [leader, *followers[:companions]], followers[companions:]


def _links(senders, receivers):
    return [(sender.address, receiver.address) for sender in senders for receiver in receivers]


def _peer_connections(world, host):
    """Returns the member's own ends of its connections with other members."""
    return [
        connection
        for connection in world.system.network.connections
        if connection.process is host.process and connection.other.process.machine in world.hosts
    ]


@contextlib.contextmanager
def _lags(world):
    """Yields `Network.set_lag` for seconds. The lags that it sets end with the block."""
    network = world.system.network
    delayed = []

    def set_lag(senders, seconds):
        delayed.extend(senders)
        network.set_lag(senders, int(seconds * SECOND))

    world.has_late_messages = True
    yield set_lag
    network.set_lag(delayed, 0)
    world.has_late_messages = False


async def _transfer(world, leader, successor):
    """Asks `leader` to transfer the leadership, and waits for the outcome."""
    if successor.replica:
        request = admin.MoveLeaderRequest(successor.replica.me)
        with contextlib.suppress(Failed):
            await world.api.call(leader, "Maintenance/MoveLeader", request)


FAULTS = (
    late_connections,
    outdate_leader,
    transfer_with_late_replies,
    transfer_and_back,
    restart_with_late_requests,
)
