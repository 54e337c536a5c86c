"""Clients that add a kind of load. Each function is one round, on one member that serves."""

import asyncio
import contextlib

from tests.simulated.simulator.members.api import Failed
from tests.simulated.simulator.members.clients.accounts import choose_user
from tests.simulated.simulator.members.clients.driver import bursts
from tests.simulated.simulator.members.clients.requests import Requests
from vard_http._protobuf import administration as admin
from vard_http._protobuf import messages as pb


def _put(key, value, **options):
    return pb.RequestOp(request_put=pb.PutRequest(key, value, **options))


async def bulk_writes(world, host, rng):
    """Keeps several long Txns in flight."""

    async def replace_all():
        size = rng.choice((1, 1, 2000))
        puts = [_put(b"bulk/%d" % n, rng.randbytes(size), prev_kv=True) for n in range(12)]
        read = pb.RangeRequest(
            b"bulk/", b"bulk0", limit=5, sort_order=rng.randrange(3), sort_target=rng.randrange(5)
        )
        nested = pb.RequestOp(request_txn=pb.TxnRequest([], [pb.RequestOp(request_range=read)]))
        delete = pb.DeleteRangeRequest(b"bulk/", b"bulk0", prev_kv=True)
        with contextlib.suppress(Failed):
            await world.api.call(host, "KV/Txn", pb.TxnRequest([], [*puts, nested]))
            await world.api.call(host, "KV/DeleteRange", delete)

    await asyncio.gather(replace_all(), replace_all())


async def maintenance(world, host, rng):
    user = choose_user(world, rng)
    hashed = admin.HashKVRequest(Requests(world, host, rng).revision())
    await world.api.call(host, "Maintenance/Status", pb.StatusRequest(), user=user)
    await world.api.call(host, "Cluster/MemberList", pb.MemberListRequest(), user=user)
    for each in (host, world.site.any_host()):
        await world.api.call(each, "Maintenance/HashKV", hashed, user=user)
    await asyncio.sleep(1)


async def probes(world, host, rng):
    await world.api.request(host, "GET", rng.choice(("/health", "/livez", "/readyz")))


@bursts
async def standby_reads(world, host, rng):
    """It must reject all but the serializable ones."""
    requests = Requests(world, host, rng)
    copy = (world.standby or world.site).any_host()
    with contextlib.suppress(Failed):
        if rng.random() < 0.05:
            await world.api.call(copy, "KV/Put", requests.put())
        read = requests.range()
        read.serializable = rng.random() < 0.95
        await world.api.call(copy, "KV/Range", read)


async def runaway(world, host, rng):
    """Fills the quota with new keys and old revisions, and rarely deletes them."""
    value = bytes(host.flags["quota-backend-bytes"] // 25)
    for key in (b"runaway/hot", b"runaway/%d" % rng.getrandbits(32)):
        await world.api.call(host, "KV/Put", pb.PutRequest(key, value))
    if rng.random() < 0.02:
        await world.api.call(
            host, "KV/DeleteRange", pb.DeleteRangeRequest(b"runaway/", b"runaway0")
        )
