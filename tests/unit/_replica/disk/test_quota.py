"""Which writes the quota rejects when space runs out, and for how long."""

import asyncio

import pytest
from structlog.testing import capture_logs

from tests.harness.in_process.replicas import make_snapshotter, propose, put
from vard_http._replica import ServerReplica
from vard_http._replica.disk.quota import RESERVE_BYTES, WAL_RESERVE_BYTES, Quota
from vard_http._statemachine import ServerMachine
from vard_http._statemachine.v2 import (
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
from vard_http._storage import FreeSpace, Storage

NOW = 1_764_000_000_000_000_000
AMPLE_BYTES = 1 << 40
MB = 1_000_000
NO_FREE_SPACE = FreeSpace(0, 0)


def quota(machine: ServerMachine, available: int) -> Quota:
    """Returns a quota whose limit allows `available` more bytes."""
    return Quota(
        machine, machine.stored_bytes + available, lambda: AMPLE_BYTES, lambda: NO_FREE_SPACE
    )


def quota_on_disk(machine: ServerMachine, free: int, space: FreeSpace = NO_FREE_SPACE) -> Quota:
    """Returns a quota without a limit, on a disk with `free` bytes."""
    return Quota(machine, 0, lambda: free, lambda: space)


GROWING: list[Command] = [
    Set(NOW, b"/1/k", b"v"),
    Create(NOW, b"/1/k", b"v"),
    Update(NOW, b"/1/k", b"v"),
    CompareAndSwap(NOW, b"/1/k", b"v", b"w"),
]
NOT_GROWING: list[Command] = [
    Delete(NOW, b"/1/k"),
    CompareAndDelete(NOW, b"/1/k", b"v"),
    Sync(NOW),
    Set(NOW, b"/1/k", b"", expires=NOW, refresh=True),
    Update(NOW, b"/1/k", b"", expires=NOW, refresh=True),
    CompareAndSwap(NOW, b"/1/k", b"", b"w", expires=NOW, refresh=True),
]


@pytest.mark.parametrize("command", GROWING, ids=lambda command: type(command).__name__)
def test_a_write_needs_space_for_key_value_and_node(command: Command) -> None:
    need = len(b"/1/k") + len(b"v") + NODE_BYTES
    assert not quota(ServerMachine(), need).rejects(added_bytes(command))
    assert quota(ServerMachine(), need - 1).rejects(added_bytes(command))


@pytest.mark.parametrize("command", NOT_GROWING, ids=lambda command: type(command).__name__)
def test_commands_that_add_no_data_are_accepted(command: Command) -> None:
    assert not quota(ServerMachine(), 0).rejects(added_bytes(command))


def test_without_a_limit_only_the_disk_counts() -> None:
    assert not quota_on_disk(ServerMachine(), AMPLE_BYTES).rejects(added_bytes(GROWING[0]))
    assert quota_on_disk(ServerMachine(), RESERVE_BYTES).rejects(added_bytes(GROWING[0]))


def test_the_disk_must_have_space_for_the_log_and_a_whole_snapshot() -> None:
    machine = ServerMachine()
    for _ in range(3):
        machine.store.set(b"/1/k", b"v" * MB, now=NOW)
    # A snapshot holds the value, and the old and new values of each event in the history.
    need = RESERVE_BYTES + 6 * MB
    assert quota_on_disk(machine, need).rejects(added_bytes(GROWING[0]))
    assert not quota_on_disk(machine, need + 10_000).rejects(added_bytes(GROWING[0]))


@pytest.mark.parametrize(
    ("free", "space", "rejected"),
    [
        (RESERVE_BYTES, FreeSpace(pages=0, log=0), True),
        (RESERVE_BYTES, FreeSpace(pages=3 * MB, log=0), False),
        (WAL_RESERVE_BYTES - MB, FreeSpace(pages=AMPLE_BYTES, log=0), True),
        (WAL_RESERVE_BYTES + MB, FreeSpace(pages=AMPLE_BYTES, log=0), False),
        (WAL_RESERVE_BYTES - MB, FreeSpace(pages=AMPLE_BYTES, log=2 * MB), False),
        (WAL_RESERVE_BYTES + MB, FreeSpace(pages=AMPLE_BYTES, log=-2 * MB), True),
    ],
)
def test_free_pages_count_for_a_snapshot_but_not_for_the_wal(
    free: int, space: FreeSpace, rejected: bool
) -> None:
    machine = ServerMachine()
    machine.store.set(b"/1/k", b"v" * MB, now=NOW)
    assert quota_on_disk(machine, free, space).rejects(added_bytes(GROWING[0])) is rejected


def test_accepted_writes_count_against_the_space_until_the_next_refresh() -> None:
    limited = quota_on_disk(ServerMachine(), RESERVE_BYTES + 3 * MB)
    large = Set(NOW, b"/1/k", b"v" * MB)
    assert [limited.rejects(added_bytes(large)) for _ in range(2)] == [False, True]
    limited.refresh()
    assert not limited.rejects(added_bytes(large))


async def test_space_used_by_a_snapshot_is_not_available_for_writes(
    replica: ServerReplica, storage: Storage
) -> None:
    for number in range(8):
        await propose(replica, put(b"v" * MB, b"/1/%d" % number))
    rejected: asyncio.Future[list[bool]] = asyncio.get_running_loop().create_future()

    def take_snapshot(_: object) -> None:
        """Runs all slices in one callback, so that the replica cannot use the storage meanwhile."""
        disk = storage.file_bytes - sum(storage.space())
        disk += RESERVE_BYTES + replica.machine.snapshot_bytes + MB
        limited = Quota(replica.machine, 0, lambda: disk - storage.file_bytes, storage.space)
        snapshotter = make_snapshotter(replica, limited, snapshot_count=1, catch_up_entries=0)
        decisions = []
        while not replica.raft.state.snapshot.index:
            snapshotter.run_slice()
            decisions.append(limited.rejects(2 * MB))
        rejected.set_result(decisions)

    replica.writer.when_free(take_snapshot)
    decisions = await rejected
    assert len(decisions) > 4
    assert all(decisions)


async def test_a_snapshot_reuses_the_space_of_an_interrupted_one(
    replica: ServerReplica, storage: Storage
) -> None:
    """The file never shrinks, so needless growth would eventually block writes."""
    for number in range(4):
        await propose(replica, put(b"v" * MB, b"/1/%d" % number))
    grown: asyncio.Future[int] = asyncio.get_running_loop().create_future()

    def take_snapshot(_: object) -> None:
        unfinished = storage.begin_snapshot(replica.raft.applied_position())
        for chunk in replica.machine.freeze():
            unfinished.write(chunk)
        unfinished.abort()
        storage.checkpoint()
        before = storage.file_bytes
        snapshotter = make_snapshotter(replica, replica.quota, snapshot_count=1)
        while snapshotter.due:
            snapshotter.run_slice()
        grown.set_result(storage.file_bytes - before)

    replica.writer.when_free(take_snapshot)
    assert await grown < MB
    assert replica.raft.state.snapshot.index


def test_the_start_and_end_of_rejections_are_logged_once_each() -> None:
    free = RESERVE_BYTES
    limited = Quota(ServerMachine(), 0, lambda: free, lambda: NO_FREE_SPACE)
    with capture_logs() as lines:
        for _ in range(3):
            assert limited.rejects(added_bytes(GROWING[0]))
            limited.refresh()
        assert [line["log_level"] for line in lines] == ["warning"]
        free = AMPLE_BYTES
        for _ in range(3):
            limited.refresh()
            assert not limited.rejects(added_bytes(GROWING[0]))
    assert [line["log_level"] for line in lines] == ["warning", "info"]


def test_the_alarm_starts_with_a_rejection_and_ends_when_space_is_freed() -> None:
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


@pytest.mark.parametrize(("limit", "free"), [(3 * MB, AMPLE_BYTES), (0, RESERVE_BYTES + 6 * MB)])
def test_writes_in_flight_count_even_after_a_refresh(limit, free):
    limited = Quota(ServerMachine(), limit, lambda: free, lambda: NO_FREE_SPACE, lambda: 2 * MB)
    limited.refresh()
    assert [limited.rejects(size) for size in (2 * MB, MB // 2)] == [True, False]


def test_data_with_a_quota_of_its_own_is_not_held_to_the_limit():
    assert not quota(ServerMachine(), 1).rejects_for_disk(MB)
