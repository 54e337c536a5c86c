"""Members whose writes find no room, at any write and in any state, and then do again."""

import asyncio
import random
import re
import time

import pytest
from structlog.testing import capture_logs

from tests.unit.replica.support import (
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
    until,
    wait_until_ready,
)
from tests.unit.storage.full_disk import FillableDisk
from vard_http.raft import NOBODY, InstallSnapshot
from vard_http.replica import DiskFull, full_disk, loop, snapshotter
from vard_http.replica.start import resume
from vard_http.statemachine import ApplierCommand, replay
from vard_http.storage import StorageFull, key_history, open_storage, revisions
from vard_http.v2.store import Event
from vard_http.v3.mvcc.commands import KIND_V3, encode_command
from vard_http.v3.pb.messages import PutRequest


@pytest.fixture(autouse=True)
def quick_retries(monkeypatch):
    monkeypatch.setattr(full_disk, "RETRY_SECONDS", 0.005)
    monkeypatch.setattr(snapshotter, "POSTPONE_SECONDS", 0.005)
    monkeypatch.setattr(loop, "HOUSEKEEPING_INTERVAL_SECONDS", 0.01)


def member(storage, network=None, snapshot_count=100_000):
    """A member whose v3 store and history are on its disk, too; not yet started."""
    network, me = network or Network(), storage.identity.node_id
    settings = FixedTimeoutSettings(
        name=f"node{me}",
        client_urls=(f"http://127.0.0.1:{2378 + me}",),
        snapshot_count=snapshot_count,
        catch_up_entries=3,
        election_timeout=SLOW_ELECTIONS.election_timeout / 1000,
    )
    wire = InMemoryTransport(network, me)
    node = resume(
        settings, SLOW_ELECTIONS, storage, storage.recover(), wire, random.Random(me), time
    )
    network.replicas[me] = node
    return node


def put_v3(number):
    request = PutRequest(key=b"k%d" % (number % 7), value=b"%d" % number * 50)
    return ApplierCommand(KIND_V3, encode_command(request, time.time_ns(), ""))


def value(node):
    return node.store.peek(KEY).value


def of_the_disk(lines):
    events = [line["event"] for line in lines]
    return [event.partition(":")[0] for event in events if re.search("the disk |disk space", event)]


async def test_the_only_member_serves_reads_and_goes_on_when_there_is_room(storage):
    node, disk = member(storage), FillableDisk(storage)
    node.start()
    await wait_until_ready(node)
    await propose(node, put(b"before"))
    with capture_logs() as lines:
        disk.is_full = lambda: True
        assert isinstance(await propose(node, put(b"cut short")), DiskFull)
        assert isinstance(await propose(node, put(b"refused", b"/1/other")), DiskFull)
        await until(lambda: disk.failures > 10)
        assert (await read(node), value(node), node.quota.alarm) == (None, b"before", True)
        with pytest.raises(StorageFull):
            await node.defragment()
        disk.is_full = lambda: False
        await until(lambda: not node.quota.alarm)
        assert isinstance(await propose(node, put(b"after")), Event)
    assert node.store.peek(b"/1/other") is None
    assert of_the_disk(lines) == ["the disk is full", "disk space is available again"]
    await node.stop()


async def test_the_only_member_starts_on_a_full_disk_with_all_that_it_acknowledged(
    storage, tmp_path
):
    node = member(storage)
    node.start()
    await wait_until_ready(node)
    for number in range(5):
        await propose(node, put(b"%d" % number))
    await node.stop()
    storage = open_storage(tmp_path / "data", None)
    disk = FillableDisk(storage, lambda: True)
    node = member(storage, snapshot_count=1)
    node.start()
    await wait_until_ready(node)
    assert (await read(node), value(node)) == (None, b"4")
    index = node.store.index
    disk.is_full = lambda: False
    await until(lambda: not node.quota.alarm)
    event = await propose(node)
    assert event.index - index in (1, 2), "only the introduction came between; nothing came twice"
    await node.stop()


async def test_a_full_leader_gives_way_and_catches_up(tmp_path):
    network = Network()
    nodes = [member(new_storage(tmp_path / f"{me}", me, 3), network) for me in (1, 2, 3)]
    disks = {node: FillableDisk(node.storage) for node in nodes}
    await start_with_first_as_leader(nodes)
    *others, full = sorted(nodes, key=lambda node: node.is_leader)
    disks[full].is_full = lambda: True
    assert isinstance(await propose(full), DiskFull)
    assert full.leader == NOBODY
    await until(lambda: all(node.leader not in (NOBODY, full.me) for node in others))
    assert isinstance(await propose(others[0], put(b"meanwhile")), Event)
    assert isinstance(await read(full), DiskFull), "it would be stale"
    disks[full].is_full = lambda: False
    await until(lambda: len({node.machine.digest() for node in nodes}) == 1)
    assert (await read(full), value(full)) == (None, b"meanwhile")
    await asyncio.gather(*(node.stop() for node in nodes))


@pytest.mark.parametrize("seed", range(6))
async def test_any_write_of_a_follower_may_find_no_room(tmp_path, monkeypatch, seed):
    """Appends, slices, history, checkpoints, its own snapshots, a received one and its install."""
    monkeypatch.setattr(revisions, "FLUSH_THRESHOLD_ROWS", 3)
    monkeypatch.setattr(key_history, "_BATCH_CHANGES", 3)
    network, chance = Network(), random.Random(seed)
    nodes = [member(new_storage(tmp_path / f"{me}", me, 3), network, 15) for me in (1, 2, 3)]
    disks = {node: FillableDisk(node.storage) for node in nodes}
    await start_with_first_as_leader(nodes)
    follower, _, leader = sorted(nodes, key=lambda node: node.is_leader)
    disks[follower].is_full = lambda: chance.random() < 0.25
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
    await asyncio.gather(*(node.stop() for node in nodes))
    storage = open_storage(tmp_path / f"{follower.me}", None)
    again = member(storage)
    for entry in storage.recover().entries:
        if entry.index > again.applied:
            replay(again.machine, entry)
    assert again.machine.digest() == expected
    storage.close()
