"""These tests check that v3 rows read the same whether they are written, pending or cached."""

from __future__ import annotations

import random
import threading
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.harness.timeouts import TIMEOUT_SECONDS
from tests.unit.storage.builders import CACHE_BYTES, row, write
from tests.unit.v3.mvcc.rows import MemoryRows
from vard_http.storage import StorageError, database
from vard_http.storage.database import Database
from vard_http.storage.revisions import FLUSH_THRESHOLD_ROWS, SqliteRevisions
from vard_http.storage.schema import MIGRATIONS
from vard_http.storage.worker import Worker
from vard_http.v3.mvcc.apply import V3Applier
from vard_http.v3.mvcc.commands import KIND_V3, encode_command
from vard_http.v3.mvcc.revisions import Revisions
from vard_http.v3.mvcc.rows import Busy
from vard_http.v3.pb.messages import DeleteRangeRequest, PutRequest


def test_written_and_pending_rows_read_the_same(opened: Database) -> None:
    stored = SqliteRevisions(opened, CACHE_BYTES, Worker())
    rows = [row(number, number // 2 + 2, position=number % 2) for number in range(1, 1000)]
    for item in rows:
        stored.add([item])
        if item.number == 600:
            write(stored, opened)
    assert list(stored.read(0)) == rows
    assert list(stored.read(550)) == rows[549:]
    for item in random.Random(1).sample(rows, 500):
        assert stored.kv(item.number) == item.kv
    for revision in (0, 2, 3, 299, 302, 303, 500):
        first = next(item for item in rows if item.revision >= revision)
        assert stored.first_of(revision) == first.number
    assert stored.first_of(502) == 1000


def test_rows_of_a_whole_snapshot_do_not_pile_up_in_the_wal(
    opened: Database, tmp_path: Path
) -> None:
    stored = SqliteRevisions(opened, CACHE_BYTES, Worker())
    for number in range(1, 10):
        stored.add([row(number, number, size=1 << 20)])
        stored.flush_excess()
    assert (tmp_path / "vard.db-wal").stat().st_size < 5 << 20


def test_dropped_rows_are_deleted_and_the_others_remain(opened: Database) -> None:
    stored = SqliteRevisions(opened, CACHE_BYTES, Worker())
    for number in range(1, 101):
        stored.add([row(number, number + 1)])
    write(stored, opened)
    stored.add([row(101, 102)])
    stored.add([row(102, 103)])
    stored.drop(dict.fromkeys([*range(1, 50), 60, 101], row(102, 103)))
    remaining = [*range(50, 60), *range(61, 101), 102]
    assert [item.number for item in stored.read(0)] == remaining
    while stored.pending_drops:
        write(stored, opened)
    assert [
        item.number for item in SqliteRevisions(opened, CACHE_BYTES, Worker()).read(0)
    ] == remaining
    for revision, first in ((2, 50), (61, 61), (102, 102)):
        assert next(stored.read(stored.first_of(revision))).number == first


def test_an_empty_store_has_no_rows_and_begins_at_one(opened: Database) -> None:
    stored = SqliteRevisions(opened, CACHE_BYTES, Worker())
    assert list(stored.read(0)) == []
    assert stored.first_of(2) == 1


def test_the_cache_stays_within_its_size(opened: Database) -> None:
    stored = SqliteRevisions(opened, CACHE_BYTES, Worker())
    for number in range(1, 301):
        stored.add([row(number, number + 1, size=100)])
    write(stored, opened)
    cached = {**stored._young, **stored._old}
    assert 0 < sum(len(kv) for kv in cached.values()) <= CACHE_BYTES
    assert stored.kv(1) == row(1, 2, size=100).kv


def test_metadata_is_stored_updated_and_deleted(opened: Database) -> None:
    stored = SqliteRevisions(opened, CACHE_BYTES, Worker())
    stored.set_metadata("lease/1", b"60")
    stored.set_metadata("lease/2", b"5")
    write(stored, opened)
    stored.set_metadata("lease/1", None)
    stored.set_metadata("lease/2", b"6")
    write(stored, opened)
    assert SqliteRevisions(opened, CACHE_BYTES, Worker()).metadata() == {"lease/2": b"6"}


def test_writing_is_due_by_rows_and_by_bytes(opened: Database) -> None:
    stored = SqliteRevisions(opened, CACHE_BYTES, Worker())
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
    database.create(path, MIGRATIONS, ())
    slice_rows = 256
    monkeypatch.setattr("vard_http.storage.revisions.SLICE_ROWS", slice_rows)
    # Putting and deleting these keys makes a little more than four slices of rows.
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
    for slices in range(1, 7):
        opened = Database(path, MIGRATIONS)
        stored = SqliteRevisions(opened, CACHE_BYTES, Worker())
        applier = V3Applier(stored)
        applied_at_start.append(applier.store.applied)
        assert replay(applier) == expected
        for _ in range(slices):
            write(stored, opened)
        opened.close()
    assert applied_at_start == [0] * 5 + [len(log)]


def test_damaged_rows_and_metadata_fail_their_checksums(opened: Database) -> None:
    stored = SqliteRevisions(opened, CACHE_BYTES, Worker())
    stored.add([row(1, 2)])
    stored.set_metadata("applied", b"7")
    write(stored, opened)
    with opened.transaction() as connection:
        connection.execute("UPDATE change SET kv = x'00'")
        connection.execute("UPDATE fact SET value = x'00'")
    damaged = SqliteRevisions(opened, CACHE_BYTES, Worker())
    with pytest.raises(StorageError, match="change 1 fails its checksum"):
        damaged.kv(1)
    with pytest.raises(StorageError, match="'applied' fails its checksum"):
        damaged.metadata()


def test_other_threads_read_only_from_memory_while_the_storage_thread_works(
    opened: Database,
) -> None:
    worker = Worker()
    stored = SqliteRevisions(opened, CACHE_BYTES, worker)
    rows = [row(number, number + 1, size=100) for number in range(1, 301)]
    for item in rows:
        stored.add([item])
    write(stored, opened)
    stored.add([row(301, 302)])
    resume = threading.Event()
    ended = threading.Event()

    def job() -> None:
        resume.wait()
        write(stored, opened)

    worker.run(job, lambda _: ended.set())
    assert [stored.kv(number) for number in (299, 301)] == [rows[298].kv, row(301, 302).kv]
    busy_calls: list[Callable[[], object]] = [
        lambda: stored.kv(1),
        lambda: stored.first_of(1),
        lambda: next(stored.read(1)),
        lambda: stored.drop({301: rows[0]}),
    ]
    for read in busy_calls:
        with pytest.raises(Busy):
            read()
    resume.set()
    assert ended.wait(TIMEOUT_SECONDS)
    assert stored.kv(1) == rows[0].kv
    assert [item.number for item in stored.read(300)] == [300, 301]
    worker.end()


def test_a_sweep_that_finds_the_storage_busy_can_be_retried(opened: Database) -> None:
    worker = Worker()
    stored = SqliteRevisions(opened, CACHE_BYTES, worker)
    revisions = Revisions(stored)
    revisions.put(b"gone", b"", 0)
    revisions.commit()
    revisions.delete(revisions.live_in_range(b"gone", b""))
    revisions.commit()
    revisions.put(b"kept", b"", 0)
    revisions.commit()
    revisions.compact(revisions.revision)
    resume = threading.Event()
    ended = threading.Event()

    def job() -> None:
        resume.wait()

    worker.run(job, lambda _: ended.set())
    with pytest.raises(Busy):
        revisions.sweep(100)
    resume.set()
    assert ended.wait(TIMEOUT_SECONDS)
    revisions.sweep(100)
    assert [row.key for row in stored.read(0)] == [b"kept"]
    worker.end()
