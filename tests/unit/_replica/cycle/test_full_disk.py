"""Checks that a member survives a full disk at any write, and recovers afterwards."""

import asyncio
import contextlib
import random
import re
import threading
import time
from functools import partial

import pytest
from structlog.testing import capture_logs

from tests.harness.in_process.replicas import (
    KEY,
    SLOW_ELECTIONS,
    FixedTimeoutSettings,
    InMemoryTransport,
    Network,
    new_storage,
    propose,
    put,
    read,
    start_with_first_as_leader,
    wait_until_ready,
)
from tests.harness.tiers import first_in_smoke
from tests.harness.timeouts import TIMEOUT_SECONDS
from tests.harness.waiting import until
from tests.unit._storage.full_disk import FillableDisk
from vard_http._protobuf.messages import PutRequest
from vard_http._replica import DiskFull
from vard_http._replica.cycle import full_disk
from vard_http._replica.cycle import loop as raft_loop
from vard_http._replica.disk import snapshotter
from vard_http._replica.maintenance.free_space import shrink_file
from vard_http._replica.start import resume
from vard_http._statemachine import ApplierCommand, replay
from vard_http._statemachine.mvcc.log.commands import KIND_V3, encode_command
from vard_http._statemachine.v2 import Event
from vard_http._storage import StorageFull, open_storage, revisions
from vard_http._storage.history import buffer
from vard_http.raft import NOBODY, InstallSnapshot


@pytest.fixture(autouse=True)
def short_retry_intervals(monkeypatch):
    monkeypatch.setattr(full_disk, "RETRY_SECONDS", 0.005)
    monkeypatch.setattr(snapshotter, "POSTPONE_SECONDS", 0.005)
    monkeypatch.setattr(raft_loop, "HOUSEKEEPING_INTERVAL_SECONDS", 0.01)


def make_member(storage, network=None, snapshot_count=100_000):
    """Returns an unstarted replica that also stores its v3 rows and key history on its disk."""
    network = network or Network()
    me = storage.identity.node_id
    settings = FixedTimeoutSettings(
        name=f"node{me}",
        client_urls=(f"http://127.0.0.1:{2378 + me}",),
        snapshot_count=snapshot_count,
        catch_up_entries=3,
        election_timeout=SLOW_ELECTIONS.election_timeout / 1000,
    )
    transport = InMemoryTransport(network, me)
    replica = resume(
        settings, SLOW_ELECTIONS, storage, storage.recover(), transport, random.Random(me), time
    )
    network.replicas[me] = replica
    return replica


def put_v3(number):
    request = PutRequest(key=b"k%d" % (number % 7), value=b"%d" % number * 50)
    return ApplierCommand(KIND_V3, encode_command(request, time.time_ns(), ""))


def stored_value(replica):
    return replica.store.peek(KEY).value


def disk_log_events(lines):
    events = [line["event"] for line in lines]
    return [event.partition(":")[0] for event in events if re.search("the disk |disk space", event)]


@contextlib.contextmanager
def delayed_commits(disks):
    """Makes each commit on `disks` wait for the end of the block before it succeeds or fails."""
    resumed = threading.Event()

    def after_resuming(is_full):
        resumed.wait(TIMEOUT_SECONDS)
        return is_full()

    for disk in disks:
        disk.is_full = partial(after_resuming, disk.is_full)
    try:
        yield
    finally:
        resumed.set()


async def test_a_single_member_serves_reads_and_resumes_when_space_is_freed(storage):
    replica = make_member(storage)
    disk = FillableDisk(storage)
    replica.start()
    await wait_until_ready(replica)
    await propose(replica, put(b"before"))
    with capture_logs() as lines:
        disk.is_full = lambda: True
        assert isinstance(await propose(replica, put(b"interrupted")), DiskFull)
        assert isinstance(await propose(replica, put(b"rejected", b"/1/other")), DiskFull)
        await until(lambda: disk.failures > 10)
        assert (await read(replica), stored_value(replica), replica.quota.alarm) == (
            None,
            b"before",
            True,
        )
        with pytest.raises(StorageFull):
            await shrink_file(replica)
        disk.is_full = lambda: False
        await until(lambda: not replica.quota.alarm)
        assert isinstance(await propose(replica, put(b"after")), Event)
    assert replica.store.peek(b"/1/other") is None
    assert disk_log_events(lines) == ["the disk is full", "disk space is available again"]
    await replica.stop()


async def test_a_single_member_starts_on_a_full_disk_with_all_acknowledged_writes(
    storage, tmp_path
):
    replica = make_member(storage)
    replica.start()
    await wait_until_ready(replica)
    for number in range(5):
        await propose(replica, put(b"%d" % number))
    await replica.stop()
    storage = open_storage(tmp_path / "data", None)
    disk = FillableDisk(storage, lambda: True)
    replica = make_member(storage, snapshot_count=1)
    replica.start()
    await wait_until_ready(replica)
    assert (await read(replica), stored_value(replica)) == (None, b"4")
    index = replica.store.index
    disk.is_full = lambda: False
    await until(lambda: not replica.quota.alarm)
    event = await propose(replica)
    assert event.index - index in (1, 2), (
        "at most the publish came in between; nothing was applied twice"
    )
    await replica.stop()


@pytest.mark.parametrize("slower", ["followers", "leader"])
async def test_a_leader_with_a_full_disk_steps_down_and_catches_up_later(tmp_path, slower):
    """The leader replicates while it writes, so the followers may commit before its write fails."""
    network = Network()
    replicas = [make_member(new_storage(tmp_path / f"{me}", me, 3), network) for me in (1, 2, 3)]
    disks = {replica: FillableDisk(replica.storage) for replica in replicas}
    await start_with_first_as_leader(replicas)
    *others, full = sorted(replicas, key=lambda replica: replica.is_leader)
    disks[full].is_full = lambda: True
    if slower == "followers":
        with delayed_commits([disks[replica] for replica in others]):
            assert isinstance(await propose(full), DiskFull)
    else:
        with delayed_commits([disks[full]]):
            assert isinstance(await propose(full), Event)
            index = full.applied
            holders = [each for each in replicas if each.raft.state.log.durable_index >= index]
            assert holders == others
        await until(lambda: full.quota.alarm)
    assert full.leader == NOBODY
    assert isinstance(await propose(full), DiskFull)
    await until(lambda: all(replica.leader not in (NOBODY, full.me) for replica in others))
    assert isinstance(await propose(others[0], put(b"meanwhile")), Event)
    assert isinstance(await read(full), DiskFull), "it would be stale"
    disks[full].is_full = lambda: False
    await until(lambda: len({replica.machine.digest() for replica in replicas}) == 1)
    assert (await read(full), stored_value(full)) == (None, b"meanwhile")
    await asyncio.gather(*(replica.stop() for replica in replicas))


@pytest.mark.parametrize("seed", first_in_smoke(range(6)))
async def test_a_follower_survives_a_full_disk_at_any_write(tmp_path, monkeypatch, seed):
    """Covers appends, row slices, history, checkpoints, and local and received snapshots."""
    monkeypatch.setattr(revisions, "FLUSH_THRESHOLD_ROWS", 3)
    monkeypatch.setattr(buffer, "BATCH_CHANGES", 3)
    network = Network()
    rng = random.Random(seed)
    replicas = [
        make_member(new_storage(tmp_path / f"{me}", me, 3), network, 15) for me in (1, 2, 3)
    ]
    disks = {replica: FillableDisk(replica.storage) for replica in replicas}
    await start_with_first_as_leader(replicas)
    follower, _, leader = sorted(replicas, key=lambda replica: replica.is_leader)
    disks[follower].is_full = lambda: rng.random() < 0.25
    for cut in ({follower.me}, set(), set()):
        network.cut = cut
        for number in range(25):
            await asyncio.gather(
                propose(leader, put(b"%d" % number)), propose(leader, put_v3(number))
            )
        await until(lambda: cut or follower.finished.done() or follower.applied == leader.applied)  # noqa: B023
    assert not follower.finished.done(), follower.finished.exception()
    assert disks[follower].failures
    assert any(type(m) is InstallSnapshot for _, to, m in network.sent if to == follower.me)
    expected = leader.machine.digest()
    await asyncio.gather(*(replica.stop() for replica in replicas))
    storage = open_storage(tmp_path / f"{follower.me}", None)
    restarted = make_member(storage)
    for entry in storage.recover().entries:
        if entry.index > restarted.applied:
            replay(restarted.machine, entry)
    assert restarted.machine.digest() == expected
    storage.close()
