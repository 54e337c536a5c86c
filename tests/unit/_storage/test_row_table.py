"""Checks that v3 rows stored in batches can be read, dropped and truncated singly."""

import contextlib
import random
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from tests.harness.samples.storage import CACHE_BYTES, row, write
from tests.harness.tiers import first_in_smoke
from vard_http._statemachine.mvcc.keys.rows import Row
from vard_http._storage import StorageError, revisions, row_table
from vard_http._storage.database import Database
from vard_http._storage.drafts import PAGE_SIZE
from vard_http._storage.revisions import SqliteRevisions


def stored_with(opened: Database, rows: list[Row]) -> SqliteRevisions:
    """Returns a SqliteRevisions that has these rows on disk and none in memory."""
    stored = SqliteRevisions(opened, CACHE_BYTES)
    stored.add(rows)
    while stored._pending:
        write(stored, opened)
    return SqliteRevisions(opened, CACHE_BYTES)


def assert_stored(opened: Database, rows: list[Row]) -> None:
    """Asserts that a restart would find exactly these rows."""
    stored = SqliteRevisions(opened, CACHE_BYTES)
    assert list(stored.read(0)) == rows
    assert [stored.row(item.number) for item in reversed(rows)] == rows[::-1]
    assert [item.size for item in stored.summaries(0)] == [item.size for item in rows]
    large = [item for item in stored.summaries(0) if item.value_id]
    assert opened.query("SELECT count(*) FROM value") == [(len(large),)], "a value has leaked"


def test_small_rows_share_a_page_and_a_large_value_is_stored_apart(opened: Database) -> None:
    rows = [row(n, n + 1, size=PAGE_SIZE if n == 50 else 10) for n in range(1, 200)]
    stored_with(opened, rows)
    batches = dict(opened.query("SELECT id, length(data) FROM row_batch"))
    assert len(batches) < 8
    assert max(batches.values()) < PAGE_SIZE
    assert opened.query("SELECT length(data) FROM value") == [(2 * PAGE_SIZE,)]
    assert_stored(opened, rows)


@pytest.mark.parametrize("seed", first_in_smoke(range(10)))
def test_rows_can_be_dropped_in_any_order(opened: Database, seed: int) -> None:
    rng = random.Random(seed)
    rows = [row(n, n + 1, size=rng.choice((1, 20, 500))) for n in range(1, 300)]
    stored = stored_with(opened, rows)
    while rows:
        dropped = rng.sample(rows, rng.randint(1, len(rows)))
        stored.drop({item.number: item.size for item in dropped})
        while stored.pending_drops:
            stored.clean_up()
        rows = [item for item in rows if item not in dropped]
        assert stored.dropped_bytes == 0
        assert_stored(opened, rows)


@pytest.mark.parametrize(
    ("limit", "value"), [("DELETE_SLICE_STEPS", 1), ("DELETE_SLICE_SECONDS", 0)]
)
def test_a_slice_of_deletions_ends_by_count_and_by_time(opened, monkeypatch, limit, value):
    rows = [row(n, n + 1) for n in range(1, 10)]
    stored = stored_with(opened, rows)
    stored.drop({item.number: item.size for item in rows})
    monkeypatch.setattr(revisions, "DELETE_STEP_ROWS", 1)
    monkeypatch.setattr(revisions, limit, value)
    stored.clean_up()
    assert_stored(opened, rows[1:])
    assert stored.pending_drops == len(rows) - 1


def test_a_slice_of_deletions_is_shorter_after_a_short_pause(opened, monkeypatch):
    rows = [row(n, n + 1) for n in range(1, 10)]
    stored = stored_with(opened, rows)
    stored.drop({item.number: item.size for item in rows})
    monkeypatch.setattr(revisions, "DELETE_STEP_ROWS", 1)
    monkeypatch.setattr(revisions, "DELETE_SLICE_STEPS", 3)
    remaining = []
    for now in (0.0, 0.0, 1.0):
        monkeypatch.setattr(revisions, "clocks", SimpleNamespace(monotonic=lambda now=now: now))
        stored.clean_up()
        remaining.append(stored.pending_drops)
    assert remaining == [6, 5, 2]


def test_a_rolled_back_write_of_rows_can_be_retried(opened):
    rows = [row(n, n + 1) for n in range(1, 10)]
    stored = stored_with(opened, rows[:5])
    stored.add(rows[5:])
    stored.drop({item.number: item.size for item in rows[:7]})
    with contextlib.suppress(InterruptedError), opened.transaction() as connection:
        stored.write(connection)
        raise InterruptedError
    while stored.pending_drops:
        stored.clean_up()
    assert_stored(opened, rows[7:])


def test_a_paused_read_does_not_return_rows_that_were_dropped_before_it(opened):
    rows = [row(n, n + 1) for n in range(1, 4)]
    stored = stored_with(opened, rows)
    stored.drop({2: 1})
    reading = stored.read(0)
    assert next(reading) == rows[0]
    stored.clean_up()
    assert list(reading) == [rows[2]]


def test_a_page_of_large_values_after_small_ones_is_bounded_in_bytes(opened, monkeypatch):
    small = [row(n, n + 1, size=PAGE_SIZE // 3) for n in range(100, 200)]
    large = [row(n, n + 1, size=100_000) for n in range(200, 230)]
    stored = stored_with(opened, small + large)
    pages = []
    read = stored._table.whole_rows

    def recording_read(*arguments):
        pages.append(read(*arguments))
        return pages[-1]

    monkeypatch.setattr(stored._table, "whole_rows", recording_read)
    assert list(stored.read(0)) == small + large
    assert max(sum(len(item.kv) for item in page) for page in pages) < 600_000


@pytest.mark.parametrize("end", [0, 1, 2, 70, 199, 200])
def test_truncation_can_split_a_batch(opened: Database, end: int) -> None:
    rows = [row(n, n + 1, size=n % 3 * 300 + 1) for n in range(1, 200)]
    stored_with(opened, rows).truncate(end)
    assert_stored(opened, [item for item in rows if item.number < end])


def test_a_truncated_row_is_not_served_from_the_cache(opened: Database) -> None:
    stored = stored_with(opened, [row(1, 2), row(2, 3)])
    stored.kv(2)
    stored.truncate(2)
    other = row(2, 3, size=5)
    stored.add([other])
    write(stored, opened)
    assert stored.kv(2) == other.kv


@pytest.mark.parametrize(
    ("damage", "message"),
    [
        ("UPDATE row_batch SET data = x'90'", "row_batch 2 fails its checksum"),
        ("UPDATE row_batch SET id = 3", "row_batch 3 fails its checksum"),
        ("UPDATE value SET data = zeroblob(2000)", "value 1 fails its checksum"),
        ("DELETE FROM value", "value 1 is missing"),
        ("DELETE FROM row_batch", "row 1 is missing"),
    ],
)
def test_damage_is_detected(opened, damage, message):
    stored = stored_with(opened, [row(1, 2, size=2000), row(2, 3)])
    with opened.transaction() as connection:
        connection.execute(damage)
    with pytest.raises(StorageError, match=message):
        stored.kv(1)


@pytest.mark.parametrize("fits", [True, False])
def test_a_scattered_list_reads_each_batch_once_if_the_cache_can_hold_them(
    opened, monkeypatch, fits
):
    rows = [row(n, n + 1, size=20) for n in range(1, 3000)]
    stored_with(opened, rows)
    stored = SqliteRevisions(opened, 4 << 20 if fits else 256 << 10)
    decode = Mock(wraps=row_table._decode)
    monkeypatch.setattr(row_table, "_decode", decode)
    random.Random(1).shuffle(rows)
    stored.cache(9999, b"in regular use")
    pages = [rows[start : start + 256] for start in range(0, len(rows) if fits else 1, 256)]
    for page in pages:
        assert stored.kvs([item.number for item in page]) == [item.kv for item in page]
    ((batches,),) = opened.query("SELECT count(*) FROM row_batch")
    assert decode.call_count < 2 * batches
    assert stored.cached(9999) == b"in regular use"
