"""Runs complete members with --quota-mode=recover against clients that fill the store."""

import asyncio
import contextlib
import itertools
import random
import re
import weakref
from unittest import mock

import pytest
from msgspec.structs import replace

from tests.harness.waiting import until
from tests.simulated.simulator.members.api import Failed
from tests.simulated.simulator.members.drills import restore_drill
from tests.simulated.simulator.members.full_store import (
    QUOTA_BYTES,
    delete,
    fill,
    level,
    lock,
    put,
    restart,
    simulate,
)
from tests.simulated.simulator.members.standby import check_standby
from tests.simulated.simulator.run import play
from tests.simulated.simulator.system.clock import SECOND
from vard_http._api.v3.backend.quota_recovery.reclaiming import Reclaimer
from vard_http._protobuf import administration as admin
from vard_http._protobuf import messages as pb
from vard_http._server import local_upstream
from vard_http._statemachine.mvcc.builder import StoreBuilder
from vard_http._statemachine.mvcc.keys.obsolete import ObsoleteRows
from vard_http._statemachine.mvcc.keys.past import changed_since
from vard_http._util import memory_limit
from vard_http._util.memory_limit import KEY_MEMORY_BYTES, MemoryLimit
from vard_http.raft import Raft
from vard_http.raft.messages import AppendEntries


def test_rewrites_wait_while_others_and_watchers_and_copies_notice_nothing():
    async def scenario(world):
        clock = asyncio.get_running_loop().time
        writes = 56

        async def watch(host):
            async with world.api.stream(host, "Watch/Watch", pb.WatchResponse) as stream:
                request = pb.WatchCreateRequest(b"hot", start_revision=1, prev_kv=True)
                await stream.send(pb.WatchRequest(create_request=request))
                events = 0
                while events < writes:
                    response = await stream.receive()
                    assert not response.canceled
                    events += len(response.events)

        async def rewrite():
            for _ in range(writes // 8):
                assert await put(world, b"hot", 60_000)

        await asyncio.sleep(3)
        clients = asyncio.gather(*map(watch, world.site.hosts), *(rewrite() for _ in range(8)))
        while not clients.done():
            started = clock()
            await world.ledger.write(world.site.any_host())
            assert clock() - started < 0.5
            assert all(host.replica.mvcc.size < 2.6 * QUOTA_BYTES for host in world.site.hosts)
            await asyncio.sleep(0.1)
        await clients
        await asyncio.sleep(5)
        await restore_drill(world, world.site.any_host(), world.system.stream("drill"))
        assert world.system.counts["backup restored"]
        await check_standby(world)
        assert not any("the source has compacted" in line for line in world.system.lines)

    simulate(scenario, "size=3,standby_size=1,backup_minutes=60")


def test_only_the_oldest_revisions_are_compacted_also_with_authentication():
    async def scenario(world):
        await world.site.call("Auth/UserAdd", admin.AuthUserAddRequest("root", "secret"))
        await world.site.call("Auth/UserGrantRole", admin.AuthUserGrantRoleRequest("root", "root"))
        await world.site.call("Auth/AuthEnable", admin.AuthEnableRequest())
        with contextlib.suppress(Failed):
            await put(world, b"logs in", 0)
        store = world.site.any_host().replica.mvcc
        for number in range(150):
            assert await put(world, b"hot", 10_000)
            assert min(number * 10_000, 0.88 * QUOTA_BYTES) < store.size < 1.05 * QUOTA_BYTES
            await asyncio.sleep(0.2)

    simulate(scenario, "size=1")


@pytest.mark.ci
@pytest.mark.parametrize("clients", [1, 20])
def test_only_the_prefix_that_has_grown_is_stopped_until_it_is_deleted(clients):
    async def scenario(world):
        for number in range(30):
            assert await put(world, b"/app/largest/%d" % number, 20_000)
        await fill(world, b"/app/jobs/%d/log", 4000, clients)
        assert 0.99 < await level(world) < 1.02
        for lease in (1, 2):
            assert not await put(world, b"/app/jobs/new/log", 4000)
            assert not await put(world, b"/app/jobs/0/log", 20_000)
            assert await put(world, b"/app/jobs/0/log", 4000 + 200 * lease)
            assert await put(world, b"/app/largest/new%d" % lease, 8000)
            await world.site.call("Lease/LeaseGrant", pb.LeaseGrantRequest(ID=lease, TTL=600))
            assert await put(world, b"/app/jobs/pg/leader%d" % lease, 0, lease)
            await restart(world)

        await fill(world, b"/second/%d", 4000, clients)
        assert 1.09 < await level(world) < 1.12
        for prefix in (b"/app/jobs/", b"/second/", b"/third/"):
            assert await lock(world, prefix + b"lock")
        assert await put(world, b"/app/jobs/1/log", 4200)
        await world.site.call("KV/DeleteRange", pb.DeleteRangeRequest(b"/app/jobs/", b"/app/jobs0"))
        assert await put(world, b"/app/jobs/new/log", 50_000)

    simulate(scenario)


def test_all_members_stop_a_client_that_enlarges_old_keys_also_after_a_restart():
    async def scenario(world):
        for number in range(20):
            assert await put(world, b"/runaway/%d" % number, 1)
        for number in range(50):
            assert await put(world, b"/innocent/%d" % number, 10_000)
        for number in itertools.count():
            if not await put(world, b"/runaway/%d" % (number % 20), 8000 * (1 + number // 20)):
                break
        for restarted in world.site.hosts:
            restarted.kill()
            await world.site.until_serving()
            for host in world.site.hosts:
                assert not await put(world, b"/runaway/0", 45_000, host=host)
                key = f"/innocent/{restarted.name}{host.name}".encode()
                assert await put(world, key, 3000, host=host)

    simulate(scenario)


def test_an_application_that_rewrites_its_keys_is_not_taken_for_the_runaway():
    async def scenario(world):
        for _ in range(3):
            for number in range(60):
                assert await put(world, b"/app/%d" % number, 10_000)
            await asyncio.sleep(3)
            await fill(world, b"/runaway/%d", 4000)
        assert await level(world) <= 1.05
        assert await put(world, b"/app/new", 10_000)
        metrics = await world.api.request(world.site.any_host(), "GET", "/metrics")
        assert re.findall(rb'seconds_left{.*prefix="(.*?)"', metrics) == [b"/runaway/"]

    simulate(scenario, "size=1")


@pytest.mark.ci
def test_a_runaway_that_grows_in_small_steps_stops_no_lock():
    async def scenario(world):
        for number in itertools.count():
            if not await put(world, b"/log/%d" % (number % 50), 900 * (number // 50)):
                break
            await asyncio.sleep(0.1)
        assert await level(world) <= 1.2
        for number in range(40):
            assert await lock(world, b"/log/lock%d" % number)

    simulate(scenario, "size=1", quota_backend_bytes=200_000)


def test_a_flood_of_large_rewrites_makes_no_ordinary_update_wait_for_a_compaction():
    async def scenario(world):
        clock = asyncio.get_running_loop().time
        await asyncio.gather(*(put(world, b"hot", 900_000) for _ in range(7)))
        started = clock()
        assert await put(world, b"/other/key", 2000)
        assert clock() - started < 0.3
        assert await put(world, b"hot", 900_000)
        assert clock() - started > 1  # It has waited for a compaction.

    simulate(scenario, "size=1,varied_calls=0", quota_backend_bytes=3_000_000)


def test_a_runaway_whose_keys_look_like_locks_leaves_the_reserve():
    async def scenario(world):
        await world.site.call("Lease/LeaseGrant", pb.LeaseGrantRequest(ID=1, TTL=600))
        for number in itertools.count():
            if not await put(world, b"/events/%d" % number, 900, lease=1):
                break
        assert await level(world) < 1.05
        assert await lock(world, b"/locks/a")

    simulate(scenario, "size=1", quota_backend_bytes=200_000)


@pytest.mark.ci
@pytest.mark.parametrize(
    "flags", [{"quota_backend_bytes": 30_000}, {"memory_limit_bytes": 190_000}]
)
@pytest.mark.parametrize("is_full", [False, True])
def test_a_deletion_causes_no_compaction(flags, is_full):
    async def scenario(world):
        for number in range(400 if is_full else 150):
            await put(world, b"/keys/%0120d" % number, 1)
        assert await put(world, b"/registry/secrets/a", 500)
        await asyncio.sleep(1)
        await delete(world, b"/")
        for step in range(12):
            await asyncio.sleep(2)
            assert await put(world, b"lease", 1)
            if step == 3:
                await world.site.call("KV/Compact", pb.CompactionRequest(2))
            elif step == 6:
                await restart(world)
        assert world.site.any_host().replica.mvcc.revisions.compacted == 2

    simulate(scenario, **flags)


@pytest.mark.parametrize("quota_bytes", [QUOTA_BYTES, QUOTA_BYTES // 4])
@pytest.mark.parametrize("overwrites", [0, 9, 14])
def test_a_deletion_in_a_full_store_stays_readable_while_little_is_written(overwrites, quota_bytes):
    async def scenario(world):
        for number in range(96):
            assert await put(world, b"/app/%d" % number, 10_000)
        await restart(world, **{"quota-backend-bytes": quota_bytes})
        await asyncio.sleep(1)
        for _ in range(overwrites):
            assert await put(world, b"/app/0", 10_000)
            await asyncio.sleep(6)
        revisions = world.site.any_host().replica.mvcc.revisions
        before = revisions.revision
        await delete(world, b"/app/")
        for _ in range(4):
            assert await put(world, b"lease", quota_bytes // 100)
            await asyncio.sleep(6)
        assert revisions.compacted <= before
        for _ in range(15):
            assert await put(world, b"lease", quota_bytes // 100)
            await asyncio.sleep(1)
        assert revisions.compacted > before

    simulate(scenario, "size=1")


@pytest.mark.parametrize("compacts", [False, True])
def test_a_member_that_has_not_seen_the_store_full_compacts_no_deletion(compacts):
    """One that lags applies the growth and the deletion between two looks at the size."""

    async def scenario(world):
        for _ in range(30 * compacts):
            assert await put(world, b"hot", 10_000)
        await asyncio.sleep(1)
        revisions = world.site.any_host().replica.mvcc.revisions
        with mock.patch.object(Reclaimer, "tick"):
            if compacts:
                await world.site.call("KV/Compact", pb.CompactionRequest(revisions.revision))
                await asyncio.sleep(1)
            await fill(world, b"/runaway/%d", 10_000)
            assert await put(world, b"/other/key", 30_000)
            compacted = revisions.compacted
            await delete(world, b"/")
        await asyncio.sleep(10)
        assert revisions.compacted == compacted

    simulate(scenario, "size=1")


@pytest.mark.parametrize("name_bytes", [10, 300])
def test_a_queue_stays_within_the_memory_for_keys_also_after_a_restart(name_bytes):
    limit_bytes = 150_000
    max_jobs = MemoryLimit(limit_bytes).for_keys() // (KEY_MEMORY_BYTES + name_bytes)

    async def scenario(world):
        for number in range(3 * max_jobs):
            key = b"%0*d" % (name_bytes, number)
            assert await put(world, key, 1)
            await delete(world, key)
            await asyncio.sleep(0.3)
            if number == max_jobs:
                await restart(world)
            obsolete = world.site.any_host().replica.mvcc.revisions.obsolete
            assert obsolete.deletion_count <= 1.2 * max_jobs

    simulate(scenario, "size=1", memory_limit_bytes=limit_bytes)


@pytest.mark.parametrize("live_keys", [0, 8, 10])
def test_compactions_are_large_and_leave_each_revision_for_five_seconds(live_keys):
    async def scenario(world):
        async def read_later(revision):
            await asyncio.sleep(4.9)
            await world.site.call("KV/Range", pb.RangeRequest(b"none", revision=revision))

        for number in range(live_keys):
            assert await put(world, b"/app/%d" % number, 98_000)
        revisions = world.site.any_host().replica.mvcc.revisions
        compactions = set()
        async with asyncio.TaskGroup() as reads:
            for _ in range(200):
                assert await put(world, b"hot", 10_000)
                reads.create_task(read_later(revisions.revision))
                compactions.add(revisions.compacted)
                await asyncio.sleep(0.1)
        assert 2 < len(compactions) <= 20

    simulate(scenario)


@pytest.mark.parametrize("value_bytes", [pytest.param(4000, marks=pytest.mark.ci), 1500, 20_000])
def test_a_write_waits_for_a_compaction_less_long_than_clients_do(value_bytes):
    async def scenario(world):
        clock = asyncio.get_running_loop().time
        for _ in range(80):
            started = clock()
            assert await put(world, b"hot", value_bytes)
            assert clock() - started < 2.5
            assert world.site.any_host().replica.mvcc.size < 3 * 53_248

    simulate(scenario, "size=1", quota_backend_bytes=53_248)


def test_a_gateways_write_during_its_start_makes_no_room_for_new_keys():
    """It was admitted while the mirror was still empty."""

    async def scenario(world):
        for number in range(10):
            assert await put(world, b"/legacy/%d" % number, 50_000)
        flags = {"v2-data": "v3:/legacy", "listen-vard-urls": "", "memory-limit-bytes": 600_000}
        decode_update = local_upstream._decode_update

        async def decode_late(responses, prefix):
            await asyncio.sleep(1)
            return await decode_update(responses, prefix)

        with mock.patch.object(local_upstream, "_decode_update", decode_late):
            await restart(world, **flags)
        assert not await put(world, b"/new", 1)

    simulate(scenario, "size=1", quota_mode="alarm")


def test_a_large_update_is_not_starved_by_small_ones():
    async def scenario(world):
        async def update():
            while not large.done():
                assert await put(world, b"/small/key", 1)

        assert await put(world, b"/large/key", 600_000)
        large = asyncio.gather(*(put(world, b"/large/key", 600_000) for _ in range(2)))
        await asyncio.gather(*(update() for _ in range(4)))
        assert all(await large)

    simulate(scenario, "size=1")


def test_small_keys_are_stopped_by_the_memory_limit():
    async def scenario(world):
        await fill(world, b"/small/%d", 1)
        assert 0.99 < await level(world, "memory") <= 1
        assert await level(world) < 0.1
        assert await put(world, b"/other/key", 10_000)
        for _ in range(200):
            assert await put(world, b"/small/0", 1)
        await asyncio.sleep(7)
        assert world.site.any_host().replica.mvcc.revisions.compacted > 0
        await world.site.call("KV/DeleteRange", pb.DeleteRangeRequest(b"/small/", b"/small0"))
        assert await put(world, b"/small/0", 1)

    simulate(scenario, "size=1", memory_limit_bytes=560_000)


def test_the_limit_of_a_cgroup_is_enforced_and_is_followed(monkeypatch, tmp_path):
    limit = tmp_path / "memory.max"
    limit.write_text("90000\n")
    monkeypatch.setattr(memory_limit, "_limit_files", lambda _: [limit])

    async def scenario(world):
        accepted = [await put(world, b"/small/%d" % number, 1) for number in range(200)]
        assert accepted[0]
        assert not accepted[-1]
        await asyncio.sleep(10)
        assert await level(world, "memory") > 0.99
        limit.write_text("900000\n")
        await asyncio.sleep(6)
        assert await level(world, "memory") < 0.2
        assert await put(world, b"/small/new", 1)

    simulate(scenario, "size=1", memory_limit_bytes=0)


@contextlib.contextmanager
def lagging(hosts):
    """They forward writes and hear from the leader, but get no entries, as during a snapshot."""
    rafts = [host.replica.raft for host in hosts]
    real_step = Raft.step

    def step(raft, source, message):
        if raft in rafts and isinstance(message, AppendEntries):
            log = raft.state.log
            last = {"prev_log_index": log.last_index, "prev_log_term": log.last_term}
            if message.entries or message.prev_log_index > log.last_index:
                message = replace(message, entries=(), **last)
        real_step(raft, source, message)

    with mock.patch.object(Raft, "step", step):
        yield


class Runaway:
    """Creates keys, each of which takes `share` of the quota."""

    def __init__(self, world, share):
        self._world = world
        self._numbers = itertools.count()
        self._value = bytes(round(share * QUOTA_BYTES))

    async def create(self, host):
        key = b"/run/%07d" % next(self._numbers)
        await self._world.api.call(host, "KV/Put", pb.PutRequest(key, self._value))

    async def burst(self, hosts, count):
        calls = (self.create(host) for _ in range(count) for host in hosts)
        for outcome in await asyncio.gather(*calls, return_exceptions=True):
            assert outcome is None or isinstance(outcome, Failed)


async def check_the_reserve(world):
    await asyncio.sleep(3)
    assert await level(world) > 0.95
    for host in world.site.hosts:
        assert await put(world, f"/{host.name}/key".encode(), 1000, host=host)


@pytest.mark.parametrize("size", [3, 5])
def test_members_that_lag_leave_a_reserve(size):
    async def scenario(world):
        (leader,) = world.site.leaders
        runaway = Runaway(world, 0.004)
        await runaway.burst([leader], 200)
        followers = [host for host in world.site.hosts if host is not leader][: size // 2]
        with lagging(followers):
            await runaway.burst([leader], 100)
            await runaway.burst(followers, 64)
        await check_the_reserve(world)

    simulate(scenario, f"size={size}")


@pytest.mark.parametrize(("size", "share"), [(1, 0.099), (3, 0.004), (3, 0.04), (5, 0.02)])
def test_writes_through_all_members_at_once_leave_a_reserve(size, share):
    async def scenario(world):
        await Runaway(world, share).burst(world.site.hosts, round(2 / share / size))
        await check_the_reserve(world)

    simulate(scenario, f"size={size}")


@pytest.mark.parametrize("share", [0.025, 0.003])
def test_a_small_write_does_not_wait_for_all_larger_ones_before_it(share):
    async def scenario(world):
        (host,) = world.site.hosts
        host.write_times = (20_000,)
        revisions = host.replica.mvcc.revisions
        burst = asyncio.create_task(Runaway(world, share).burst([host], int(0.5 / share)))
        await asyncio.sleep(0.1)
        before = revisions.revision
        assert await put(world, b"small", 1)
        assert revisions.get_live(b"small").created - before <= 0.08 / share
        await burst
        assert revisions.revision - before > 0.25 / share

    simulate(scenario, "size=1")


@pytest.mark.parametrize(
    ("flags", "size"),
    [({}, 10_000), ({"memory_limit_bytes": 47_000}, 1), ({"quota_mode": "alarm"}, 10_000)],
    ids=["quota", "memory", "alarm"],
)
def test_compactions_make_room_on_a_member_whose_disk_hangs(flags, size):
    async def scenario(world):
        (leader,) = world.site.leaders
        hung = next(host for host in world.hosts if host is not leader)
        fast = hung.write_times
        hung.write_times = (30 * SECOND,)
        for number in range(1, 400):
            await asyncio.sleep(0.02)
            await world.api.call(leader, "KV/Put", pb.PutRequest(b"hot", bytes(size)))
            if number % 20 == 0:
                written = await world.api.call(
                    hung, "KV/Put", pb.PutRequest(b"lease", b"v"), pb.PutResponse
                )
                hung.write_times = fast
                if "quota_mode" in flags:
                    request = pb.CompactionRequest(written.header.revision)
                    await world.api.call(leader, "KV/Compact", request)
        assert hung.replica.is_writing

    simulate(scenario, **flags)


def test_a_large_write_that_is_lost_does_not_hold_up_the_next_until_its_timeout():
    async def scenario(world):
        follower = next(host for host in world.site.hosts if host not in world.site.leaders)
        with mock.patch.object(Raft, "propose", return_value=True):
            lost = asyncio.create_task(Runaway(world, 0.1).burst([follower], 1))
            await asyncio.sleep(1)
        await world.api.call(follower, "KV/Put", pb.PutRequest(b"next"))
        assert not lost.done()
        await lost

    simulate(scenario)


def test_a_small_write_outlasts_a_sweep_that_other_members_writes_outrun():
    async def scenario(world):
        (leader,) = world.site.leaders
        slow = next(host for host in world.hosts if host is not leader)
        real_take = ObsoleteRows.take_droppable

        def take_droppable(rows, *arguments):
            is_slow = rows is slow.replica.mvcc.revisions.obsolete
            return ([], False) if is_slow else real_take(rows, *arguments)

        with mock.patch.object(ObsoleteRows, "take_droppable", take_droppable):
            for _ in range(800):
                await asyncio.sleep(0.01)
                await world.api.call(leader, "KV/Put", pb.PutRequest(b"hot", b"v"))
            await world.api.call(slow, "KV/Put", pb.PutRequest(b"lease", b"v"))
            await world.api.call(slow, "Lease/LeaseGrant", pb.LeaseGrantRequest(TTL=600))

    simulate(scenario, memory_limit_bytes=94_000)


def test_a_snapshot_that_pauses_the_sweep_stops_no_other_prefix():
    async def scenario(world):
        for number in range(100):
            assert await put(world, b"/a/%d" % number, 1)
        assert await level(world, "memory") > 0.8
        with world.site.any_host().replica.v3.pause_sweeping():
            for _ in range(100):
                assert await put(world, b"/a/0", 1)
            assert await put(world, b"/other/key", 1)
            await world.site.call("Lease/LeaseGrant", pb.LeaseGrantRequest(TTL=600))

    simulate(scenario, "size=1", memory_limit_bytes=94_000)


@pytest.mark.parametrize("mode", ["recover", "alarm"])
@pytest.mark.parametrize("seed", range(6))
def test_the_index_never_holds_more_keys_than_fit_and_writes_resume(seed, mode):
    """tests/e2e/memory/test_v3_memory.py does the same under a real limit."""
    rng = random.Random(seed)
    limit_bytes = 150_000
    max_keys = MemoryLimit(limit_bytes).for_keys() // (KEY_MEMORY_BYTES + 10)
    numbers = itertools.count()

    async def create(world, count):
        """Returns how many of the keys were accepted."""
        created = 0
        for _ in range(count):
            with contextlib.suppress(Failed):
                created += await put(world, b"/run/%05d" % next(numbers), 1)
            revisions = world.site.any_host().replica.mvcc.revisions
            held = sum(1 for _ in changed_since(revisions, b"", None, 0))
            assert held <= 1.25 * max_keys
        return created

    async def compact(world):
        latest = await world.site.call("KV/Range", pb.RangeRequest(b"none"))
        with contextlib.suppress(Failed):
            await world.site.call("KV/Compact", pb.CompactionRequest(latest.header.revision))

    async def scenario(world):
        for _ in range(5):
            await create(world, rng.choice((max_keys // 3, max_keys + 10)))
            await delete(world, rng.choice((b"/run/", b"/run/00")))
            if rng.random() < 0.5:
                await compact(world)
            if rng.random() < 0.5:
                await restart(world)
        await delete(world, b"/run/")
        await create(world, 1)
        if mode == "alarm":
            await compact(world)
            await asyncio.sleep(1)
        assert await create(world, max_keys // 2) >= max_keys // 2 - 1

    simulate(scenario, "size=1", memory_limit_bytes=limit_bytes, quota_mode=mode)


def test_a_follower_applies_no_new_keys_while_its_sweep_is_behind():
    async def scenario(world):
        (leader,) = world.site.leaders
        slow = next(host for host in world.hosts if host is not leader)
        revisions = slow.replica.mvcc.revisions
        with slow.replica.v3.pause_sweeping():
            for prefix in (b"/a/", b"/b/"):
                for number in range(100):
                    assert await put(world, prefix + b"%d" % number, 1, host=leader)
                    await asyncio.sleep(0.1)
                    assert sum(1 for _ in changed_since(revisions, b"", None, 0)) < 150
                await world.api.call(
                    leader, "KV/DeleteRange", pb.DeleteRangeRequest(b"/a/", b"/a0")
                )
        await asyncio.sleep(5)
        assert slow.replica.machine.digest() == leader.replica.machine.digest()

    simulate(scenario, memory_limit_bytes=94_000)


@pytest.mark.parametrize("names", [1, 30])
def test_a_key_that_is_deleted_again_and_again_takes_memory_once(names):
    async def scenario(world):
        for number in range(300):
            key = b"/slot/%02d" % (number % names)
            assert await put(world, key, 1)
            await delete(world, key)
            if number == 200:
                await restart(world)
        assert world.site.any_host().replica.key_memory.level < 0.3

    simulate(scenario, "size=1", memory_limit_bytes=94_000, quota_mode="alarm")


async def overfill_with_deleted_keys(world):
    """Runs a queue whose transactions are never rejected, as each also deletes, and compacts."""
    for number in range(160):
        operations = [
            pb.RequestOp(request_put=pb.PutRequest(b"/job/%d" % (number + 1))),
            pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(b"/job/%d" % number)),
        ]
        response = await world.site.call("KV/Txn", pb.TxnRequest(success=operations))
    await world.site.call("KV/Compact", pb.CompactionRequest(response.header.revision))
    await asyncio.sleep(1)


def test_the_only_member_serves_while_a_download_keeps_it_from_freeing_deleted_keys():
    async def scenario(world):
        with world.site.any_host().replica.v3.pause_sweeping():
            await overfill_with_deleted_keys(world)
            assert await put(world, b"/job/160", 1)
            assert not await put(world, b"/new", 1)

    simulate(scenario, "size=1", memory_limit_bytes=94_000, quota_mode="alarm")


@pytest.mark.parametrize("mode", ["alarm", "recover"])
def test_a_download_stops_no_member_whose_data_exceeded_the_limit_at_its_start(mode):
    async def scenario(world):
        for number in range(200):
            assert await put(world, b"/%d/%d" % (number % 10, number), 1)
        await restart(world, **{"memory-limit-bytes": 94_000})
        await asyncio.sleep(2)
        (leader,) = world.site.leaders
        assert leader.replica.key_memory.level > 1.5
        with leader.replica.v3.pause_sweeping():
            await delete(world, b"/0/")
            response = await world.site.call("KV/Put", pb.PutRequest(b"/1/1"))
            await world.site.call("KV/Compact", pb.CompactionRequest(response.header.revision))
            await asyncio.sleep(1)
            assert await put(world, b"/1/1", 0, host=leader)

    simulate(scenario, quota_mode=mode)


@pytest.mark.parametrize("is_download", [False, True])
def test_a_member_that_waits_for_its_sweep_aborts_reads_or_says_why_it_waits(is_download):
    async def scenario(world):
        (leader,) = world.site.leaders
        reader = leader.replica.mvcc.revisions.readers.open(1)
        reader.evictable = not is_download
        await overfill_with_deleted_keys(world)
        if is_download:
            assert any("until deleted keys are freed" in line for line in world.system.lines)
            reader.close()
        assert await put(world, b"/job/160", 1, host=leader)

    simulate(scenario, memory_limit_bytes=94_000, quota_mode="alarm")


@pytest.mark.parametrize("old_keys", [10, 100])
def test_a_snapshot_is_indexed_beside_the_old_keys_only_if_both_fit(old_keys):
    async def scenario(world):
        *others, absent = world.site.hosts
        for number in range(old_keys):
            assert await put(world, b"/a/%d" % number, 1)
        await asyncio.sleep(1)
        absent.stop()
        await world.site.until_serving(others)
        assert await lock(world, b"/lock")
        for _ in range(100):
            assert await put(world, b"/a/0", 1, host=others[0])
        load_index = StoreBuilder.load_index
        remaining = []

        def load_and_look(builder):
            remaining.append(old())
            load_index(builder)

        absent.start()
        with mock.patch.object(StoreBuilder, "load_index", load_and_look):
            await until(lambda: absent.replica)
            old = weakref.ref(absent.replica.mvcc.revisions)
            await world.site.until_serving(world.hosts)
            await asyncio.sleep(3)
        assert absent.replica.mvcc.revisions is not old()
        assert remaining == ([None] if old_keys == 100 else [])
        assert absent.replica.machine.digest() == others[0].replica.machine.digest()

    choices = "size=3,varied_calls=0,catch_up_entries=1"
    simulate(scenario, choices, memory_limit_bytes=94_000, snapshot_count=20)


def test_a_stalled_read_is_aborted_before_it_holds_all_memory():
    async def scenario(world):
        reader = world.site.any_host().replica.mvcc.revisions.readers.open(1)
        for number in range(400):
            await asyncio.sleep(0.02)
            assert await put(world, b"hot", 1)
            assert reader.is_open or number > 40
        await asyncio.sleep(7)
        assert not reader.is_open

    simulate(scenario, "size=1", memory_limit_bytes=47_000)


def test_a_store_far_beyond_its_quota_serves_updates_and_recovers_by_a_deletion():
    async def scenario(world):
        lease = await world.site.call("Lease/LeaseGrant", pb.LeaseGrantRequest(TTL=600))
        await fill(world, b"/app/%d", 10_000)
        await restart(world, **{"quota-backend-bytes": QUOTA_BYTES // 4})
        renewal = await world.site.call("Lease/LeaseKeepAlive", pb.LeaseKeepAliveRequest(lease.ID))
        assert renewal.TTL == 600
        assert (await world.site.call("KV/Range", pb.RangeRequest(b"/app/0"))).kvs
        assert await put(world, b"/app/0", 10_000)
        assert not await put(world, b"/other/key", 10_000)
        await delete(world, b"/app/")
        assert await put(world, b"/other/key", 10_000)

    simulate(scenario, "size=1")


def test_the_flag_that_the_alarm_names_ends_the_outage_after_a_disarm():
    async def scenario(world):
        for host in world.hosts:
            host.write_times = (20_000,)
        while await put(world, b"hot", 100_000):
            pass
        listed = await world.site.call("Maintenance/Alarm", pb.AlarmRequest(), pb.AlarmResponse)
        assert listed.alarms
        assert not await put(world, b"small", 1)
        assert any("--quota-mode=recover" in line for line in world.system.lines)
        await restart(world, **{"quota-mode": "recover"})
        await asyncio.sleep(1)
        assert not await put(world, b"small", 1), "a restart must keep an operator's alarm too"
        await world.site.disarm(pb.AlarmType.NOSPACE)
        assert await put(world, b"hot", 100_000)

    simulate(scenario, quota_mode="alarm")


@pytest.mark.parametrize("seed", range(2))
def test_the_properties_hold_in_a_full_store_with_faults(seed):
    profile = (
        "members:size=3,standby_size=1,backup_minutes=1,quota_bytes=200000,request_ms=25,"
        "fault_ms=2000,budget_percent=10,kill,split,v3_watches,lease_holders"
    )
    assert play(profile, seed, 1000).committed


@pytest.mark.parametrize(("limit_mib", "factor"), [(-1, 4), (256, 1), (1024, 2), (8192, 4)])
def test_a_small_memory_limit_shortens_the_backlog_of_a_follower_that_lags(limit_mib, factor):
    async def scenario(world):
        return world.site.any_host().replica.raft.state.settings.catch_up_factor

    assert simulate(scenario, "size=1", memory_limit_bytes=max(-1, limit_mib << 20)) == factor
