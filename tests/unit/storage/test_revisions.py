"""What the v3 API's store keeps: read back the same, whether written, waiting or cached."""

from __future__ import annotations

import random
import threading
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.unit.v3.mvcc.rows import MemoryRows
from vard_http.storage import StorageError, database
from vard_http.storage.database import Database
from vard_http.storage.revisions import FLUSH_THRESHOLD_ROWS, SLICE_ROWS, SqliteRevisions
from vard_http.storage.schema import MIGRATIONS
from vard_http.storage.worker import Worker
from vard_http.v3.mvcc.apply import V3Applier
from vard_http.v3.mvcc.commands import KIND_V3, encode_command
from vard_http.v3.mvcc.keyvalue import encode_kv, encode_kv_suffix
from vard_http.v3.mvcc.revisions import Revisions
from vard_http.v3.mvcc.rows import Busy, Row
from vard_http.v3.pb.messages import DeleteRangeRequest, PutRequest

CACHE = 10_000


def row(number: int, revision: int, *, position: int = 0, size: int = 20) -> Row:
    kv = encode_kv(b"key", 1, revision, 1, encode_kv_suffix(b"%d" % number * size, 0))
    return Row(number, revision, position, number % 7 == 0, kv)


def write(kept: SqliteRevisions, opened: Database) -> None:
    with opened.transaction() as connection:
        kept.write(connection)
    kept.written()


def test_rows_are_the_same_written_or_waiting(opened: Database) -> None:
    kept = SqliteRevisions(opened, CACHE, Worker())
    rows = [row(number, number // 2 + 2, position=number % 2) for number in range(1, 1000)]
    for one in rows:
        kept.add([one])
        if one.number == 600:
            write(kept, opened)
    assert list(kept.read(0)) == rows
    assert list(kept.read(550)) == rows[549:]
    for one in random.Random(1).sample(rows, 500):
        assert kept.kv(one.number) == one.kv
    for revision in (0, 2, 3, 299, 302, 303, 500):
        first = next(one for one in rows if one.revision >= revision)
        assert kept.first_of(revision) == first.number
    assert kept.first_of(502) == 1000


def test_rows_of_a_whole_snapshot_do_not_pile_up_in_the_wal(
    opened: Database, tmp_path: Path
) -> None:
    kept = SqliteRevisions(opened, CACHE, Worker())
    for number in range(1, 10):
        kept.add([row(number, number, size=1 << 20)])
        kept.flush_excess()
    assert (tmp_path / "vard.db-wal").stat().st_size < 5 << 20


def test_dropped_rows_are_gone_and_the_others_found(opened: Database) -> None:
    kept = SqliteRevisions(opened, CACHE, Worker())
    for number in range(1, 101):
        kept.add([row(number, number + 1)])
    write(kept, opened)
    kept.add([row(101, 102)])
    kept.add([row(102, 103)])
    kept.drop(dict.fromkeys([*range(1, 50), 60, 101], row(102, 103)))
    left = [*range(50, 60), *range(61, 101), 102]
    assert [one.number for one in kept.read(0)] == left
    while kept.pending_drops:
        write(kept, opened)
    assert [one.number for one in SqliteRevisions(opened, CACHE, Worker()).read(0)] == left
    for revision, first in ((2, 50), (61, 61), (102, 102)):
        assert next(kept.read(kept.first_of(revision))).number == first


def test_an_empty_store_has_no_rows_and_begins_at_one(opened: Database) -> None:
    kept = SqliteRevisions(opened, CACHE, Worker())
    assert list(kept.read(0)) == []
    assert kept.first_of(2) == 1


def test_the_cache_keeps_to_its_bytes(opened: Database) -> None:
    kept = SqliteRevisions(opened, CACHE, Worker())
    for number in range(1, 301):
        kept.add([row(number, number + 1, size=100)])
    write(kept, opened)
    cached = {**kept._young, **kept._old}
    assert 0 < sum(len(kv) for kv in cached.values()) <= CACHE
    assert kept.kv(1) == row(1, 2, size=100).kv


def test_facts_are_kept_until_they_are_taken_back(opened: Database) -> None:
    kept = SqliteRevisions(opened, CACHE, Worker())
    kept.set_metadata("lease/1", b"60")
    kept.set_metadata("lease/2", b"5")
    write(kept, opened)
    kept.set_metadata("lease/1", None)
    kept.set_metadata("lease/2", b"6")
    write(kept, opened)
    assert SqliteRevisions(opened, CACHE, Worker()).metadata() == {"lease/2": b"6"}


def test_writing_is_due_by_rows_and_by_bytes(opened: Database) -> None:
    kept = SqliteRevisions(opened, CACHE, Worker())
    for number in range(1, FLUSH_THRESHOLD_ROWS):
        kept.add([row(number, number + 1)])
    assert not kept.due
    kept.add([row(FLUSH_THRESHOLD_ROWS, FLUSH_THRESHOLD_ROWS + 1)])
    assert kept.due
    write(kept, opened)
    kept.add([row(FLUSH_THRESHOLD_ROWS + 1, FLUSH_THRESHOLD_ROWS + 2, size=1 << 20)])
    assert kept.due


def test_a_crash_between_the_slices_of_a_large_write_loses_nothing(tmp_path: Path) -> None:
    """Each restart finds a state from which the log leads to the same one."""
    path = tmp_path / "vard.db"
    database.create(path, MIGRATIONS, ())
    keys = 2 * SLICE_ROWS + 100
    log = [
        *(PutRequest(key=b"%d" % number, value=b"1") for number in range(keys)),
        DeleteRangeRequest(key=b"\0", range_end=b"\0"),
        PutRequest(key=b"5", value=b"2"),
    ]
    commands = [encode_command(request, 1, "") for request in log]

    def replay(part: V3Applier) -> str:
        for index, command in enumerate(commands, 1):
            while part.apply(index, KIND_V3, command) is None:
                pass
        return "".join(part.digest())

    expected = replay(V3Applier(MemoryRows()))
    passed = []
    for slices in range(1, 7):
        opened = Database(path, MIGRATIONS)
        kept = SqliteRevisions(opened, CACHE, Worker())
        part = V3Applier(kept)
        passed.append(part.store.applied)
        assert replay(part) == expected
        for _ in range(slices):
            write(kept, opened)
        opened.close()
    assert passed == [0] * 5 + [len(log)]


def test_damage_is_found(opened: Database) -> None:
    kept = SqliteRevisions(opened, CACHE, Worker())
    kept.add([row(1, 2)])
    kept.set_metadata("applied", b"7")
    write(kept, opened)
    with opened.transaction() as connection:
        connection.execute("UPDATE change SET kv = x'00'")
        connection.execute("UPDATE fact SET value = x'00'")
    damaged = SqliteRevisions(opened, CACHE, Worker())
    with pytest.raises(StorageError, match="change 1 fails its checksum"):
        damaged.kv(1)
    with pytest.raises(StorageError, match="'applied' fails its checksum"):
        damaged.metadata()


def test_while_the_thread_is_at_work_others_get_what_is_in_memory_and_do_not_wait(
    opened: Database,
) -> None:
    worker = Worker()
    kept = SqliteRevisions(opened, CACHE, worker)
    rows = [row(number, number + 1, size=100) for number in range(1, 301)]
    for one in rows:
        kept.add([one])
    write(kept, opened)
    kept.add([row(301, 302)])
    hangs, ended = threading.Event(), threading.Event()

    def job() -> None:
        hangs.wait()
        write(kept, opened)

    worker.run(job, lambda _: ended.set())
    assert [kept.kv(number) for number in (299, 301)] == [rows[298].kv, row(301, 302).kv]
    refused: list[Callable[[], object]] = [
        lambda: kept.kv(1),
        lambda: kept.first_of(1),
        lambda: next(kept.read(1)),
        lambda: kept.drop({301: rows[0]}),
    ]
    for read in refused:
        with pytest.raises(Busy):
            read()
    hangs.set()
    assert ended.wait(10)
    assert kept.kv(1) == rows[0].kv
    assert [one.number for one in kept.read(300)] == [300, 301]
    worker.end()


def test_what_is_compacted_while_the_disk_is_busy_is_dropped_later(opened: Database) -> None:
    worker = Worker()
    kept = SqliteRevisions(opened, CACHE, worker)
    revisions = Revisions(kept)
    revisions.put(b"gone", b"", 0)
    revisions.commit()
    revisions.delete(revisions.live_in_range(b"gone", b""))
    revisions.commit()
    revisions.put(b"kept", b"", 0)
    revisions.commit()
    revisions.compact(revisions.revision)
    hangs, ended = threading.Event(), threading.Event()

    def job() -> None:
        hangs.wait()

    worker.run(job, lambda _: ended.set())
    with pytest.raises(Busy):
        revisions.sweep(100)
    hangs.set()
    assert ended.wait(10)
    revisions.sweep(100)
    assert [row.key for row in kept.read(0)] == [b"kept"]
    worker.end()
