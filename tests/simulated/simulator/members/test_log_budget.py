"""Checks that the log in memory stays within its budget, whatever the clients and the disks do."""

import asyncio
import contextlib
import itertools
import random

import pytest
from msgspec.structs import replace

from tests.simulated.simulator.members.api import Failed
from tests.simulated.simulator.members.loaded_cluster import (
    FAST_SECONDS,
    PROFILE,
    set_sync,
    simulate,
    start,
)
from vard_http._protobuf.messages import PutRequest
from vard_http._replica.disk import snapshotter
from vard_http.raft.log import data_bytes

LIMIT_BYTES = 32 << 20
BUDGET_BYTES = 2 << 20
BACKLOG_BYTES = 256 << 10
"""What waits for the disk has a limit of its own, which usually exceeds this small budget."""
DATA_BYTES = 4 << 20
WITHOUT_COUNTED_SNAPSHOTS = PROFILE.replace("snapshot_count=100", "snapshot_count=9999")


def durable_log_bytes(host):
    """Returns the size of the log in memory since the last snapshot, without the next write."""
    state = host.replica.raft.state
    return data_bytes(state.log.slice(state.snapshot.index + 1, state.log.unstable_from))


@pytest.mark.parametrize("seed", [pytest.param(0, marks=pytest.mark.ci), *range(1, 8)])
def test_writers_wait_for_the_snapshot_and_none_fails(seed):
    rng = random.Random(seed)
    value = "v" * rng.choice([20_000, 50_000])
    clients = rng.choice([4, 30])
    sync_seconds = [rng.choice([FAST_SECONDS, 0.005, 0.02]) for _ in range(3)]
    keys = DATA_BYTES // len(value)
    numbers = iter(range(2 * keys))
    failures = []

    async def write(world, host):
        for number in numbers:
            try:
                await world.api.request(host, "PUT", f"/v2/keys/{number % keys}", f"value={value}")
            except Failed as error:
                failures.append(error)

    async def scenario(world):
        for host in world.hosts:
            host.flags["memory-limit-bytes"] = LIMIT_BYTES
        leader = await start(world)
        term = leader.replica.term
        for host, seconds in zip(world.hosts, sync_seconds, strict=True):
            set_sync(host, seconds)
            state = host.replica.raft.state
            state.settings = replace(
                state.settings, max_unstable_bytes=BACKLOG_BYTES, max_inflight_bytes=BACKLOG_BYTES
            )
        writers = asyncio.gather(*(write(world, leader) for _ in range(clients)))
        most = 0
        while not writers.done():
            await asyncio.sleep(0.01)
            most = max(most, *map(durable_log_bytes, world.hosts))
        assert not failures
        assert leader.replica.term == term
        assert most <= BUDGET_BYTES + 3 * BACKLOG_BYTES
        await asyncio.sleep(3)
        assert len({host.replica.machine.digest() for host in world.hosts}) == 1

    simulate(scenario, WITHOUT_COUNTED_SNAPSHOTS, seed)


@pytest.mark.parametrize("seed", [pytest.param(0, marks=pytest.mark.ci), *range(1, 8)])
def test_a_small_write_passes_those_that_wait_for_the_snapshot(seed, monkeypatch):
    size = 1 if seed % 3 == 1 else 3
    monkeypatch.setattr(snapshotter, "_URGENT_SLICE_BYTES", 64 << 10)  # This suits the small data.
    rng = random.Random(seed)
    value = "v" * rng.choice([20_000, 50_000])
    keys = DATA_BYTES // 2 // len(value)
    flooded_api = rng.choice(["v2", "v2", "v3"]) if seed else "v2"
    sync_seconds = 0.2

    def put(world, host, api, key, value):
        if api == "v2":
            return world.api.request(host, "PUT", f"/v2/keys/{key}", f"value={value}&ttl=600")
        return world.api.call(host, "KV/Put", PutRequest(key.encode(), value.encode()))

    async def flood(world, host):
        for number in itertools.count():
            with contextlib.suppress(Failed):
                await put(world, host, flooded_api, str(number % keys), value)

    async def scenario(world):
        now = asyncio.get_running_loop().time
        for host in world.hosts:
            host.flags["memory-limit-bytes"] = LIMIT_BYTES
        leader = await start(world)
        for number in range(keys):
            await put(world, leader, "v2", str(number), value)
        for host in world.hosts:
            set_sync(host, sync_seconds)
        floods = [asyncio.create_task(flood(world, rng.choice(world.hosts))) for _ in range(20)]
        was_full = False
        end = now() + 25
        while (started := now()) < end:
            await put(world, rng.choice(world.hosts), rng.choice(["v2", "v3"]), "lock", "mine")
            assert now() - started < 10 * sync_seconds
            was_full |= leader.replica.leadership.is_log_full
        assert was_full
        for task in floods:
            task.cancel()

    simulate(scenario, WITHOUT_COUNTED_SNAPSHOTS.replace("size=3", f"size={size}"), seed)


@pytest.mark.parametrize("seed", [pytest.param(0, marks=pytest.mark.ci), *range(1, 8)])
def test_a_start_applies_a_log_that_exceeds_the_budget_in_parts(seed):
    rng = random.Random(seed)
    value = "v" * rng.choice([20_000, 50_000])
    keys = 2 * DATA_BYTES // len(value)

    def applied_log_bytes(replica, last):
        """Returns the size of the applied entries after the snapshot, up to the index `last`."""
        state = replica.raft.state
        if state.snapshot.index >= last:
            return 0
        return data_bytes(state.log.slice(state.snapshot.index + 1, min(last, replica.applied) + 1))

    async def scenario(world):
        leader = await start(world)
        for number in range(keys):
            await world.api.request(leader, "PUT", f"/v2/keys/{number}", f"value={value}")
        assert durable_log_bytes(leader) > 3 * BUDGET_BYTES
        last = min(host.replica.raft.state.log.durable_index for host in world.hosts)
        for host in world.hosts:
            host.kill()
            host.flags["memory-limit-bytes"] = LIMIT_BYTES
            set_sync(host, rng.choice([FAST_SECONDS, 0.005, 0.02]))
            host.start()
        serving = asyncio.ensure_future(world.site.until_serving())
        while not serving.done():
            await asyncio.sleep(0.001)
            for replica in filter(None, (host.replica for host in world.hosts)):
                assert applied_log_bytes(replica, last) <= BUDGET_BYTES
        serving.result()
        for host in world.hosts:
            await world.api.request(host, "GET", f"/v2/keys/{keys - 1}?quorum=true")
        assert len({host.replica.machine.digest() for host in world.hosts}) == 1

    simulate(scenario, WITHOUT_COUNTED_SNAPSHOTS, seed)
