"""Clients whose reads and renewals would show that a member acts on an earlier term.

Other clients rarely meet the short time in which two members take themselves for the leader, or
they wait for a write at the old one. The oracle checks all responses.
"""

import asyncio

from tests.simulated.simulator.members.api import Failed, method_of
from tests.simulated.simulator.members.clients import v2
from tests.simulated.simulator.members.clients.driver import bursts, in_pairs
from tests.simulated.simulator.members.oracle.stores import V2_ROOT
from tests.simulated.simulator.model.v2 import Request
from vard_http._protobuf import messages as pb
from vard_http.raft import NOBODY

KEY = b"w/a"
V2_PATH = f"{V2_ROOT}/a"

OWN_LEASE_IDS = range(1 << 32, 1 << 33)
"""No other client uses these, and so none is surprised by a renewal or a revocation."""

LONG_TTL = 9
"""Such a lease gets checkpoints before it is renewed. A shorter one is renewed as it expires."""


async def reads_at_elections(world, host, rng):
    """Reads on every member when a leader is elected, and after each of its first writes."""
    world.clients.start_in_background(_read_during_transfers(world, rng))
    await _at_each_election(world, _write_and_read_everywhere, rng)


async def _read_during_transfers(world, rng):
    """Reads on a leader that hands over, so that confirmations are on their way at the election.

    It stops there, so that the first read after the successor's write is often of the next round.
    """
    while not world.is_ending:
        await asyncio.sleep(rng.uniform(0, 0.04))
        terms = {each.replica.term for each in world.site.hosts if each.replica}
        for leader in world.site.leaders:
            if leader.replica.raft.state.transferee != NOBODY and len(terms) == 1:
                _read(world, leader)


async def _write_and_read_everywhere(world, leader, rng):
    if rng.random() < 0.5:  # They would use up the confirmations that are still on their way.
        _read_everywhere(world)
    for _ in range(3):
        await _write(world, leader, rng)
        _read_everywhere(world)
        await asyncio.sleep(rng.uniform(0, 0.2))


async def renewals_at_elections(world, host, rng):
    """Grants and revokes leases at a new leader, and then renews them on the other members."""
    await _at_each_election(world, _change_and_renew_leases, rng)


async def _change_and_renew_leases(world, leader, rng):
    """Asks a new leader for the time of some leases, and renews or revokes the others."""
    others = [each for each in world.site.hosts if each is not leader] or [leader]
    start = world.clients.start_in_background
    if rng.random() < 0.8:  # A query that arrives before the leader's first commit is retried late.
        await _call(world, leader, _choose_grant(rng))
    _require_serving(leader)
    start(_renew_after(world, leader, _choose_grant(rng), others, rng))
    leases = world.v3.step_of(leader.replica).state.leases
    for number in sorted(each for each in leases if each in OWN_LEASE_IDS):
        if leases[number].ttl == LONG_TTL and rng.random() < 0.6:
            start(_call(world, leader, pb.LeaseTimeToLiveRequest(number)))
        elif rng.random() < 0.1:
            start(_renew_after(world, leader, pb.LeaseRevokeRequest(number), others, rng))
        else:
            start(_renew_after(world, leader, pb.LeaseKeepAliveRequest(number), others, rng))


async def _renew_after(world, leader, request, others, rng):
    """Sends `request` to `leader`, and then often renews its lease on one of the `others`."""
    await _call(world, leader, request)
    if rng.random() < 0.4:
        await asyncio.sleep(rng.choice((0, rng.uniform(0.25, 0.5))))
        await _call(world, rng.choice(others), pb.LeaseKeepAliveRequest(request.ID))
        await _ask_for_remaining_time(world, request.ID, rng)


@in_pairs
async def steady_reads(world, host, rng):
    """Writes and reads without waiting, so that some of each are under way at every election."""
    world.clients.start_in_background(_write(world, rng.choice(world.site.leaders or [host]), rng))
    await asyncio.sleep(rng.uniform(0, 0.01))
    _read_everywhere(world)


@bursts
async def abandoned_leases(world, host, rng):
    """Grants a lease, renews it once, most often on a leader, and lets it expire.

    Only a lease's last renewal can show that it ends early.
    """
    world.clients.start_in_background(_renew_and_abandon(world, host, rng))


async def _renew_and_abandon(world, host, rng):
    lease = await _call(world, host, _choose_grant(rng))
    is_near_expiry = lease.TTL < LONG_TTL
    await asyncio.sleep(lease.TTL + rng.uniform(-0.3, 0.7) if is_near_expiry else rng.uniform(3, 7))
    if not world.is_ending:
        target = rng.choice([world.site.any_host(), *world.site.leaders])
        await _call(world, target, pb.LeaseKeepAliveRequest(lease.ID))
        await _ask_for_remaining_time(world, lease.ID, rng)


async def _ask_for_remaining_time(world, lease_id, rng):
    """Lets the oracle see a deadline that is too early, before a further election extends it."""
    await asyncio.sleep(rng.uniform(0, 1.5))
    await _call(world, world.site.any_host(), pb.LeaseTimeToLiveRequest(lease_id))


def _choose_grant(rng):
    return pb.LeaseGrantRequest(rng.choice((1, 1, LONG_TTL)), rng.choice(OWN_LEASE_IDS))


async def _at_each_election(world, job, rng):
    """Starts `job` with each new leader, until the faults end."""
    known = world.site.leaders
    while not world.is_ending:
        await world.moments.until("leader", seconds=1)
        leaders = world.site.leaders
        for leader in leaders:
            if leader not in known:
                world.clients.start_in_background(job(world, leader, rng))
        known = leaders


def _read_everywhere(world):
    for host in world.site.hosts:
        _read(world, host)


def _read(world, host):
    """Starts a linearizable read by each API.

    A read of v3 fails if the leader changes, whereas one of v2 waits for the next leader.
    """
    world.clients.start_in_background(_call(world, host, pb.RangeRequest(KEY)))
    world.clients.start_in_background(_call_v2(world, host, Request("get", V2_PATH)))


async def _write(world, host, rng):
    """Writes by one of the APIs."""
    value = str(rng.getrandbits(32))
    if rng.random() < 0.5:
        await _call(world, host, pb.PutRequest(KEY, value.encode()))
    else:
        await _call_v2(world, host, Request("set", V2_PATH, value))


async def _call(world, host, request):
    _require_serving(host)
    return await world.client.call(host, method_of(request), request)


async def _call_v2(world, host, request):
    _require_serving(host)
    await v2.send(world, host, request)


def _require_serving(host):
    if not host.is_serving or host.replica.is_standby:
        raise Failed("the member does not serve")
