"""Tests of one member's Ready cycle: durability, errors, slow disks and key expiry."""

import asyncio
import threading
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import pytest
from structlog.testing import capture_logs

from tests.harness.in_process.replicas import (
    KEY,
    AdjustableClock,
    make_replica,
    propose,
    put,
    read,
    wait_until_ready,
)
from tests.harness.timeouts import TIMEOUT_SECONDS
from tests.harness.waiting import until
from tests.unit._replica.cycle.disk_spy import DiskSpy
from vard_http._replica import ReplicaError, ServerReplica
from vard_http._statemachine import machine as machine_module
from vard_http._statemachine.members import VERSION, attributes_path
from vard_http._statemachine.v2 import Event, Set, StoreError
from vard_http._storage import Storage, StorageFailed, open_storage
from vard_http._storage import storage as storage_module
from vard_http.raft import Entry, HardState


@pytest.fixture
def disk(replica: ServerReplica, storage: Storage, monkeypatch: pytest.MonkeyPatch) -> DiskSpy:
    """Wraps the storage of `replica` once the replica is ready."""
    return DiskSpy(storage, monkeypatch)


async def test_no_proposal_completes_before_it_is_durable(
    replica: ServerReplica, disk: DiskSpy
) -> None:
    completed: list[tuple[int, bool]] = []
    for _ in range(3):
        replica.proposals.propose(
            put(), lambda _: completed.append((replica.applied, replica.applied in disk.durable))
        )
    await until(lambda: len(completed) == 3)
    assert [durable for _, durable in completed] == [True] * 3
    assert len({index for index, _ in completed}) == 3


async def test_concurrent_proposals_share_an_append(replica: ServerReplica, disk: DiskSpy) -> None:
    await asyncio.gather(*(propose(replica) for _ in range(10)))
    assert disk.appended == [10]


@pytest.mark.parametrize("after_a_write", [False, True])
async def test_no_request_completes_after_a_storage_failure(
    replica: ServerReplica, disk: DiskSpy, after_a_write: bool
) -> None:
    if after_a_write:
        await propose(replica)
    disk.error = StorageFailed("disk full")
    waiting: list[asyncio.Future[Any]] = [propose(replica), propose(replica)]
    with pytest.raises(StorageFailed, match="disk full"):
        await asyncio.wait_for(asyncio.shield(replica.finished), TIMEOUT_SECONDS)
    disk.error = None
    waiting += [propose(replica), read(replica)]
    await asyncio.sleep(0.01)
    assert not any(future.done() for future in waiting)


async def test_an_exception_in_a_cycle_stops_the_replica(
    replica: ServerReplica, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(*_: object) -> None:
        raise RuntimeError("a bug")

    monkeypatch.setattr(replica.machine, "apply", fail)
    waiting = propose(replica)
    with pytest.raises(RuntimeError, match="a bug"):
        await asyncio.wait_for(asyncio.shield(replica.finished), TIMEOUT_SECONDS)
    assert not waiting.done()


async def test_a_failing_callback_does_not_affect_other_requests(replica: ServerReplica) -> None:
    def fail(_: object) -> None:
        raise RuntimeError("a broken connection")

    replica.proposals.propose(put(), fail)
    replica.requests.read(fail)
    assert isinstance(await propose(replica), Event)
    assert not replica.finished.done()


async def test_the_outcome_of_a_rejected_command_is_its_error(replica: ServerReplica) -> None:
    outcome = await propose(replica, put(key=b"/"))
    assert isinstance(outcome, StoreError)
    assert outcome.code == 107


async def test_while_the_disk_hangs_requests_time_out_and_the_replica_can_stop(
    storage: Storage, monkeypatch: pytest.MonkeyPatch
) -> None:
    clock = AdjustableClock()
    replica = make_replica(storage, clock=clock)
    replica.start()
    await wait_until_ready(replica)
    disk = DiskSpy(storage, monkeypatch)
    monkeypatch.setattr(storage_module, "CLOSE_TIMEOUT_SECONDS", 0.05)
    disk.gate.clear()
    writes = [propose(replica), propose(replica)]
    await until(lambda: bool(disk.threads))
    requests = asyncio.gather(*writes, read(replica))
    clock.ahead += replica.settings.request_timeout
    outcomes = await asyncio.wait_for(requests, TIMEOUT_SECONDS)
    assert [type(outcome) for outcome in outcomes] == [ReplicaError] * 3
    with capture_logs() as lines:
        await asyncio.wait_for(replica.stop(), TIMEOUT_SECONDS)
    assert [line["event"] for line in lines] == ["storage unresponsive; exiting"]
    disk.gate.set()


async def test_a_read_does_not_wait_for_the_write_of_its_cycle(
    replica: ServerReplica, disk: DiskSpy
) -> None:
    disk.gate.clear()
    write = propose(replica)
    assert await asyncio.wait_for(read(replica), TIMEOUT_SECONDS / 2) is None
    assert not write.done()
    disk.gate.set()
    assert isinstance(await write, Event)


async def test_a_follower_forwards_and_applies_before_it_writes_later_entries(
    trio: list[ServerReplica], monkeypatch: pytest.MonkeyPatch
) -> None:
    leader, follower, _ = trio
    await propose(follower)
    started: list[Sequence[Entry]] = []
    permits = threading.Semaphore(0)
    append = follower.storage.append

    def append_when_permitted(entries: Sequence[Entry], hard_state: HardState | None) -> None:
        started.append(entries)
        permits.acquire()
        append(entries, hard_state)

    monkeypatch.setattr(follower.storage, "append", append_when_permitted)
    try:
        first = propose(follower, put(key=b"/1/first"))
        await until(lambda: len(started) == 1 and leader.store.peek(b"/1/first") is not None)
        # The follower's next cycle gets a new entry, the commit of the first one, and a proposal.
        await propose(leader)
        await until(lambda: leader.raft.state.progress[follower.me].next_index > leader.applied)
        propose(follower, put(key=b"/1/second"))
        permits.release()
        await until(lambda: len(started) == 2)
        assert first.done()
        await until(lambda: leader.store.peek(b"/1/second") is not None)
    finally:
        monkeypatch.undo()
        permits.release()


async def test_proposals_that_arrive_during_a_write_form_the_next_batch(
    replica: ServerReplica, disk: DiskSpy
) -> None:
    await propose(replica)
    disk.appended.clear()
    disk.gate.clear()
    first = propose(replica)
    await until(lambda: len(disk.threads) == 2)
    others = [propose(replica) for _ in range(10)]
    await asyncio.sleep(0.005)
    assert not first.done()
    assert len(disk.threads) == 2
    disk.gate.set()
    await asyncio.gather(first, *others)
    assert [count for count in disk.appended if count] == [1, 10]


async def test_stop_waits_for_the_write_in_progress(replica: ServerReplica, disk: DiskSpy) -> None:
    await propose(replica)
    disk.gate.clear()
    waiting = propose(replica)
    await until(lambda: len(disk.threads) == 2)
    threading.Timer(0.01, disk.gate.set).start()
    await replica.stop()
    assert len(disk.appended) == 2
    assert not waiting.done()


async def test_a_new_cluster_records_its_member_and_its_version(replica: ServerReplica) -> None:
    assert replica.store.index == 3
    assert replica.store.peek(attributes_path(1)) is not None
    assert replica.store.peek(VERSION) is not None
    member = replica.cluster.members[1]
    assert (member.name, member.client_urls) == ("node1", ("http://127.0.0.1:2379",))
    assert replica.cluster.version == "3.4.0"


async def test_a_new_cluster_on_a_slow_disk_sets_its_version_once(storage, monkeypatch):
    """Each write of the version uses up a v2 index, which clients see."""
    replica = make_replica(storage)
    disk = DiskSpy(storage, monkeypatch)
    due_commands = replica.machine.due_commands
    ticks = []

    def block_disk_once_published(now, leader_seconds):
        if replica.published.done():
            disk.gate.clear()
            ticks.append(leader_seconds)
        return due_commands(now, leader_seconds)

    monkeypatch.setattr(replica.machine, "due_commands", block_disk_once_published)
    replica.start()
    await until(lambda: len(ticks) >= 3)
    monkeypatch.setattr(replica.machine, "due_commands", due_commands)
    disk.gate.set()
    await wait_until_ready(replica)
    event = await propose(replica)
    await replica.stop()
    assert event.index == 4


async def test_acknowledged_writes_survive_a_restart(
    replica: ServerReplica, tmp_path: Path
) -> None:
    await asyncio.gather(*(propose(replica, put(b"%d" % n)) for n in range(5)))
    term = replica.term
    index = replica.store.index
    await replica.stop()
    restarted = make_replica(open_storage(tmp_path / "data", None))
    restarted.start()
    await wait_until_ready(restarted)
    assert restarted.term > term
    assert b'"value":"4"' in restarted.store.get(KEY, now=time.time_ns()).to_json()
    assert restarted.store.index == index + 1  # It has published itself again.
    await restarted.stop()


class FixedDateClock:
    """This clock always shows the same date, like a host that boots without a real-time clock."""

    monotonic = staticmethod(time.monotonic)

    def time_ns(self) -> int:
        return 1_700_000_000_000_000_000


async def test_request_numbers_differ_after_a_restart_with_the_same_date(
    storage: Storage, tmp_path: Path
) -> None:
    replica = make_replica(storage, clock=FixedDateClock())
    replica.start()
    await wait_until_ready(replica)
    await replica.stop()
    restarted = make_replica(open_storage(tmp_path / "data", None), clock=FixedDateClock())
    first = propose(restarted, put(b"new"))
    restarted.start()
    await wait_until_ready(restarted)
    outcome = await first
    assert isinstance(outcome, Event)
    assert outcome.index > replica.store.index
    assert attributes_path(1) in {event.path for event in restarted.store.history.since(0)}
    await restarted.stop()


async def test_expired_keys_are_deleted_without_a_request(replica: ServerReplica) -> None:
    due = time.time_ns() + 50_000_000
    await propose(replica, Set(time.time_ns(), KEY, b"v", expires=due))
    await until(lambda: replica.store.peek(KEY) is None)
    assert time.time_ns() >= due


async def test_keys_that_expire_together_are_deleted_without_waiting_for_ticks(
    replica: ServerReplica, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(machine_module, "MAX_EXPIRED_NODES_PER_SYNC", 10)
    due = time.time_ns() + 200_000_000
    names = [b"/1/%d" % number for number in range(300)]
    await asyncio.gather(
        *(
            propose(replica, Set(time.time_ns(), n, b"", expires=due + i))
            for i, n in enumerate(names)
        )
    )
    # This takes thirty slices. If each waited for a leader tick, it would take 15 seconds.
    await until(lambda: not replica.store.has_ttl)
