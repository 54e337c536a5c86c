"""Clients of the other features. Each function is one round, on one member that serves.

A seed runs only some of them. Where a round checks nothing itself, the members must still end in
the same state, and log no exception.
"""

import asyncio
import contextlib
import json
from base64 import b64encode

from tests.simulation.durability import require
from tests.simulation.members.api import Failed
from vard_http.pb import administration as admin
from vard_http.pb import messages as pb
from vard_http.pb.protobuf import decode

ACCOUNTS = [b"account/%d" % number for number in range(8)]
ALL = b"\0"  # As a key and a range's end, it selects every key.


def _put(key, value, **options):
    return pb.RequestOp(request_put=pb.PutRequest(key, value, **options))


async def transfers(world, host, rng):
    """Moves an amount between accounts. Every read, even a stale one, must see a sum of 0."""
    everything = pb.RangeRequest(b"account/", b"account0", serializable=rng.random() < 0.5)
    reply = await world.api.call(host, "KV/Range", everything, pb.RangeResponse)
    kvs = [decode(pb.KeyValue, kv) for kv in reply.kvs]
    balances = dict.fromkeys(ACCOUNTS, 0) | {kv.key: int(kv.value) for kv in kvs}
    require(not sum(balances.values()), "transactions_are_atomic", balances)
    unchanged = pb.Compare(
        result=pb.CompareResult.LESS,
        target=pb.CompareTarget.MOD,
        key=b"account/",
        range_end=b"account0",
        mod_revision=reply.header.revision + 1,
    )
    source, target = rng.sample(ACCOUNTS, 2)
    balances[source] -= 7
    balances[target] += 7
    puts = [_put(key, b"%d" % balance) for key, balance in balances.items()]
    await world.api.call(host, "KV/Txn", pb.TxnRequest([unchanged], puts))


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
            reply = await world.api.call(host, "KV/DeleteRange", delete, pb.DeleteRangeResponse)
            require(reply.deleted in (0, len(puts)), "transactions_are_atomic", reply.deleted)

    await asyncio.gather(replace_all(), replace_all())


async def watches(world, host, rng):
    """Reads the latest revisions and the next ones, and expects no gap."""
    replica = host.replica
    current = (await world.api.call(host, "KV/Range", pb.RangeRequest(b"k"))).header.revision
    seen = max(1, current - rng.randrange(10))
    create = pb.WatchCreateRequest(ALL, ALL, seen + 1, prev_kv=rng.random() < 0.5)
    if create.start_revision == replica.mvcc.revisions.bumped_to:
        seen += 1  # A forced promotion jumps to this revision, which has no event.
    async with world.api.stream(host, "Watch/Watch", pb.WatchResponse) as watch:
        await watch.send(pb.WatchRequest(create_request=create))
        await watch.send(pb.WatchRequest(progress_request=pb.WatchProgressRequest()))
        async for response in watch:
            for event in response.events:
                revision = decode(pb.KeyValue, decode(pb.Event, event).kv).mod_revision
                require(revision in (seen, seen + 1), "watch_complete", f"{revision} after {seen}")
                seen = revision
            if response.canceled:
                return
            if seen > current + 5:
                cancel = pb.WatchCancelRequest(response.watch_id)
                await watch.send(pb.WatchRequest(cancel_request=cancel))


async def locks(world, host, rng):
    """A lock's key must exist for as long as its lease is certain to."""
    api = world.api
    clock = asyncio.get_running_loop().time
    member = host.member
    ttl = 3
    lease = await api.call(
        host, "Lease/LeaseGrant", pb.LeaseGrantRequest(ttl), pb.LeaseGrantResponse
    )
    request = admin.LockRequest(b"lock", lease.ID)
    lock = await api.call(host, "v3lockpb.Lock/Lock", request, admin.LockResponse)
    for _ in range(rng.randrange(4)):
        sent_at = clock()
        renewal = pb.LeaseKeepAliveRequest(lease.ID)
        renewed = await api.call(host, "Lease/LeaseKeepAlive", renewal, pb.LeaseKeepAliveResponse)
        await asyncio.sleep(rng.uniform(0, 2))
        found = await api.call(host, "KV/Range", pb.RangeRequest(lock.key), pb.RangeResponse)
        is_certain = renewed.TTL > 0 and clock() - sent_at < 0.9 * ttl and world.has_good_clocks
        if is_certain and host.member is member:
            require(found.count, "lease_lives", lease.ID)
    await api.call(host, "Lease/LeaseTimeToLive", pb.LeaseTimeToLiveRequest(lease.ID, keys=True))
    await api.call(host, "Lease/LeaseLeases", pb.LeaseLeasesRequest())
    if rng.random() < 0.7:
        await api.call(host, "v3lockpb.Lock/Unlock", admin.UnlockRequest(lock.key))
        await api.call(host, "Lease/LeaseRevoke", pb.LeaseRevokeRequest(lease.ID))


async def v2_keys(world, host, rng):
    key = "/".join(rng.choices("ab", k=rng.randint(1, 3)))
    method, query = rng.choice(
        (
            ("PUT", "value=1"),
            ("PUT", "value=2&ttl=1"),
            ("PUT", "value=2&prevValue=1"),
            ("PUT", "value=1&prevExist=false"),
            ("PUT", "refresh=true&ttl=2&prevExist=true"),
            ("PUT", "dir=true&ttl=2"),
            ("POST", "value=1"),
            ("DELETE", "recursive=true"),
            ("DELETE", "prevValue=1"),
            ("GET", "recursive=true&sorted=true"),
        )
    )
    await world.api.request(host, method, f"/v2/keys/tree/{key}?{query}", allow=(403, 404, 412))


async def v2_watches(world, host, rng):
    member = host.member
    written = json.loads(await world.api.request(host, "PUT", "/v2/keys/watched", "value=1"))
    index = written["node"]["modifiedIndex"]
    target = f"/v2/keys/?wait=true&recursive=true&waitIndex={index}"
    event = await world.api.request(host, "GET", target)
    if event and host.member is member:
        require(json.loads(event)["node"] == written["node"], "watch_complete", event)
    await world.api.request(host, "GET", "/v2/keys/?wait=true&recursive=true")


async def accounts(world, host, rng):
    permission = admin.Permission(rng.randrange(3), b"a", b"b")
    method, request = rng.choice(
        (
            ("UserAdd", admin.AuthUserAddRequest("user", "password")),
            ("UserChangePassword", admin.AuthUserChangePasswordRequest("user", "other")),
            ("UserGrantRole", admin.AuthUserGrantRoleRequest("user", "role")),
            ("UserRevokeRole", admin.AuthUserRevokeRoleRequest("user", "role")),
            ("UserGet", admin.AuthUserGetRequest("user")),
            ("UserDelete", admin.AuthUserDeleteRequest("user")),
            ("RoleAdd", admin.AuthRoleAddRequest("role")),
            ("RoleGrantPermission", admin.AuthRoleGrantPermissionRequest("role", permission)),
            ("RoleRevokePermission", admin.AuthRoleRevokePermissionRequest("role", b"a", b"b")),
            ("RoleGet", admin.AuthRoleGetRequest("role")),
            ("RoleDelete", admin.AuthRoleDeleteRequest("role")),
        )
    )
    await world.api.call(host, f"Auth/{method}", request)


async def json_gateway(world, host, rng):
    key = b64encode(b"json").decode()
    put = {"key": key, "value": b64encode(rng.randbytes(rng.choice((1, 9000)))).decode()}
    await world.api.request(host, "POST", "/v3/kv/put", put)
    await world.api.request(host, "POST", "/v3/kv/txn", {"success": [{"request_put": put}]})
    await world.api.request(host, "POST", "/v3/kv/range", {"key": key})
    await world.api.request(host, "POST", "/vard/history", {"key": key})


async def maintenance(world, host, rng):
    await world.api.call(host, "Maintenance/Status", pb.StatusRequest())
    await world.api.call(host, "Maintenance/HashKV", admin.HashKVRequest())
    await world.api.request(host, "GET", "/health")
    async with world.api.stream(host, "Maintenance/Snapshot", admin.SnapshotResponse) as snapshot:
        await snapshot.send(admin.SnapshotRequest(), last=True)
        async for _ in snapshot:
            await asyncio.sleep(rng.uniform(0, 0.2))
    await asyncio.sleep(2)


async def runaway(world, host, rng):
    """Fills the quota with new keys and old revisions, and rarely deletes them."""
    value = bytes(host.flags["quota-backend-bytes"] // 25)
    for key in (b"runaway/hot", b"runaway/%d" % rng.getrandbits(32)):
        await world.api.call(host, "KV/Put", pb.PutRequest(key, value))
    if rng.random() < 0.02:
        await world.api.call(
            host, "KV/DeleteRange", pb.DeleteRangeRequest(b"runaway/", b"runaway0")
        )


WORKLOADS = (
    transfers,
    bulk_writes,
    watches,
    locks,
    v2_keys,
    v2_watches,
    accounts,
    json_gateway,
    maintenance,
)
