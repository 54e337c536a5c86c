"""Changes that share a row of their table are still read, dropped and cut off one by one."""

from __future__ import annotations

import contextlib
import random
import sqlite3
from contextlib import closing
from pathlib import Path
from zlib import crc32

import pytest
from msgspec import structs

from tests.unit.storage.test_migrations import versions
from tests.unit.storage.test_revisions import CACHE, row, write
from vard_http.storage import StorageError, database, revisions
from vard_http.storage import row_batches as packs
from vard_http.storage.database import PAGE_SIZE, Database
from vard_http.storage.revisions import SqliteRevisions
from vard_http.storage.schema import MIGRATIONS
from vard_http.storage.worker import Worker
from vard_http.v3.mvcc.rows import Row


def kept_with(opened: Database, rows: list[Row]) -> SqliteRevisions:
    """They are on disk, and not in memory."""
    kept = SqliteRevisions(opened, CACHE, Worker())
    kept.add(rows)
    while kept._rows:
        write(kept, opened)
    return SqliteRevisions(opened, CACHE, Worker())


def assert_holds(opened: Database, rows: list[Row]) -> None:
    """As a start would find it."""
    kept = SqliteRevisions(opened, CACHE, Worker())
    assert list(kept.read(0)) == rows
    assert [kept.row(one.number) for one in reversed(rows)] == rows[::-1]
    assert kept.size == sum(len(one.kv) for one in rows)


def test_small_changes_share_a_page_and_a_large_one_is_alone(opened: Database) -> None:
    rows = [row(n, n + 1, size=PAGE_SIZE if n == 50 else 10) for n in range(1, 200)]
    kept_with(opened, rows)
    packs = dict(opened.query("SELECT number, length(earlier) FROM change"))
    assert len(packs) < 8
    assert max(packs.values()) < PAGE_SIZE
    assert packs[50] == 0
    assert_holds(opened, rows)


@pytest.mark.parametrize("seed", range(10))
def test_any_are_dropped_in_any_order_and_the_others_stay(opened: Database, seed: int) -> None:
    chance = random.Random(seed)
    rows = [row(n, n + 1, size=chance.choice((1, 20, 500))) for n in range(1, 300)]
    kept = kept_with(opened, rows)
    while rows:
        dropped = chance.sample(rows, chance.randint(1, len(rows)))
        kept.drop({one.number: one for one in dropped})
        while kept.pending_drops:
            write(kept, opened)
        rows = [one for one in rows if one not in dropped]
        assert kept.size == sum(len(one.kv) for one in rows)
        assert_holds(opened, rows)


@pytest.mark.parametrize(
    ("limit", "value"), [("DELETE_SLICE_BYTES", 1), ("DELETE_SLICE_SECONDS", 0)]
)
def test_a_slice_of_deletions_ends_by_bytes_and_by_time(opened, monkeypatch, limit, value):
    rows = [row(n, n + 1) for n in range(1, 10)]
    kept = kept_with(opened, rows)
    kept.drop({one.number: one for one in rows})
    monkeypatch.setattr(revisions, limit, value)
    write(kept, opened)
    assert_holds(opened, rows[1:])
    assert kept.pending_drops == len(rows) - 1


def test_a_write_that_was_rolled_back_can_be_repeated(opened):
    rows = [row(n, n + 1) for n in range(1, 10)]
    kept = kept_with(opened, rows[:5])
    kept.add(rows[5:])
    kept.drop({one.number: one for one in rows[:7]})
    with contextlib.suppress(InterruptedError), opened.transaction() as connection:
        kept.write(connection)
        raise InterruptedError
    while kept.pending_drops:
        write(kept, opened)
    assert_holds(opened, rows[7:])


def test_a_paused_read_does_not_return_rows_that_were_dropped_before_it(opened):
    rows = [row(n, n + 1) for n in range(1, 4)]
    kept = kept_with(opened, rows)
    kept.drop({2: rows[2]})
    reading = kept.read(0)
    assert next(reading) == rows[0]
    write(kept, opened)
    assert list(reading) == [rows[2]]


def test_a_page_of_large_packs_after_small_ones_is_bounded_in_bytes(opened, monkeypatch):
    small = [row(n, n + 1, size=PAGE_SIZE // 3) for n in range(100, 200)]
    large = [row(n, n + 1, size=100_000) for n in range(200, 230)]
    kept, pages, read = kept_with(opened, small + large), [], packs.read

    def noting(*arguments):
        pages.append(read(*arguments))
        return pages[-1]

    monkeypatch.setattr(packs, "read", noting)
    assert list(kept.read(0)) == small + large
    assert max(sum(len(one.kv) for one in page) for page in pages) < 400_000


@pytest.mark.parametrize("end", [0, 1, 2, 70, 199, 200])
def test_a_cut_may_go_through_a_pack(opened: Database, end: int) -> None:
    rows = [row(n, n + 1) for n in range(1, 200)]
    kept_with(opened, rows).truncate(end)
    assert_holds(opened, [one for one in rows if one.number < end])


def test_what_was_cut_off_is_not_read_in_place_of_what_follows(opened: Database) -> None:
    kept = kept_with(opened, [row(1, 2), row(2, 3)])
    kept.row(2)
    kept.truncate(2)
    kept.add([other := row(2, 3, size=5)])
    write(kept, opened)
    assert kept.row(2) == other


@pytest.mark.parametrize("damage", ["earlier = x''", "earlier = x'90'", "earlier_bytes = 1"])
def test_damage_to_earlier_changes_is_found(opened: Database, damage: str) -> None:
    kept = kept_with(opened, [row(1, 2), row(2, 3)])
    with opened.transaction() as connection:
        connection.execute(f"UPDATE change SET {damage}")
    with pytest.raises(StorageError, match="change 2 fails its checksum"):
        kept.kv(1)


def test_rows_that_version_0_4_has_written_are_packs_of_one(tmp_path: Path) -> None:
    path, old = tmp_path / "vard.db", row(1, 2)
    database.create(path, versions(4), ())
    with closing(sqlite3.connect(path)) as connection, connection:
        columns = *structs.astuple(old), crc32(old.kv, crc32(b"1 2 0 0 0 "))
        connection.execute("INSERT INTO change VALUES (?, ?, ?, ?, ?, ?, ?, ?)", columns)
    migrated = Database(path, MIGRATIONS)
    kept_with(migrated, [row(2, 3), row(3, 4)])
    assert_holds(migrated, [old, row(2, 3), row(3, 4)])
