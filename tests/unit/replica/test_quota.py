"""Which writes are refused when there is no room, and until when."""

from __future__ import annotations

import asyncio

import pytest
from structlog.testing import capture_logs

from tests.unit.replica.support import make_snapshotter, propose, put
from vard_http.replica import ServerReplica
from vard_http.replica.quota import RESERVE_BYTES, WAL_RESERVE_BYTES, Quota
from vard_http.statemachine import ServerMachine
from vard_http.storage import FreeSpace, Storage
from vard_http.v2.store import (
    NODE_BYTES,
    Command,
    CompareAndDelete,
    CompareAndSwap,
    Create,
    Delete,
    Set,
    Sync,
    Update,
    added_bytes,
)

NOW = 1_764_000_000_000_000_000
PLENTY = 1 << 40
MB = 1_000_000
NOTHING = FreeSpace(0, 0)


def quota(machine: ServerMachine, room: int) -> Quota:
    """One that leaves room for `room` bytes more."""
    return Quota(machine, machine.stored_bytes + room, lambda: PLENTY, lambda: NOTHING)


def on_disk(machine: ServerMachine, free: int, space: FreeSpace = NOTHING) -> Quota:
    """One whose disk has `free` bytes."""
    return Quota(machine, 0, lambda: free, lambda: space)


GROWING: list[Command] = [
    Set(NOW, b"/1/k", b"v"),
    Create(NOW, b"/1/k", b"v"),
    Update(NOW, b"/1/k", b"v"),
    CompareAndSwap(NOW, b"/1/k", b"v", b"w"),
]
OTHERS: list[Command] = [
    Delete(NOW, b"/1/k"),
    CompareAndDelete(NOW, b"/1/k", b"v"),
    Sync(NOW),
    Set(NOW, b"/1/k", b"", expires=NOW, refresh=True),
    Update(NOW, b"/1/k", b"", expires=NOW, refresh=True),
    CompareAndSwap(NOW, b"/1/k", b"", b"w", expires=NOW, refresh=True),
]


@pytest.mark.parametrize("command", GROWING, ids=lambda command: type(command).__name__)
def test_a_write_needs_room_for_key_value_and_node(command: Command) -> None:
    need = len(b"/1/k") + len(b"v") + NODE_BYTES
    assert not quota(ServerMachine(), need).rejects(added_bytes(command))
    assert quota(ServerMachine(), need - 1).rejects(added_bytes(command))


@pytest.mark.parametrize("command", OTHERS, ids=lambda command: type(command).__name__)
def test_what_adds_no_data_goes_on(command: Command) -> None:
    assert not quota(ServerMachine(), 0).rejects(added_bytes(command))


def test_without_a_limit_only_the_disk_counts() -> None:
    assert not on_disk(ServerMachine(), PLENTY).rejects(added_bytes(GROWING[0]))
    assert on_disk(ServerMachine(), RESERVE_BYTES).rejects(added_bytes(GROWING[0]))


def test_the_disk_must_take_the_log_and_a_whole_snapshot() -> None:
    machine = ServerMachine()
    for _ in range(3):
        machine.store.set(b"/1/k", b"v" * MB, now=NOW)
    # The value, and those that the history has of before and after each event.
    need = RESERVE_BYTES + 6 * MB
    assert on_disk(machine, need).rejects(added_bytes(GROWING[0]))
    assert not on_disk(machine, need + 10_000).rejects(added_bytes(GROWING[0]))


@pytest.mark.parametrize(
    ("free", "space", "refused"),
    [
        (RESERVE_BYTES, FreeSpace(pages=0, log=0), True),
        (RESERVE_BYTES, FreeSpace(pages=3 * MB, log=0), False),
        (WAL_RESERVE_BYTES - MB, FreeSpace(pages=PLENTY, log=0), True),
        (WAL_RESERVE_BYTES + MB, FreeSpace(pages=PLENTY, log=0), False),
        (WAL_RESERVE_BYTES - MB, FreeSpace(pages=PLENTY, log=2 * MB), False),
        (WAL_RESERVE_BYTES + MB, FreeSpace(pages=PLENTY, log=-2 * MB), True),
    ],
)
def test_a_snapshot_may_use_what_is_free_in_the_database_but_the_log_may_not(
    free: int, space: FreeSpace, refused: bool
) -> None:
    machine = ServerMachine()
    machine.store.set(b"/1/k", b"v" * MB, now=NOW)
    assert on_disk(machine, free, space).rejects(added_bytes(GROWING[0])) is refused


def test_what_was_let_through_counts_until_the_disk_is_looked_at_again() -> None:
    limited = on_disk(ServerMachine(), RESERVE_BYTES + 3 * MB)
    large = Set(NOW, b"/1/k", b"v" * MB)
    assert [limited.rejects(added_bytes(large)) for _ in range(2)] == [False, True]
    limited.refresh()
    assert not limited.rejects(added_bytes(large))


async def test_what_a_snapshot_takes_of_the_disk_is_gone_for_writes(
    node: ServerReplica, storage: Storage
) -> None:
    for number in range(8):
        await propose(node, put(b"v" * MB, b"/1/%d" % number))
    refused: asyncio.Future[list[bool]] = asyncio.get_running_loop().create_future()

    def take(_: object) -> None:
        """All of it in one go: the node has the storage again afterwards."""
        disk = storage.file_bytes - sum(storage.space())
        disk += RESERVE_BYTES + node.machine.snapshot_bytes + MB
        limited = Quota(node.machine, 0, lambda: disk - storage.file_bytes, storage.space)
        snapshotting = make_snapshotter(node, limited, snapshot_count=1, catch_up_entries=0)
        answers = []
        while not node.raft.state.snapshot.index:
            snapshotting.run_slice()
            answers.append(limited.rejects(2 * MB))
        refused.set_result(answers)

    node.when_free(take)
    answers = await refused
    assert len(answers) > 4
    assert all(answers)


async def test_a_snapshot_takes_the_room_of_one_that_was_cut_short(
    node: ServerReplica, storage: Storage
) -> None:
    """The file never shrinks, and writes are refused once it leaves too little of the disk."""
    for number in range(4):
        await propose(node, put(b"v" * MB, b"/1/%d" % number))
    grown: asyncio.Future[int] = asyncio.get_running_loop().create_future()

    def take(_: object) -> None:
        unfinished = storage.begin_snapshot(node.raft.applied_position())
        for chunk in node.machine.freeze():
            unfinished.write(chunk)
        unfinished.abort()
        storage.checkpoint()
        before = storage.file_bytes
        snapshotting = make_snapshotter(node, node.quota, snapshot_count=1)
        while snapshotting.due:
            snapshotting.run_slice()
        grown.set_result(storage.file_bytes - before)

    node.when_free(take)
    assert await grown < MB
    assert node.raft.state.snapshot.index


def test_the_log_says_once_when_refusing_begins_and_once_when_it_ends() -> None:
    free = RESERVE_BYTES
    limited = Quota(ServerMachine(), 0, lambda: free, lambda: NOTHING)
    with capture_logs() as lines:
        for _ in range(3):
            assert limited.rejects(added_bytes(GROWING[0]))
            limited.refresh()
        assert [line["log_level"] for line in lines] == ["warning"]
        free = PLENTY
        for _ in range(3):
            limited.refresh()
            assert not limited.rejects(added_bytes(GROWING[0]))
    assert [line["log_level"] for line in lines] == ["warning", "info"]


def test_the_alarm_is_raised_by_a_refusal_and_ends_when_there_is_room() -> None:
    machine = ServerMachine()
    machine.store.set(b"/1/big", b"v" * 1000, now=NOW)
    limited = quota(machine, 0)
    assert not limited.alarm
    assert limited.rejects(added_bytes(GROWING[0]))
    assert limited.alarm
    machine.store.delete(b"/1/big", now=NOW)
    assert not limited.alarm


def test_the_alarm_ends_with_a_write_that_fits() -> None:
    limited = quota(ServerMachine(), 1000)
    assert limited.rejects(added_bytes(Set(NOW, b"/1/k", b"v" * 2000)))
    assert not limited.rejects(added_bytes(GROWING[0]))
    assert not limited.alarm
