"""The turn of one node: durable first, then answered; what fails; slow disks."""

from __future__ import annotations

import asyncio
import threading
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import pytest
from structlog.testing import capture_logs

from tests.harness.timeouts import PATIENCE
from tests.unit.replica.support import (
    KEY,
    make_replica,
    propose,
    put,
    read,
    until,
    wait_until_ready,
)
from vard_http.raft import Entry, HardState
from vard_http.replica import ReplicaError, ServerReplica
from vard_http.statemachine import machine as machine_module
from vard_http.statemachine.members import VERSION, attributes_path
from vard_http.storage import Storage, StorageFailed, open_storage
from vard_http.storage import storage as storage_module
from vard_http.v2.store import Event, Set, StoreError


class Disk:
    """Stands before a storage's `append`, and notes what passes.

    `appended` has how many entries each call brought, `threads` who called. Each call waits for
    `gate`, then raises `error` if there is one.
    """

    def __init__(self, storage: Storage, patch: pytest.MonkeyPatch) -> None:
        self.appended: list[int] = []
        self.durable: set[int] = set()
        self.threads: list[int] = []
        self.gate = threading.Event()
        self.gate.set()
        self.error: Exception | None = None
        self._append = storage.append
        patch.setattr(storage, "append", self.append)

    def append(self, entries: Sequence[Entry], hard_state: HardState | None) -> None:
        self.threads.append(threading.get_ident())
        assert self.gate.wait(PATIENCE)
        if self.error is not None:
            raise self.error
        self._append(entries, hard_state)
        self.appended.append(len(entries))
        self.durable |= {entry.index for entry in entries}


@pytest.fixture
def disk(node: ServerReplica, storage: Storage, monkeypatch: pytest.MonkeyPatch) -> Disk:
    """That of `node`, from the moment that it has settled."""
    return Disk(storage, monkeypatch)


async def test_nothing_is_answered_before_it_is_durable(node: ServerReplica, disk: Disk) -> None:
    answered: list[tuple[int, bool]] = []
    for _ in range(3):
        node.propose(put(), lambda _: answered.append((node.applied, node.applied in disk.durable)))
    await until(lambda: len(answered) == 3)
    assert [durable for _, durable in answered] == [True] * 3
    assert len({index for index, _ in answered}) == 3


async def test_proposals_that_come_together_share_an_append(
    node: ServerReplica, disk: Disk
) -> None:
    await asyncio.gather(*(propose(node) for _ in range(10)))
    assert disk.appended == [10]


@pytest.mark.parametrize("in_thread", [False, True])
async def test_when_the_storage_fails_nothing_is_answered_any_more(
    node: ServerReplica, disk: Disk, in_thread: bool
) -> None:
    if in_thread:
        await propose(node)
    disk.error = StorageFailed("disk full")
    waiting: list[asyncio.Future[Any]] = [propose(node), propose(node)]
    with pytest.raises(StorageFailed, match="disk full"):
        await asyncio.wait_for(asyncio.shield(node.finished), PATIENCE)
    disk.error = None
    waiting += [propose(node), read(node)]
    await asyncio.sleep(0.01)
    assert not any(future.done() for future in waiting)


async def test_a_bug_within_a_turn_stops_the_node(
    node: ServerReplica, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(*_: object) -> None:
        raise RuntimeError("a bug")

    monkeypatch.setattr(node.machine, "apply", fail)
    waiting = propose(node)
    with pytest.raises(RuntimeError, match="a bug"):
        await asyncio.wait_for(asyncio.shield(node.finished), PATIENCE)
    assert not waiting.done()


async def test_an_answer_that_fails_hurts_nobody_else(node: ServerReplica) -> None:
    def fail(_: object) -> None:
        raise RuntimeError("a broken connection")

    node.propose(put(), fail)
    node.read(fail)
    assert isinstance(await propose(node), Event)
    assert not node.finished.done()


async def test_a_refused_command_is_answered_with_its_error(node: ServerReplica) -> None:
    outcome = await propose(node, put(key=b"/"))
    assert isinstance(outcome, StoreError)
    assert outcome.code == 107


async def test_while_the_disk_hangs_requests_time_out_and_the_node_can_stop(
    storage: Storage, monkeypatch: pytest.MonkeyPatch
) -> None:
    node = make_replica(storage, timeout=0.3)
    node.start()
    await wait_until_ready(node)
    disk = Disk(storage, monkeypatch)
    monkeypatch.setattr(storage_module, "CLOSE_TIMEOUT_SECONDS", 0.05)
    disk.gate.clear()
    outcomes = await asyncio.wait_for(
        asyncio.gather(propose(node), propose(node), read(node)), PATIENCE
    )
    assert [type(outcome) for outcome in outcomes] == [ReplicaError] * 3
    with capture_logs() as lines:
        await asyncio.wait_for(node.stop(), PATIENCE)
    assert [line["event"] for line in lines] == ["storage unresponsive; exiting"]
    disk.gate.set()


async def test_while_a_thread_writes_the_next_inputs_gather(
    node: ServerReplica, disk: Disk
) -> None:
    await propose(node)
    disk.appended.clear()
    disk.gate.clear()
    first = propose(node)
    await until(lambda: len(disk.threads) == 2)
    others = [propose(node) for _ in range(10)]
    await asyncio.sleep(0.005)
    assert not first.done()
    assert len(disk.threads) == 2
    disk.gate.set()
    await asyncio.gather(first, *others)
    assert [count for count in disk.appended if count] == [1, 10]


async def test_a_node_that_stops_waits_for_the_thread(node: ServerReplica, disk: Disk) -> None:
    await propose(node)
    disk.gate.clear()
    waiting = propose(node)
    await until(lambda: len(disk.threads) == 2)
    threading.Timer(0.01, disk.gate.set).start()
    await node.stop()
    assert len(disk.appended) == 2
    assert not waiting.done()


async def test_a_new_cluster_is_told_of_its_member_and_its_version(node: ServerReplica) -> None:
    assert node.store.index == 3
    assert node.store.peek(attributes_path(1)) is not None
    assert node.store.peek(VERSION) is not None
    member = node.cluster.members[1]
    assert (member.name, member.client_urls) == ("node1", ("http://127.0.0.1:2379",))
    assert node.cluster.version == "3.4.0"


async def test_what_was_answered_is_there_after_a_restart(
    node: ServerReplica, tmp_path: Path
) -> None:
    await asyncio.gather(*(propose(node, put(b"%d" % n)) for n in range(5)))
    term, index = node.term, node.store.index
    await node.stop()
    again = make_replica(open_storage(tmp_path / "data", None))
    again.start()
    await wait_until_ready(again)
    assert again.term > term
    assert b'"value":"4"' in again.store.get(KEY, now=time.time_ns()).to_json()
    assert again.store.index == index + 1  # it has published itself again
    await again.stop()


class Stopped:
    """The clock of a machine that knows no date."""

    monotonic = staticmethod(time.monotonic)

    def time_ns(self) -> int:
        return 1_700_000_000_000_000_000


async def test_no_entry_of_an_earlier_run_on_the_same_date_is_taken_for_this_runs(
    storage: Storage, tmp_path: Path
) -> None:
    node = make_replica(storage, clock=Stopped())
    node.start()
    await wait_until_ready(node)
    await node.stop()
    again = make_replica(open_storage(tmp_path / "data", None), clock=Stopped())
    first = propose(again, put(b"new"))
    again.start()
    await wait_until_ready(again)
    outcome = await first
    assert isinstance(outcome, Event)
    assert outcome.index > node.store.index
    assert attributes_path(1) in {event.path for event in again.store.history.since(0)}
    await again.stop()


async def test_expired_nodes_go_by_themselves(node: ServerReplica) -> None:
    due = time.time_ns() + 50_000_000
    await propose(node, Set(time.time_ns(), KEY, b"v", expires=due))
    await until(lambda: node.store.peek(KEY) is None)
    assert time.time_ns() >= due


async def test_many_that_expire_together_go_without_a_pause(
    node: ServerReplica, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(machine_module, "MAX_EXPIRED_NODES_PER_SYNC", 10)
    due = time.time_ns() + 200_000_000
    names = [b"/1/%d" % number for number in range(300)]
    await asyncio.gather(
        *(propose(node, Set(time.time_ns(), n, b"", expires=due + i)) for i, n in enumerate(names))
    )
    # In thirty slices, of which each would take a beat of half a second.
    await until(lambda: not node.store.has_ttl)
