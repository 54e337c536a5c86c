"""Checks that v3 rows read the same whether they are written, pending or cached."""

import random
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from itertools import count
from pathlib import Path

import pytest

from tests.harness.in_process.v3_rows import MemoryRows
from tests.harness.samples.storage import CACHE_BYTES, IDENTITY, row, write
from tests.harness.tiers import first_in_smoke
from tests.harness.timeouts import TIMEOUT_SECONDS
from tests.unit._storage.full_disk import FillableDisk
from vard_http._protobuf.messages import DeleteRangeRequest, PutRequest
from vard_http._statemachine.mvcc.keys.past import rows_since
from vard_http._statemachine.mvcc.keys.revisions import Revisions
from vard_http._statemachine.mvcc.log.apply import V3Applier
from vard_http._statemachine.mvcc.log.commands import KIND_V3, encode_command
from vard_http._storage import StorageError, StorageFull, drafts, open_storage
from vard_http._storage.database import Database
from vard_http._storage.revisions import FLUSH_THRESHOLD_ROWS, SqliteRevisions
from vard_http._storage.schema import MIGRATIONS


def test_written_and_pending_rows_read_the_same(opened: Database) -> None:
    stored = SqliteRevisions(opened, CACHE_BYTES)
    rows = [row(number, number // 2 + 2, position=number % 2) for number in range(1, 1000)]
    for item in rows:
        stored.add([item])
        if item.number == 600:
            write(stored, opened)
    assert list(stored.read(0)) == rows
    assert list(stored.read(550)) == rows[549:]
    for item in random.Random(1).sample(rows, 500):
        assert stored.kv(item.number) == item.kv
    assert stored.kvs([700, 3, 3, 599]) == [rows[number - 1].kv for number in (700, 3, 3, 599)]
    revisions = Revisions(stored)
    revisions.next_number = 1000
    for revision in (0, 2, 3, 299, 302, 303, 500):
        first = next(item for item in rows if item.revision >= revision)
        assert next(rows_since(revisions, revision)) == first
    assert list(rows_since(revisions, 502)) == []


def test_a_scan_of_large_values_leaves_the_cache_alone(opened: Database) -> None:
    stored = SqliteRevisions(opened, CACHE_BYTES)
    small, large = row(1, 2), row(2, 3, size=5000)
    stored.add([small, large])
    write(stored, opened)
    restarted = SqliteRevisions(opened, 1 << 20)
    assert restarted.kvs([1, 2]) == [small.kv, large.kv]
    assert [restarted.cached(1), restarted.cached(2)] == [small.kv, None]
    assert restarted.kv(2) == restarted.cached(2) == large.kv


def test_rows_of_a_whole_snapshot_do_not_pile_up_in_the_wal(
    opened: Database, tmp_path: Path
) -> None:
    stored = SqliteRevisions(opened, CACHE_BYTES)
    for number in range(1, 20):
        stored.add([row(number, number, size=(1 << 20) // len(str(number)))])
        stored.flush_excess()
    assert (tmp_path / "vard.db-wal").stat().st_size < 12 << 20


@pytest.mark.parametrize("commits", range(5))
def test_a_disk_that_fills_during_a_restore_leaves_a_whole_store(
    opened: Database, commits: int
) -> None:
    stored = SqliteRevisions(opened, 0)
    leader = V3Applier(MemoryRows())
    follower = V3Applier(stored)
    for index in range(1, 401):
        command = encode_command(PutRequest(key=b"%d" % index, value=bytes(900)), 1, "")
        for applier in (leader, follower) if index <= 300 else (leader,):
            applier.apply(index, KIND_V3, command)
    write(stored, opened)
    old = list(stored.read(0))
    new = list(leader.store.revisions.rows.read(0))
    attempts = count()
    disk = FillableDisk(stored, lambda: next(attempts) >= commits)
    with suppress(StorageFull):
        follower.restore(leader.freeze())
    assert list(stored.read(0)) == (new if follower.store.applied == 400 else old)
    disk.is_full = lambda: False
    follower.restore(leader.freeze())
    stored.write_slice()
    assert list(rows_since(V3Applier(SqliteRevisions(opened, 0)).store.revisions, 0)) == new


def test_dropped_rows_are_deleted_although_the_wal_cannot_grow(tmp_path: Path) -> None:
    with closing(open_storage(tmp_path, IDENTITY)) as storage:
        rows = [row(number, number + 1) for number in range(1, 100)]
        storage.revisions.add(rows)
        storage.write_slice()
        storage.revisions.drop({each.number: each.size for each in rows})
        file = tmp_path / "vard.db"
        # The WAL has space again once a checkpoint has changed the main file.
        before = file.read_bytes()
        disk = FillableDisk(storage, lambda: file.read_bytes() == before)
        while storage.has_cleanup:
            storage.clean_up()
        assert (disk.failures, list(storage.revisions.read(0))) == (1, [])


def test_dropped_rows_are_deleted_and_the_others_remain(opened: Database) -> None:
    stored = SqliteRevisions(opened, CACHE_BYTES)
    for number in range(1, 101):
        stored.add([row(number, number + 1)])
    write(stored, opened)
    stored.add([row(101, 102)])
    stored.add([row(102, 103)])
    stored.drop(dict.fromkeys([*range(1, 50), 60, 101], 1))
    remaining = [*range(50, 60), *range(61, 101), 102]
    assert [item.number for item in stored.read(0)] == remaining
    while stored.pending_drops:
        stored.clean_up()
    assert [item.number for item in SqliteRevisions(opened, CACHE_BYTES).read(0)] == remaining


def test_an_empty_store_has_no_rows(opened: Database) -> None:
    stored = SqliteRevisions(opened, CACHE_BYTES)
    assert list(stored.read(0)) == []


def test_the_cache_stays_within_its_size(opened: Database) -> None:
    stored = SqliteRevisions(opened, CACHE_BYTES)
    for number in range(1, 301):
        stored.add([row(number, number + 1, size=100)])
    write(stored, opened)
    cached = {**stored._cache._young, **stored._cache._old}
    assert 0 < sum(len(kv) for kv in cached.values()) <= CACHE_BYTES
    assert stored.cached(1) is None
    assert stored.kv(1) == row(1, 2, size=100).kv


def test_metadata_is_stored_updated_and_deleted(opened: Database) -> None:
    stored = SqliteRevisions(opened, CACHE_BYTES)
    stored.set_metadata("lease/1", b"60")
    stored.set_metadata("lease/2", b"5")
    write(stored, opened)
    stored.set_metadata("lease/1", None)
    stored.set_metadata("lease/2", b"6")
    write(stored, opened)
    assert SqliteRevisions(opened, CACHE_BYTES).metadata() == {"lease/2": b"6"}


def test_writing_is_due_by_rows_and_by_bytes(opened: Database) -> None:
    stored = SqliteRevisions(opened, CACHE_BYTES)
    for number in range(1, FLUSH_THRESHOLD_ROWS):
        stored.add([row(number, number + 1)])
    assert not stored.due
    stored.add([row(FLUSH_THRESHOLD_ROWS, FLUSH_THRESHOLD_ROWS + 1)])
    assert stored.due
    write(stored, opened)
    stored.add([row(FLUSH_THRESHOLD_ROWS + 1, FLUSH_THRESHOLD_ROWS + 2, size=1 << 20)])
    assert stored.due


def test_a_crash_between_the_slices_of_a_large_write_loses_nothing(tmp_path, monkeypatch):
    """After each restart, replaying the log leads to the same state."""
    path = tmp_path / "vard.db"
    drafts.create(path, MIGRATIONS, ())
    slice_rows = 256
    monkeypatch.setattr("vard_http._storage.revisions.SLICE_ROWS", slice_rows)
    # Putting and deleting these keys makes four slices of rows, of which the first are larger.
    keys = 2 * slice_rows + 100
    log = [
        *(PutRequest(key=b"%d" % number, value=b"1") for number in range(keys)),
        DeleteRangeRequest(key=b"\0", range_end=b"\0"),
        PutRequest(key=b"5", value=b"2"),
    ]
    commands = [encode_command(request, 1, "") for request in log]

    def replay(applier: V3Applier) -> str:
        for index, command in enumerate(commands, 1):
            while applier.apply(index, KIND_V3, command) is None:
                pass
        return "".join(applier.digest())

    expected = replay(V3Applier(MemoryRows()))
    applied_at_start = []
    for slices in range(1, 6):
        opened = Database(path, MIGRATIONS)
        stored = SqliteRevisions(opened, CACHE_BYTES)
        applier = V3Applier(stored)
        applied_at_start.append(applier.store.applied)
        assert replay(applier) == expected
        for _ in range(slices):
            write(stored, opened)
        opened.close()
    assert applied_at_start == [0] * 4 + [len(log)]


def test_damaged_rows_and_metadata_fail_their_checksums(opened: Database) -> None:
    stored = SqliteRevisions(opened, CACHE_BYTES)
    stored.add([row(1, 2)])
    stored.set_metadata("applied", b"7")
    write(stored, opened)
    with opened.transaction() as connection:
        connection.execute("UPDATE row_batch SET data = x'00'")
        connection.execute("UPDATE fact SET value = x'00'")
    damaged = SqliteRevisions(opened, CACHE_BYTES)
    with pytest.raises(StorageError, match="row_batch 1 fails its checksum"):
        damaged.kv(1)
    with pytest.raises(StorageError, match="'applied' fails its checksum"):
        damaged.metadata()


def test_rows_can_be_read_while_a_transaction_is_open(opened):
    stored = SqliteRevisions(opened, CACHE_BYTES)
    rows = [row(number, number + 1, size=number * 3) for number in range(1, 301)]
    stored.add(rows[:200])
    write(stored, opened)
    stored.add(rows[200:])
    stored.drop({5: 1})
    del rows[4]
    with opened.transaction() as connection, ThreadPoolExecutor() as threads:
        stored.write(connection)
        assert threads.submit(lambda: list(stored.read(0))).result(TIMEOUT_SECONDS) == rows
        assert stored.kvs([item.number for item in rows]) == [item.kv for item in rows]


@pytest.mark.ci
def test_readers_see_every_row_beside_writes_deletions_and_checkpoints(opened):
    stored = SqliteRevisions(opened, CACHE_BYTES)
    rows = [row(number, number + 1, size=number % 9 * 100 + 1) for number in range(1, 1501)]
    kept = {item.number: item for item in rows if item.number % 2}
    stored.add(rows[:10])
    added = 10
    finished = threading.Event()

    def read():
        rng = random.Random(threading.get_ident())
        while not finished.is_set():
            numbers = [number for number in rng.sample(range(1, added), 5) if number in kept]
            assert stored.kvs(numbers) == [kept[number].kv for number in numbers]

    with ThreadPoolExecutor() as threads:
        readers = [threads.submit(read) for _ in range(2)]
        try:
            for start in range(10, len(rows), 10):
                stored.add(rows[start : start + 10])
                added = start + 10
                stored.drop(dict.fromkeys(range(start - 8, start + 1, 2), 1))
                stored.clean_up()
                # Each checkpoint has merged the whole WAL, and the next write has restarted it.
                assert opened.checkpoint() < 100
        finally:
            finished.set()
        for reader in readers:
            reader.result(TIMEOUT_SECONDS)


@pytest.mark.parametrize("kept", [0, 4])
def test_a_full_disk_only_delays_a_truncation(storage, kept):
    stored = storage.revisions
    rows = [row(number, number, size=2000) for number in range(1, 10)]
    stored.add(rows)
    storage.write_slice()
    disk = FillableDisk(storage, lambda: True)
    stored.truncate(kept + 1)
    assert list(stored.read(0)) == rows[:kept]
    rows[kept:] = [row(kept + 1, 50, size=3000)]
    stored.add(rows[kept:])
    assert list(stored.read(0)) == rows
    assert storage.has_backlog
    disk.is_full = lambda: False
    storage.write_slice()
    assert list(SqliteRevisions(storage._database, 0).read(0)) == rows
    assert stored.kvs([each.number for each in rows]) == [each.kv for each in rows]


@pytest.mark.parametrize("seed", first_in_smoke(range(30)))
def test_stored_metadata_describes_the_stored_rows_and_nothing_held(opened, seed):
    """Changes before the first release are those of a start, which replays the stored log."""
    rng = random.Random(seed)
    stored = SqliteRevisions(opened, CACHE_BYTES)
    applied = 0
    released = None
    for action in rng.choices(("apply", "release", "write"), (2, 1, 1), k=12):
        if action == "apply":
            applied += 1
            stored.add([row(applied, applied + 1)])
            stored.set_metadata("state", lambda: b"%d" % applied)  # noqa: B023
        elif action == "release":
            stored.release()
            released = applied
        else:
            rng.choice((stored.write_slice, stored.clean_up))()
            restarted = SqliteRevisions(opened, CACHE_BYTES)
            expected = applied if released is None else released
            assert len(list(restarted.read(0))) == expected
            assert int(restarted.metadata().get("state", 0)) == expected
