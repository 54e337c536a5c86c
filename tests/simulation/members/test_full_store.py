"""Runs complete members with --quota-mode=recover against clients that fill the store."""

import asyncio
import contextlib
import itertools
import re
from unittest import mock

import pytest
from msgspec.structs import replace

from tests.simulation.members.api import Failed
from tests.simulation.members.drills import restore_drill
from tests.simulation.members.run import simulated_world
from tests.simulation.members.standby import check_standby
from tests.simulation.members.takeover import take_over
from tests.simulation.run import play
from tests.simulation.schedule import Schedule
from tests.simulation.system.clock import SECOND
from vard_http.pb import administration as admin
from vard_http.pb import messages as pb
from vard_http.raft import Raft
from vard_http.raft.messages import AppendEntries
from vard_http.statemachine.mvcc.keys.obsolete import ObsoleteRows

QUOTA_BYTES = 1_000_000
CALM = (
    "budget_percent=0,append_bytes=1000000,skew_percent=0,election_ms=1000,snapshot_count=9999,"
    f"counts_as_large=0,quota_bytes={QUOTA_BYTES},slow_disk"
)


def simulate(scenario, choices="size=3", **flags):
    async def main(world):
        if world.choices.backup_minutes:
            world.start_oracle()
        for host in world.hosts:
            host.flags["auto-compaction-retention"] = "0"
            host.flags |= {name.replace("_", "-"): value for name, value in flags.items()}
            host.start()
        await world.site.until_serving(world.hosts)
        await scenario(world)
        assert not any(host.replica.mvcc.alarms.raised for host in world.hosts)

    with simulated_world(f"members:{CALM},{choices}", 0, Schedule()) as (world, run):
        run(main(world))


async def put(world, key, size, lease=0):
    """Returns False if there is no space."""
    try:
        await world.site.call("KV/Put", pb.PutRequest(key, bytes(size), lease))
    except Failed as error:
        if "database space exceeded" not in str(error):
            raise
        return False
    return True


async def fill(world, pattern, size, clients=1):
    numbers = itertools.count()

    async def client():
        while await put(world, pattern % next(numbers), size):
            pass

    await asyncio.gather(*(client() for _ in range(clients)))


async def level(world, limit="quota"):
    await asyncio.sleep(0.5)
    metrics = (await world.api.request(world.site.any_host(), "GET", "/metrics")).decode()
    return float(re.search(rf'vard_live_data_ratio{{limit="{limit}"}} (.*)', metrics)[1])


async def restart(world, **flags):
    world.site.stop()
    for host in world.site.hosts:
        host.flags |= flags
    world.site.start()
    await world.site.until_serving()


def test_rewrites_wait_while_others_and_watchers_and_copies_notice_nothing():
    async def scenario(world):
        clock = asyncio.get_running_loop().time
        writes = 40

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
            assert all(host.replica.mvcc.size <= QUOTA_BYTES for host in world.site.hosts)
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
            assert min(number * 10_000, 0.7 * QUOTA_BYTES) < store.size < 0.95 * QUOTA_BYTES
            await asyncio.sleep(0.2)

    simulate(scenario, "size=1")


@pytest.mark.parametrize("clients", [1, 20])
def test_only_the_prefix_that_has_grown_is_stopped_until_it_is_deleted(clients):
    async def scenario(world):
        for number in range(30):
            assert await put(world, b"/app/largest/%d" % number, 20_000)
        await fill(world, b"/app/jobs/%d/log", 4000, clients)
        assert 0.84 < await level(world) < 0.87
        for lease in (1, 2):
            assert not await put(world, b"/app/jobs/new/log", 4000)
            assert not await put(world, b"/app/jobs/0/log", 20_000)
            assert await put(world, b"/app/jobs/0/log", 4000 + 200 * lease)
            assert await put(world, b"/app/largest/new%d" % lease, 8000)
            await world.site.call("Lease/LeaseGrant", pb.LeaseGrantRequest(ID=lease, TTL=600))
            assert await put(world, b"/locks/%d" % lease, 0, lease)
            await restart(world)

        await fill(world, b"/second/%d", 4000, clients)
        assert await put(world, b"/third/key", 4000)
        await world.site.call("KV/DeleteRange", pb.DeleteRangeRequest(b"/app/jobs/", b"/app/jobs0"))
        assert await put(world, b"/app/jobs/new/log", 50_000)

    simulate(scenario)


def test_a_small_write_does_not_queue_behind_a_prefix_that_is_held_at_its_level():
    async def scenario(world):
        (host,) = world.site.hosts
        assert await put(world, b"/other/lease", 1)
        await fill(world, b"/run/%04d", 3000, clients=4)
        host.write_times = (50_000,)
        request = pb.DeleteRangeRequest(b"/run/0000", b"/run/0003")
        await world.site.call("KV/DeleteRange", request)
        creates = asyncio.gather(*(put(world, b"/run/new%d" % each, 200) for each in range(60)))
        await asyncio.sleep(0.01)
        before = host.replica.mvcc.revisions.revision
        assert await put(world, b"/other/lease", 1)
        waited_for = host.replica.mvcc.revisions.revision - before
        assert waited_for < 0.7 * sum(await creates)

    simulate(scenario, "size=1")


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
        assert 0.84 < await level(world, "memory") <= 0.85
        assert await level(world) < 0.1
        assert await put(world, b"/other/key", 10_000)
        for _ in range(200):
            assert await put(world, b"/small/0", 1)
        assert world.site.any_host().replica.mvcc.revisions.compacted > 0
        await world.site.call("KV/DeleteRange", pb.DeleteRangeRequest(b"/small/", b"/small0"))
        assert await put(world, b"/small/0", 1)

    simulate(scenario, "size=1", memory_limit_bytes=3_000_000)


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
    """Creates keys in Txns, each of which takes `share` of the quota or of the memory for keys."""

    MEMORY_LIMIT_BYTES = 4_200_000  # For 1,000 keys

    def __init__(self, world, limit, share, first_number=0):
        self._world = world
        self._numbers = itertools.count(first_number)
        self._puts = round(share * 1000) if limit == "memory" else 1
        self._value = b"" if limit == "memory" else bytes(round(share * QUOTA_BYTES))

    async def create(self, host):
        keys = (b"/run/%07d" % next(self._numbers) for _ in range(self._puts))
        puts = [pb.RequestOp(request_put=pb.PutRequest(key, self._value)) for key in keys]
        await self._world.api.call(host, "KV/Txn", pb.TxnRequest(success=puts))

    async def burst(self, hosts, count):
        calls = (self.create(host) for _ in range(count) for host in hosts)
        for outcome in await asyncio.gather(*calls, return_exceptions=True):
            assert outcome is None or isinstance(outcome, Failed)

    async def fill(self, host):
        with pytest.raises(Failed, match="space exceeded"):
            await self._create_forever(host)

    async def _create_forever(self, host):
        while True:
            await self.create(host)


async def check_the_reserve(world, limit):
    await asyncio.sleep(3)
    assert 0.5 < await level(world, limit) <= 0.9
    for host in world.site.hosts:
        await world.api.call(host, "KV/Put", pb.PutRequest(f"/{host.name}/key".encode()))
        await world.api.call(host, "Lease/LeaseGrant", pb.LeaseGrantRequest(TTL=600))


def simulate_runaway(scenario, limit, size):
    memory = Runaway.MEMORY_LIMIT_BYTES if limit == "memory" else -1
    # A quota that is far away must not be what holds back the Txns.
    flags = {"quota_backend_bytes": 1 << 30} if limit == "memory" else {}
    simulate(scenario, f"size={size}", memory_limit_bytes=memory, **flags)


@pytest.mark.parametrize("limit", ["memory", "quota"])
@pytest.mark.parametrize(("size", "share"), [(3, 0.004), (3, 0.12), (5, 0.003), (5, 0.05)])
def test_members_that_lag_give_a_runaway_nothing_of_the_reserve(limit, size, share):
    async def scenario(world):
        (leader,) = world.site.leaders
        followers = [host for host in world.site.hosts if host is not leader][: size // 2]
        with lagging(followers):
            await Runaway(world, limit, 0.01).fill(leader)
            runaway = Runaway(world, limit, share, first_number=10_000)
            # Each burst ends with timeouts, which must not make room for the next.
            for _ in range(4):
                await runaway.burst(followers, 16)
        await check_the_reserve(world, limit)

    simulate_runaway(scenario, limit, size)


@pytest.mark.parametrize("limit", ["memory", "quota"])
@pytest.mark.parametrize(("size", "share"), [(1, 0.095), (3, 0.02), (3, 0.12), (5, 0.08)])
def test_writes_through_all_members_at_once_take_nothing_of_the_reserve(limit, size, share):
    async def scenario(world):
        await Runaway(world, limit, share).burst(world.site.hosts, round(2 / share / size))
        await check_the_reserve(world, limit)

    simulate_runaway(scenario, limit, size)


@pytest.mark.parametrize("share", [0.025, 0.003])
def test_a_small_write_does_not_wait_for_all_larger_ones_before_it(share):
    async def scenario(world):
        (host,) = world.site.hosts
        host.write_times = (20_000,)
        revisions = host.replica.mvcc.revisions
        burst = asyncio.create_task(Runaway(world, "quota", share).burst([host], int(0.5 / share)))
        await asyncio.sleep(0.1)
        before = revisions.revision
        assert await put(world, b"small", 1)
        assert revisions.get_live(b"small").created - before <= 0.08 / share
        await burst
        assert revisions.revision - before > 0.25 / share

    simulate(scenario, "size=1")


@pytest.mark.parametrize(
    ("flags", "size"),
    [({}, 10_000), ({"memory_limit_bytes": 250_000}, 1), ({"quota_mode": "alarm"}, 10_000)],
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
            lost = asyncio.create_task(Runaway(world, "quota", 0.1).burst([follower], 1))
            await asyncio.sleep(1)
        await world.api.call(follower, "KV/Put", pb.PutRequest(b"next"))
        assert not lost.done()
        await lost

    simulate(scenario)


def test_new_keys_wait_for_a_sweep_that_lags():
    async def scenario(world):
        for number in range(100):
            assert await put(world, b"/a/%d" % number, 1)
        assert await level(world, "memory") > 0.8
        with mock.patch.object(ObsoleteRows, "take_droppable", return_value=([], False)):
            await world.site.call("KV/DeleteRange", pb.DeleteRangeRequest(b"/a/", b"/a0"))
            await asyncio.sleep(2)
            refill = asyncio.create_task(fill(world, b"/b/%d", 1, clients=10))
            await asyncio.sleep(3)
            assert 0.1 < await level(world, "memory") < 0.6
        await refill
        assert await level(world, "memory") > 0.84

    simulate(scenario, "size=1", memory_limit_bytes=500_000)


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

    simulate(scenario, memory_limit_bytes=500_000)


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

    simulate(scenario, "size=1", memory_limit_bytes=500_000)


def test_small_writes_do_not_wait_for_the_rows_that_a_snapshot_has_held():
    async def scenario(world):
        for number in range(100):
            assert await put(world, b"/a/%d" % number, 1)
        with world.site.any_host().replica.v3.pause_sweeping():
            for _ in range(200):
                assert await put(world, b"/a/0", 1)
            await asyncio.sleep(2)
        with mock.patch.object(ObsoleteRows, "take_droppable", return_value=([], False)):
            await asyncio.sleep(1)
            assert await put(world, b"/a/0", 1)
            assert await put(world, b"/other/key", 1)
            await world.site.call("Lease/LeaseGrant", pb.LeaseGrantRequest(TTL=600))
        await asyncio.sleep(2)

        # Once those rows are gone, a smaller backlog counts again.
        with mock.patch.object(ObsoleteRows, "take_droppable", return_value=([], False)):
            await world.site.call("KV/DeleteRange", pb.DeleteRangeRequest(b"/a/", b"/a0"))
            await asyncio.sleep(2)
            refill = asyncio.create_task(fill(world, b"/b/%d", 1, clients=10))
            await asyncio.sleep(3)
            assert await level(world, "memory") < 0.5
        await refill

    simulate(scenario, "size=1", memory_limit_bytes=500_000)


def test_a_stalled_read_is_aborted_before_it_holds_all_memory():
    async def scenario(world):
        reader = world.site.any_host().replica.mvcc.revisions.readers.open(1)
        for number in range(400):
            await asyncio.sleep(0.02)
            assert await put(world, b"hot", 1)
            assert reader.is_open or number > 200
        assert not reader.is_open

    simulate(scenario, "size=1", memory_limit_bytes=250_000)


def test_keys_from_before_the_memory_limit_stop_nobody():
    async def scenario(world):
        for number in range(200):
            assert await put(world, b"/small/%d" % number, 1)
        await restart(world, **{"memory-limit-bytes": 500_000})
        assert await level(world, "memory") == pytest.approx(0.75, abs=0.01)
        assert await put(world, b"/small/new", 1)
        await fill(world, b"/small/more%d", 1)
        assert await put(world, b"/other/key", 1)

    simulate(scenario, "size=1")


@pytest.mark.parametrize("restart_level", [0.87, 0.905, 0.925])
def test_a_restart_gives_a_runaway_nothing_of_the_other_members_reserve(restart_level):
    async def scenario(world):
        await fill(world, b"/runaway/%d", 1)
        for number in itertools.count():
            assert await put(world, b"/other%d/key" % number, 1)
            if await level(world, "memory") > restart_level:
                break
        restarted = world.site.hosts[0]
        restarted.kill()
        await world.site.until_serving()
        for _ in range(2):
            await asyncio.sleep(3)
            assert len({await level(world, "memory") for _ in range(10)}) == 1
            with contextlib.suppress(Failed):
                for number in itertools.count():
                    await world.api.call(
                        restarted, "KV/Put", pb.PutRequest(b"/runaway/x%d" % number)
                    )
            for host in world.site.hosts:
                await world.api.call(host, "KV/Put", pb.PutRequest(f"/{host.name}/key".encode()))
            await world.site.call("KV/DeleteRange", pb.DeleteRangeRequest(b"/", b"0"))
        await fill(world, b"/runaway/%d", 1)
        for _ in range(6):
            assert 0.84 < await level(world, "memory") < 0.86  # A follower may lag by a key.

    simulate(scenario, memory_limit_bytes=1_000_000)


@pytest.mark.parametrize("keys", [280, 300])
def test_a_standby_that_has_outgrown_its_memory_limit_stops_nobody_after_a_takeover(keys):
    async def scenario(world):
        await restart(world, **{"memory-limit-bytes": -1})
        for number in range(keys):
            assert await put(world, b"/data/%d" % number, 1)
            await asyncio.sleep(0.02)
        await take_over(world, world.system.stream("takeover"), is_careful=True)
        assert await level(world, "memory") == pytest.approx(0.75, abs=0.02)
        assert await put(world, b"/data/new", 1)

    simulate(scenario, "size=1,standby_size=1", memory_limit_bytes=850_000)


def test_the_flag_that_the_alarm_names_ends_the_outage():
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
        assert await put(world, b"hot", 100_000)

    simulate(scenario, quota_mode="alarm")


@pytest.mark.parametrize("seed", range(2))
def test_the_properties_hold_in_a_full_store_with_faults(seed):
    profile = (
        "members:size=3,standby_size=1,backup_minutes=1,quota_bytes=200000,request_ms=25,"
        "fault_ms=2000,budget_percent=10,kill,split,v3_watches,lease_holders"
    )
    assert play(profile, seed, 1000).committed
