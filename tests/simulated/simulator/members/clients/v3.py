"""Clients of keys, leases and locks. The oracle checks their responses, so they need not."""

import asyncio
import contextlib
from functools import partial

from tests.simulated.simulator.durability import require
from tests.simulated.simulator.members.api import Failed, method_of
from tests.simulated.simulator.members.clients.accounts import choose_user
from tests.simulated.simulator.members.clients.driver import all_rounds, bursts
from tests.simulated.simulator.members.clients.requests import LEASE_IDS, PREFIX_END, Requests
from tests.simulated.simulator.members.oracle import plain
from tests.simulated.simulator.model.keys import MAX_TXN_OPERATIONS, parts_of
from tests.simulated.simulator.model.state import NO_END, kind_of
from vard_http._protobuf import administration as admin
from vard_http._protobuf import messages as pb

LONG_TTL = 1000
READS_AT_ONCE = 30


async def _send(world, host, request, rng):
    kind = kind_of(request)
    user = choose_user(world, rng)
    if rng.randrange(100) < world.choices.json_percent and kind != "LeaseKeepAlive":
        route = kind.replace("Lease", "lease/", 1) if "Lease" in kind else f"kv/{kind}"
        await world.client.call_by_json(host, f"/v3/{route.lower()}", request, user)
    else:
        await world.client.call(host, method_of(request), request, user=user)


@bursts
async def v3_keys(world, host, rng):
    """A read right after a write, on another member, is the most likely to be stale."""
    requests = Requests(world, host, rng)
    (make,) = rng.choices((requests.put, requests.delete, requests.txn), (4, 1, 3))
    await _send(world, host, make(), rng)
    for _ in range(3):
        await _send(world, world.site.any_host(), requests.range(), rng)


async def invalid_requests(world, host, rng):
    """A part at any depth lacks its key or has an unknown order, or a Txn is at its limit."""

    async def send(make):
        request = make()
        if parts := parts_of(request):
            part = rng.choice(parts)
            if kind_of(part) == "Range" and rng.random() < 0.5:
                part.sort_target = len(pb.SortTarget)
            else:
                part.key = b""
            await _send(world, host, request, rng)

    requests = Requests(world, host, rng)
    await all_rounds(*map(send, (requests.put, requests.delete, requests.range, requests.txn)))
    if rng.random() < 0.2:
        compares = [pb.Compare(key=requests.key())] * (MAX_TXN_OPERATIONS + rng.randrange(2))
        await _send(world, host, pb.TxnRequest(compares), rng)


async def v3_reads(world, host, rng):
    """Reads that arrive together share their confirmation, and so cost the least to simulate."""
    requests = Requests(world, host, rng)
    makers = rng.choices((requests.range, requests.read_only_txn), (4, 1), k=READS_AT_ONCE)
    await all_rounds(*[_send(world, host, make(), rng) for make in makers])


async def stale_reads(world, host, rng):
    read = Requests(world, host, rng).range()
    read.serializable = True
    everything = pb.RangeRequest(b"bulk/", NO_END, serializable=True, keys_only=True)
    txn = pb.TxnRequest([], [pb.RequestOp(request_range=each) for each in (read, everything)])
    key = pb.RangeRequest(read.key, serializable=True)
    await _send(world, host, rng.choice((read, key, everything, txn)), rng)


async def range_streams(world, host, rng):
    read = Requests(world, host, rng).range()
    if rng.random() < 0.5:
        read.key, read.range_end = b"w/", PREFIX_END
    simple = pb.RangeRequest(read.key, read.range_end, read.limit, read.revision)
    simple.keys_only = read.keys_only
    simple.count_only = read.count_only
    user = choose_user(world, rng)
    pause_seconds = rng.choice((0, 0.01, 0.1))
    await all_rounds(
        world.client.range_stream(host, simple, user, pause_seconds),
        world.client.slow_range(host, read, user, pause_seconds),
    )


async def compactions(world, host, rng):
    revision = Requests(world, host, rng).revision()
    request = pb.CompactionRequest(max(1, revision), physical=rng.random() < 0.3)
    await world.api.call(host, "KV/Compact", request, user=choose_user(world, rng))


@bursts
async def leases(world, host, rng):
    """IDs are granted again, and one of them is never renewed."""
    lease = Requests(world, host, rng).lease_id()
    requests = (
        pb.LeaseGrantRequest(rng.choice((1, 1, 3, 7, LONG_TTL)), rng.choice(LEASE_IDS)),
        pb.LeaseRevokeRequest(lease),
        pb.LeaseKeepAliveRequest(max(1, lease)),
        pb.LeaseTimeToLiveRequest(lease, keys=rng.random() < 0.7),
        pb.LeaseLeasesRequest(),
    )
    await _send(world, host, rng.choices(requests, (3, 0.5, 5, 5, 2))[0], rng)


async def lease_holders(world, host, rng):
    """A long pause gets a checkpoint."""
    await all_rounds(_hold_lease(world, host, rng, 1, 0.25), _hold_lease(world, host, rng, 5, 4.2))


async def _hold_lease(world, host, rng, ttl, pause):
    """Keeps one lease alive, without waiting for the responses."""

    async def renew(is_pinned):
        with contextlib.suppress(Failed):
            target = host if is_pinned else world.site.any_host()
            await world.client.call(target, "Lease/LeaseKeepAlive", keepalive)
            query = pb.LeaseTimeToLiveRequest(lease.ID)
            await asyncio.sleep(rng.uniform(0, pause))
            await world.client.call(target, "Lease/LeaseTimeToLive", query)

    lease = await world.client.call(host, "Lease/LeaseGrant", pb.LeaseGrantRequest(ttl))
    keepalive = pb.LeaseKeepAliveRequest(lease.ID)
    is_pinned = rng.random() < 0.5  # Like a client that does not notice a new leader.
    for _ in range(rng.choice((3, 40))):
        if not world.is_ending:
            world.spawn(renew(is_pinned))
            await asyncio.sleep(pause)


async def keepalive_streams(world, host, rng):
    requests = Requests(world, host, rng)
    renewals = [pb.LeaseKeepAliveRequest(max(1, requests.lease_id())) for _ in range(5)]
    await world.client.keep_alive(host, renewals, choose_user(world, rng), rng.choice((0, 0.02)))


async def locks(world, host, rng):
    hold = rng.choice((_hold_lock, _lead))
    await all_rounds(*[hold(world.client, each, rng) for each in (host, world.site.any_host())])


async def _hold_lock(api, host, rng):
    lease = await api.call(host, "Lease/LeaseGrant", pb.LeaseGrantRequest(2))
    lock = await api.call(host, "v3lockpb.Lock/Lock", admin.LockRequest(b"lock", lease.ID))
    await asyncio.sleep(rng.uniform(0, 0.2))
    if rng.random() < 0.9:
        await api.call(host, "v3lockpb.Lock/Unlock", admin.UnlockRequest(lock.key))


async def _lead(api, host, rng):
    async def call(request):
        return await api.call(host, method_of(request), request)

    lease = await api.call(host, "Lease/LeaseGrant", pb.LeaseGrantRequest(2))
    won = await call(admin.CampaignRequest(b"lock", lease.ID, b"first"))
    await asyncio.sleep(rng.choice((0, 0.1, 0.1, 3)))
    await call(admin.ProclaimRequest(won.leader, b"second"))
    await call(admin.LeaderRequest(b"lock"))
    await call(admin.ResignRequest(won.leader))
    late = rng.choice((admin.ProclaimRequest(won.leader, b"late"), admin.ProclaimRequest()))
    with contextlib.suppress(Failed):
        await call(late)
        require(False, "lock_held_once", f"{late} succeeds")


async def _observe(world, host, proclamation, rng):
    """An observer that has got the leader's value also gets the last of several further ones."""
    leader = proclamation.leader
    request = admin.LeaderRequest(leader.name)
    token = host.site.tokens.get("root")
    method = "v3electionpb.Election/Observe"
    async with world.client.stream(host, method, admin.LeaderResponse, token) as call:
        await call.send(request, last=True)
        await call.receive()
        proclaim = partial(world.api.call, host, "v3electionpb.Election/Proclaim")
        earlier = [admin.ProclaimRequest(leader, b"%d" % each) for each in range(rng.randrange(5))]
        await all_rounds(*map(proclaim, earlier))
        await proclaim(proclamation)
        revision = 0
        async for response in call:
            kv = plain.key_value(response.kv)
            require(kv.key == leader.key and kv.mod_revision >= revision, "watch_complete", kv)
            revision = kv.mod_revision
            if kv.value == proclamation.value:
                return


async def observers(world, host, rng):
    """Its election has no rival, and its lease does not expire."""
    lease = await world.api.call(host, "Lease/LeaseGrant", pb.LeaseGrantRequest(LONG_TTL))
    campaign = admin.CampaignRequest(b"lock-%d" % lease.ID, lease.ID, b"first")
    won = await world.api.call(host, "v3electionpb.Election/Campaign", campaign)
    await _observe(world, host, admin.ProclaimRequest(won.leader, b"last"), rng)
    await world.api.call(host, "Lease/LeaseRevoke", pb.LeaseRevokeRequest(lease.ID))


async def read_everything(world, host, state=None):
    """Lets the oracle see the values on a member's disk, also those of past revisions.

    A standby needs the `state` of its source.
    """
    is_standby = state is not None
    state = state or world.v3.step_of(host.replica).state
    oldest = max(1, state.compacted)
    for revision in (0, oldest, (oldest + state.latest.number) // 2):
        read = pb.RangeRequest(NO_END, NO_END, revision=revision, serializable=is_standby)
        await world.api.call(host, "KV/Range", read)
