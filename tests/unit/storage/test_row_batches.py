"""These tests check that v3 rows stored in batches can be read, dropped and truncated singly."""

from __future__ import annotations

import contextlib
import random
import sqlite3
from contextlib import closing
from pathlib import Path
from zlib import crc32

import pytest
from msgspec import structs

from tests.unit.storage.builders import CACHE_BYTES, build_migrations, row, write
from vard_http.storage import StorageError, database, revisions, row_batches
from vard_http.storage.database import PAGE_SIZE, Database
from vard_http.storage.revisions import SqliteRevisions
from vard_http.storage.schema import MIGRATIONS
from vard_http.storage.worker import Worker
from vard_http.v3.mvcc.rows import Row


def stored_with(opened: Database, rows: list[Row]) -> SqliteRevisions:
    """Returns a SqliteRevisions that has these rows on disk and none in memory."""
    stored = SqliteRevisions(opened, CACHE_BYTES, Worker())
    stored.add(rows)
    while stored._rows:
        write(stored, opened)
    return SqliteRevisions(opened, CACHE_BYTES, Worker())


def assert_stored(opened: Database, rows: list[Row]) -> None:
    """Asserts that a restart would find exactly these rows."""
    stored = SqliteRevisions(opened, CACHE_BYTES, Worker())
    assert list(stored.read(0)) == rows
    assert [stored.row(item.number) for item in reversed(rows)] == rows[::-1]
    assert stored.size == sum(len(item.kv) for item in rows)


def test_small_changes_share_a_page_and_a_large_one_is_alone(opened: Database) -> None:
    rows = [row(n, n + 1, size=PAGE_SIZE if n == 50 else 10) for n in range(1, 200)]
    stored_with(opened, rows)
    batches = dict(opened.query("SELECT number, length(earlier) FROM change"))
    assert len(batches) < 8
    assert max(batches.values()) < PAGE_SIZE
    assert batches[50] == 0
    assert_stored(opened, rows)


@pytest.mark.parametrize("seed", range(10))
def test_rows_can_be_dropped_in_any_order(opened: Database, seed: int) -> None:
    rng = random.Random(seed)
    rows = [row(n, n + 1, size=rng.choice((1, 20, 500))) for n in range(1, 300)]
    stored = stored_with(opened, rows)
    while rows:
        dropped = rng.sample(rows, rng.randint(1, len(rows)))
        stored.drop({item.number: item for item in dropped})
        while stored.pending_drops:
            write(stored, opened)
        rows = [item for item in rows if item not in dropped]
        assert stored.size == sum(len(item.kv) for item in rows)
        assert_stored(opened, rows)


@pytest.mark.parametrize(
    ("limit", "value"), [("DELETE_SLICE_BYTES", 1), ("DELETE_SLICE_SECONDS", 0)]
)
def test_a_slice_of_deletions_ends_by_bytes_and_by_time(opened, monkeypatch, limit, value):
    rows = [row(n, n + 1) for n in range(1, 10)]
    stored = stored_with(opened, rows)
    stored.drop({item.number: item for item in rows})
    monkeypatch.setattr(revisions, limit, value)
    write(stored, opened)
    assert_stored(opened, rows[1:])
    assert stored.pending_drops == len(rows) - 1


def test_a_rolled_back_write_of_rows_can_be_retried(opened):
    rows = [row(n, n + 1) for n in range(1, 10)]
    stored = stored_with(opened, rows[:5])
    stored.add(rows[5:])
    stored.drop({item.number: item for item in rows[:7]})
    with contextlib.suppress(InterruptedError), opened.transaction() as connection:
        stored.write(connection)
        raise InterruptedError
    while stored.pending_drops:
        write(stored, opened)
    assert_stored(opened, rows[7:])


def test_a_paused_read_does_not_return_rows_that_were_dropped_before_it(opened):
    rows = [row(n, n + 1) for n in range(1, 4)]
    stored = stored_with(opened, rows)
    stored.drop({2: rows[2]})
    reading = stored.read(0)
    assert next(reading) == rows[0]
    write(stored, opened)
    assert list(reading) == [rows[2]]


def test_a_page_of_large_batches_after_small_ones_is_bounded_in_bytes(opened, monkeypatch):
    small = [row(n, n + 1, size=PAGE_SIZE // 3) for n in range(100, 200)]
    large = [row(n, n + 1, size=100_000) for n in range(200, 230)]
    stored = stored_with(opened, small + large)
    pages = []
    read = row_batches.read

    def recording_read(*arguments):
        pages.append(read(*arguments))
        return pages[-1]

    monkeypatch.setattr(row_batches, "read", recording_read)
    assert list(stored.read(0)) == small + large
    assert max(sum(len(item.kv) for item in page) for page in pages) < 400_000


@pytest.mark.parametrize("end", [0, 1, 2, 70, 199, 200])
def test_truncation_can_split_a_batch(opened: Database, end: int) -> None:
    rows = [row(n, n + 1) for n in range(1, 200)]
    stored_with(opened, rows).truncate(end)
    assert_stored(opened, [item for item in rows if item.number < end])


def test_a_truncated_row_is_not_served_from_the_batch_cache(opened: Database) -> None:
    stored = stored_with(opened, [row(1, 2), row(2, 3)])
    stored.row(2)
    stored.truncate(2)
    other = row(2, 3, size=5)
    stored.add([other])
    write(stored, opened)
    assert stored.row(2) == other


@pytest.mark.parametrize("damage", ["earlier = x''", "earlier = x'90'", "earlier_bytes = 1"])
def test_damage_to_the_earlier_changes_of_a_batch_is_detected(
    opened: Database, damage: str
) -> None:
    stored = stored_with(opened, [row(1, 2), row(2, 3)])
    with opened.transaction() as connection:
        connection.execute(f"UPDATE change SET {damage}")
    with pytest.raises(StorageError, match="change 2 fails its checksum"):
        stored.kv(1)


def test_rows_written_by_version_0_4_read_as_batches_of_one(tmp_path: Path) -> None:
    path = tmp_path / "vard.db"
    old = row(1, 2)
    database.create(path, build_migrations(4), ())
    with closing(sqlite3.connect(path)) as connection, connection:
        columns = *structs.astuple(old), crc32(old.kv, crc32(b"1 2 0 0 0 "))
        connection.execute("INSERT INTO change VALUES (?, ?, ?, ?, ?, ?, ?, ?)", columns)
    migrated = Database(path, MIGRATIONS)
    stored_with(migrated, [row(2, 3), row(3, 4)])
    assert_stored(migrated, [old, row(2, 3), row(3, 4)])
