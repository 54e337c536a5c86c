"""Sends generated workloads to members with and without an extra, and compares the responses."""

import asyncio
import random
from collections import defaultdict
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.simulated.simulator.members.api import Failed
from tests.simulated.simulator.members.full_store import delete, put, simulate
from tests.simulated.simulator.system import disk
from vard_http._protobuf import messages as pb
from vard_http._replica.disk.quota import RESERVE_BYTES
from vard_http._replica.maintenance import history_limits

SHAPES = (
    b"/app%d/%d",
    b"/service%d/%d/state",
    b"/%d-%032x/name",
    b"flat%d-%d",
    b"/registry/secrets/%d/%d",
    b"/a/b/c/d/e/f/g/%d/%0200d",
    b"\xff%d\xfe/%d",  # This is not UTF-8.
)


class Call(NamedTuple):
    method: str
    request: object


class Pause(NamedTuple):
    seconds: float


class Restart(NamedTuple):
    position: int


class Past(NamedTuple):
    """Reads the revision at this share of the history, or compacts at it."""

    share: float
    compacts: bool = False


class Workload:
    """Generates applications whose sizes are shares of `space`. Each is a series of steps."""

    def __init__(self, seed, space):
        self._rng = random.Random(seed)
        self._space = space
        self._keys = []

    def steps(self):
        rng = self._rng
        parts = [self._steady, self._queue, self._runaway, self._mass_deletion, self._enlarging]
        yield from self._create(rng.choice((0.1, 0.5, 0.8, 0.88, 0.95)))
        for lease, part in enumerate([self._steady, *rng.sample(parts * 2, 7)], 1):
            yield from part()
            if rng.random() < 0.3:
                yield Restart(rng.randrange(3))
            yield Pause(rng.choice((0, 1, 7)))
            yield Call("Lease/LeaseGrant", pb.LeaseGrantRequest(ID=lease, TTL=3600))
            yield Call("KV/Put", pb.PutRequest(rng.choice(self._keys) + b"lock", b"", lease))
            yield Past(rng.random())
            if rng.random() < 0.6:
                yield Past(1, compacts=True)
                yield Pause(2)

    def refills(self):
        """Fills the space twice, with a mass deletion and a queue in between."""
        yield from self._create(self._rng.uniform(0.6, 1))
        # A zero byte is the first key, and as the end it means all keys from there on.
        yield Call("KV/DeleteRange", pb.DeleteRangeRequest(b"\0", b"\0"))
        yield from self._queue()
        yield Past(1, compacts=True)
        yield self._rng.choice((Pause(2), Restart(0)))
        yield from self._create(1)

    def _new_keys(self, count):
        shape = self._rng.choice(SHAPES)
        return [shape % (len(self._keys), number) for number in range(count)]

    def _put(self, key, share):
        put = pb.PutRequest(key, self._rng.randbytes(int(share * self._space)))
        if self._rng.random() < 0.7:
            return Call("KV/Put", put)
        other = pb.RequestOp(request_put=pb.PutRequest(key + b"else", put.value))
        return Call("KV/Txn", pb.TxnRequest([], [pb.RequestOp(request_put=put)], [other]))

    def _create(self, share):
        keys = self._new_keys(self._rng.choice((30, 50)))
        self._keys += keys
        return [self._put(key, share / len(keys)) for key in keys]

    def _steady(self):
        return [self._put(b"status", 0.002) for _ in range(15)]

    def _runaway(self):
        return self._create(self._rng.uniform(0.1, 0.9))

    def _enlarging(self):
        key = self._rng.choice(self._keys)
        return [self._put(key, step / 300) for step in range(10)]

    def _queue(self):
        for key in self._new_keys(20):
            yield self._put(b"/queue" + key, 0.015)
            yield Call("KV/DeleteRange", pb.DeleteRangeRequest(b"/queue" + key))

    def _mass_deletion(self):
        # A zero byte is the first key, and as the end it means all keys from there on.
        first = self._rng.choice((b"\0", self._rng.choice(self._keys)))
        yield Call("KV/DeleteRange", pb.DeleteRangeRequest(first, b"\0"))


class Outcome(NamedTuple):
    response: object
    """The text of an error, if the call has failed."""
    is_write: bool
    has_alarm: bool


async def perform(world, step):
    hosts = world.site.hosts
    match step:
        case Pause(seconds):
            await asyncio.sleep(seconds)
        case Restart(position):
            hosts[position % len(hosts)].kill()
            await world.site.until_serving()
            await asyncio.sleep(3)
        case Past(share, compacts):
            latest = await world.site.call("KV/Range", pb.RangeRequest(b"none"))
            revision = max(1, int(share * latest.header.revision))
            if compacts:
                return await perform(world, Call("KV/Compact", pb.CompactionRequest(revision)))
            request = pb.RangeRequest(b"\0", b"\0", revision=revision, keys_only=True)
            return await perform(world, Call("KV/Range", request))
        case Call(method, request):
            await asyncio.sleep(0.01)
            try:
                response = await world.site.call(method, request)
            except Failed as error:
                return str(error)
            response.header = pb.ResponseHeader(revision=response.header.revision)
            return response
    return None


def outcomes_of(steps, size, **flags):
    async def scenario(world):
        outcomes = []
        for step in steps:
            response = await perform(world, step)
            has_alarm = any(host.replica.mvcc.alarms.raised for host in world.hosts)
            outcomes.append(Outcome(response, isinstance(step, Call), has_alarm))
        return outcomes

    return simulate(scenario, f"size={size},varied_calls=0", **flags)


@pytest.mark.parametrize("seed", range(12))
def test_the_recover_mode_responds_as_the_alarm_mode_until_the_alarm(seed):
    flags = {"quota_backend_bytes": 300_000, "memory_limit_bytes": -1}
    steps = list(Workload(seed, flags["quota_backend_bytes"]).steps())
    size = 1 if seed % 3 else 3
    expected = outcomes_of(steps, size, quota_mode="alarm", **flags)
    found = outcomes_of(steps, size, quota_mode="recover", **flags)
    for alarm, recover in zip(expected, found, strict=True):
        if not alarm.has_alarm:
            assert recover.response == alarm.response
        elif recover.is_write and isinstance(recover.response, str):
            assert "database space exceeded" in recover.response
            assert recover.response == alarm.response


@pytest.mark.ci
@pytest.mark.parametrize("seed", range(6))
def test_deleted_keys_cost_no_write_on_a_small_disk(seed, monkeypatch):
    """The data and the margin for writes are an eighth of a real size."""
    monkeypatch.setattr(history_limits, "_MIN_DISK_ROOM_BYTES", 2 << 20)
    disk_bytes = RESERVE_BYTES + ((14 + seed % 6) << 20)

    def free_bytes(directory):
        return disk_bytes - sum(path.stat().st_size for path in Path(directory).iterdir())

    monkeypatch.setattr(disk, "free_bytes", free_bytes)
    flags = {"quota_backend_bytes": 1 << 30, "history_bytes": 100_000}
    steps = list(Workload(seed, 4 << 20).refills())
    expected = outcomes_of(steps, 1, history_deleted_bytes=0, **flags)
    found = outcomes_of(steps, 1, history_deleted_bytes=-1, **flags)
    for without, with_keys in zip(expected, found, strict=True):
        if "space exceeded" in str(without.response):
            break  # The disk is full in any case, and the stores may differ from here on.
        assert with_keys.response == without.response


@pytest.mark.parametrize("room_bytes", [1 << 20, 1 << 30])
@pytest.mark.parametrize("seed", range(3))
def test_a_member_catches_up_with_deleted_keys_only_if_they_fit(seed, room_bytes, monkeypatch):
    rooms = defaultdict(lambda: 1 << 30)
    monkeypatch.setattr(disk, "free_bytes", lambda directory: RESERVE_BYTES + rooms[directory])

    async def scenario(world):
        *others, small = world.site.hosts
        rooms[small.replica.settings.data_dir] = room_bytes
        small.stop()
        await world.site.until_serving(others)
        for number in range(60):
            assert await put(world, b"/deleted/%d" % number, 100_000, host=others[0])
        await delete(world, b"/deleted/")
        for step in Workload(seed, 100_000).refills():
            if not isinstance(step, Restart):
                await perform(world, step)
        original = others[0].replica
        for _ in range(2):
            small.start()
            await world.site.until_serving(world.hosts)
            await asyncio.sleep(3)
            assert small.replica.machine.digest() == original.machine.digest()
            revisions = small.replica.mvcc.revisions
            fits = room_bytes > original.machine.transfer_bytes
            assert (revisions.get(b"/deleted/0") is not None) == fits
            assert (revisions.obsolete.deletion_gaps.last_below(b"/deleted/") == 0) == fits
            assert (small.replica.storage.file_bytes > 6_000_000) == fits
            small.stop()
        small.start()
        await world.site.until_serving(world.hosts)

    simulate(
        scenario,
        "size=3,varied_calls=0,catch_up_entries=1",
        quota_backend_bytes=1 << 30,
        history_bytes=100_000,
        history_deleted_bytes=-1,
        snapshot_count=20,
    )
