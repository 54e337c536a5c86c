"""Cases after which a standby must have its source's keys, leases and compactions."""

import asyncio
from unittest import mock

from msgspec.structs import replace

from tests.simulated.simulator.durability import require
from tests.simulated.simulator.members import nemesis
from tests.simulated.simulator.members.api import PASSWORD
from tests.simulated.simulator.members.clients.history import check_past
from tests.simulated.simulator.members.host import STAGED
from tests.simulated.simulator.members.oracle.standby import check_metrics, differences
from tests.simulated.simulator.members.standby import link
from tests.simulated.simulator.members.standby.following import SMALL_MESSAGE_BYTES
from tests.simulated.simulator.system.clock import SECOND
from vard_http._protobuf import administration as admin
from vard_http._protobuf import messages as pb
from vard_http._standby import reconciler, session, spool
from vard_http._standby.local import LocalCopy
from vard_http._statemachine.mvcc.standby import commands


def long_txn(rng, lease=0, *, leased=5):
    """With `small_buffers`, its revision needs several entries. The last keys get the lease."""
    puts = [pb.PutRequest(b"long/%d" % number, rng.randbytes(4)) for number in range(5)]
    for put in puts[-leased:]:
        put.lease = lease
    return pb.TxnRequest([], [pb.RequestOp(request_put=each) for each in puts])


_DELETE_LONG = pb.DeleteRangeRequest(b"long/", b"long0")


async def _write_every_kind(drill):
    """Keys are created, changed, deleted and created again, with leases that come and go."""
    kept = await drill.grant()
    ended = await drill.grant()
    await drill.send(
        pb.DeleteRangeRequest(b"old/deleted"),
        pb.DeleteRangeRequest(b"old/created again"),
        pb.PutRequest(b"old/created again", lease=kept),
        pb.PutRequest(b"old/changed", b"new", ended),
        pb.PutRequest(b"old/changed", b"newer"),
        long_txn(drill.rng, ended),
        pb.LeaseRevokeRequest(ended),
        long_txn(drill.rng, kept),
    )
    await drill.write(4)


async def _put_old_keys(drill):
    names = (b"deleted", b"created again", b"changed", b"kept")
    await drill.send(*(pb.PutRequest(b"old/" + name, b"old") for name in names))
    await drill.until_equal()


async def follow(drill):
    with drill.without_warnings():
        await _put_old_keys(drill)
        await _write_every_kind(drill)
        await drill.send(_DELETE_LONG)
        await drill.write(20)
        await drill.compare_values()
        await drill.ask("verify")
    latest = drill.state.latest
    await check_past(drill.world, drill.leader, latest, drill.rng)


async def fall_behind(drill):
    """The watch goes to a file, repeatedly, and in the end finds no room there."""
    with drill.without_warnings():
        for file_bytes in (1 << 30, 1 << 30, 200):
            with mock.patch.object(spool, "_MAX_FILE_BYTES", file_bytes):
                with mock.patch.object(drill.leader, "write_times", (SECOND // 50,)):
                    for number in range(12):
                        await drill.send(pb.PutRequest(b"spooled", bytes(40 + number)))
                        await asyncio.sleep(0.003)
                    await drill.compact()
                    await drill.ask("status")
                await drill.until_equal()
    await drill.compare_values()


async def catch_up(drill):
    """etcd's watch omits the deletions of a revision at which it has compacted."""
    for is_large in (False, True):
        with drill.sized(is_large=is_large):
            for is_compacted in (False, True):
                await drill.send(long_txn(drill.rng), pb.DeleteRangeRequest(b"long/1", b"long/3"))
                await drill.until_equal()
                async with drill.paused():
                    if is_compacted:
                        await drill.compact()
                    await drill.send(_DELETE_LONG, pb.PutRequest(b"long/1"))
                    await drill.write(3)
                await drill.until_equal()
    async with drill.paused():
        await _write_every_kind(drill)
    await drill.compare_values()


async def seed_again(drill):
    """The snapshot must bring the leases and accounts too, before any poll."""
    await _put_old_keys(drill)
    async with drill.paused():
        await _write_every_kind(drill)
        await drill.compact()
        await drill.send(pb.DeleteRangeRequest(b"old/kept"), pb.PutRequest(b"old/kept"))
        await drill.send(admin.AuthRoleAddRequest(f"seeded-{drill.state.latest.number}"))
        await drill.grant()
        seeded = drill.world.spawn(drill.world.moments.until("seeded", seconds=5))
    require(await seeded, "the_standby_keeps_following", "it loads no snapshot")
    found = drill.leader.replica.mvcc
    ttls = {each.id: each.ttl for each in found.leases}
    is_exact = all(ttls.get(name) == each.ttl for name, each in drill.state.leases.items())
    different = {*differences(drill.world, drill.leader.replica)} - {"leases"}
    require(is_exact and not different, "the_standby_is_exact", different or ttls)
    await drill.compare_values()


async def write_while_seeding(drill):
    """The watch overlaps the snapshot, which is damaged at first."""
    damaged = []

    def damage_once(response):
        if damaged or b"undamaged" not in response.blob:
            return response
        damaged.append(response)
        return replace(response, blob=bytes(response.blob).replace(b"undamaged", b"a mistake"))

    with link.altering(admin.SnapshotResponse, damage_once):
        with link.delaying(admin.SnapshotRequest) as snapshot:
            async with drill.paused():
                await drill.send(pb.PutRequest(b"seeded", b"undamaged"))
                await drill.write(2)
                await drill.compact()
            await snapshot.begun()
            await drill.write(3)
        with link.delaying(admin.SnapshotRequest) as snapshot:
            await snapshot.begun()
            await drill.write(3)
        await drill.write(3)
        await drill.compare_values()


async def interrupt_staging(drill):
    """Staged rows stay invisible, and must not be in the way of the next attempt."""
    world = drill.world
    for needs_snapshot, interrupt in zip(
        (False, True), drill.rng.sample((nemesis.kill, _reset_connections), 2), strict=True
    ):
        async with drill.paused():
            await drill.send(long_txn(drill.rng, await drill.grant()), _DELETE_LONG)
            await drill.send(long_txn(drill.rng))
            if needs_snapshot:
                await drill.compact()
            staged = world.spawn(world.moments.until(STAGED, seconds=5))
        await interrupt(world, await staged or drill.leader, drill.rng)
        await drill.start(drill.standby)
        await drill.compare_values()


async def _reset_connections(world, host, rng):
    nemesis.reset_peer_connections(world, host)


async def overload_watch(drill):
    await drill.send(pb.PutRequest(b"huge", bytes(SMALL_MESSAGE_BYTES)))
    await drill.send(pb.DeleteRangeRequest(b"huge"))
    await drill.until_equal()
    await drill.compact()


async def lose_events(drill):
    """The watch skips a revision, is cancelled, or delivers nothing more."""
    for replacement, later_writes in ((None, 1), (pb.WatchResponse(canceled=True), 0), (None, 0)):
        with mock.patch.object(session, "STALL_SECONDS", 0.5):
            with link.altering(pb.WatchResponse, lambda _, instead=replacement: instead):
                await drill.send(pb.PutRequest(b"wakes the watch"))
                await asyncio.sleep(0.02)
                await drill.send(pb.PutRequest(b"lost", drill.rng.randbytes(4)))
                await asyncio.sleep(0.02)
            for _ in range(later_writes):
                await drill.write(0)
            await drill.until_equal()
    await drill.compare_values()


async def change_leases(drill):
    """No event reports a lease without keys, or an ID that is granted again."""
    leases = [await drill.grant() for _ in range(4)]
    await drill.send(pb.PutRequest(b"leased", lease=leases[0]))
    await drill.until_equal()
    with mock.patch.object(reconciler, "_RECHECKED_LEASES", 0):
        await drill.grant_again(leases[0])
        await drill.until_equal()
    with mock.patch.object(reconciler, "_RECHECKED_LEASES", 100):
        await drill.grant_again(leases[1])
        await drill.until_equal()
    with link.delaying(pb.LeaseLeasesRequest) as listing:
        await listing.begun()
        await drill.send(pb.PutRequest(b"leased", lease=await drill.grant()))
    await drill.send(*map(pb.LeaseRevokeRequest, list(drill.state.leases)))
    await drill.until_equal()


async def lose_contact(drill):
    """Nothing expires on the standby, and its lag grows, also across a restart."""
    lease = await drill.send(pb.LeaseGrantRequest(1))
    await drill.send(pb.PutRequest(b"expires", lease=lease.ID))
    await drill.until_equal()
    revision = drill.state.latest.number
    with link.cut_off(drill.world, drill.source.hosts):
        await drill.write(0)
        await asyncio.sleep(lease.TTL + 1)
        for _ in range(2):
            status = await drill.ask("status")
            require(status["revision"] == revision, "the_standby_is_exact", status)
            metrics = await drill.world.api.request(drill.leader, "GET", "/metrics")
            check_metrics(metrics, status)
            drill.standby.stop()
            await drill.start(drill.standby)
    await drill.until_equal(seconds=10)


async def lag_behind(drill):
    """The standby sees the source's revision, but gets none of its events."""
    with link.altering(pb.WatchResponse, lambda _: None):
        for _ in range(2):
            await drill.write(0)
            await asyncio.sleep(0.7)
        with (
            mock.patch("vard_http._standby.status.MAX_HEALTHY_LAG_SECONDS", 0.5),
            mock.patch("vard_http._standby.preconditions.MAX_LAG_SECONDS", 0.5),
        ):
            await drill.write(0)
            await asyncio.sleep(0.7)
            status = await drill.ask("status")
            await drill.require_refusal("fence")
    is_true = status["source_revision"] == drill.state.latest.number and not status["healthy"]
    require(is_true, "status_is_true", status)
    await drill.write(0)
    await drill.until_equal()


async def lag_over_a_slow_link(drill):
    """The source gets a write while its earlier response is on the way."""
    distances = {host.address: SECOND // 3 for host in drill.source.hosts}
    with (
        mock.patch.object(drill.world.system.network, "distances", distances),
        link.altering(pb.WatchResponse, lambda _: None),
    ):
        await asyncio.sleep(drill.rng.uniform(1, 2))
        await drill.write(0)
        await drill.write(0)
        await drill.ask("status")
    await drill.write(0)
    await drill.until_equal()


async def commit_late(drill):
    proposed = []
    propose = LocalCopy.propose

    def record(local, command):
        proposed.append(command)
        return propose(local, command)

    with mock.patch.object(LocalCopy, "propose", record):
        await drill.send(long_txn(drill.rng), pb.PutRequest(b"late"))
        await drill.until_equal()
        await drill.ask("pause")
    await drill.ask("resume")
    await drill.write(0)
    await drill.until_equal()
    store = drill.leader.replica.mvcc
    revision = store.revisions.revision
    await drill.require_no_effect(
        *(each for each in proposed if hasattr(each, "after") or hasattr(each, "state")),
        commands.Promote(revision - 1, store.standby.serial),
        commands.Promote(revision, store.standby.serial - 1),
        commands.Compact(revision + 1),
    )
    await drill.compare_values()


async def compact_before_watch(drill):
    """The standby has decided that it needs no snapshot, which is then no longer true."""
    with link.delaying(pb.WatchRequest, lambda each: each.create_request.range_end) as watching:
        async with drill.paused():
            await drill.send(long_txn(drill.rng), _DELETE_LONG)
        await watching.begun()
        await drill.compact()
    await drill.compare_values()


async def postpone_snapshot(drill):
    """The standby must not claim to have what only a snapshot can bring."""
    with link.filling_quota():
        await drill.send(admin.AuthUserAddRequest("postponed", PASSWORD))
        await drill.until_status("status_is_true", healthy=False)
        await drill.require_refusal("fence")
        await drill.write(0)
        await drill.until_status("status_is_true", revision=drill.state.latest.number)
        await drill.until_status("status_is_true", 0, healthy=False)
        async with drill.paused():
            await drill.write(0)
            await drill.compact()
        await drill.until_status("status_is_true", state="seeding", healthy=False)
    await drill.ask("resume")
    await drill.until_equal()


async def start_again(drill):
    """A new standby has nothing to promote, and must then get all that the source has by now."""
    await drill.send(pb.PutRequest(b"leased", lease=await drill.grant()))
    with link.delaying(admin.SnapshotRequest) as snapshot:
        for host in drill.standby.hosts:
            host.set_disk({})
        await drill.start(drill.standby)
        await snapshot.begun()
        await drill.until_status("status_is_true", 0, state="seeding", healthy=False)
        drill.source.stop()
    await drill.require_refusal("force")
    with link.delaying(admin.HashKVRequest) as verification:
        await drill.start(drill.source)
        await verification.begun()
        drill.standby.stop()
    await drill.write(0)
    drill.source.stop()
    await asyncio.sleep(1.3)
    await drill.start(drill.standby)
    await drill.ask("status")  # No verification gives a bound for its lag.
    await drill.start(drill.source)
    await drill.compare_values()


FUNCTIONS = (
    compact_before_watch,
    postpone_snapshot,
    start_again,
    follow,
    fall_behind,
    catch_up,
    seed_again,
    write_while_seeding,
    interrupt_staging,
    overload_watch,
    lose_events,
    change_leases,
    lose_contact,
    lag_behind,
    lag_over_a_slow_link,
    commit_late,
)
