"""The key history's limits, its crash recovery, purges, and its SQL form."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace
from sqlite_utils import Database as SqliteUtils

from vard_http._statemachine.key_history import V2, V3, Change, Purge
from vard_http._storage import StorageFull, drafts
from vard_http._storage.database import Database
from vard_http._storage.history import tables
from vard_http._storage.history.store import SqliteKeyHistory
from vard_http._storage.schema import MIGRATIONS
from vard_http._undo.moments import with_doubt
from vard_http._util import clocks

HOUR = 3600 * 10**9


def change(index: int, *, at: int = 0, key: bytes = b"/a", api: int = V2, size: int = 1) -> Change:
    return Change(api, index, at, "me", "set", key, index - 1, b"x" * size)


@pytest.fixture
def opened(tmp_path: Path) -> Iterator[Database]:
    drafts.create(tmp_path / "vard.db", MIGRATIONS, ())
    opened = Database(tmp_path / "vard.db", MIGRATIONS)
    yield opened
    opened.close()


def write(history: SqliteKeyHistory, opened: Database, *changes: Change) -> None:
    for record in changes:
        history.add(record)
    while history.buffer.has_pending:
        with opened.transaction() as connection:
            history.write(connection)


def unpack(history: SqliteKeyHistory, opened: Database, monkeypatch: pytest.MonkeyPatch) -> None:
    """Unpacks all batches, as the member does when it is idle."""
    monkeypatch.setattr(tables, "IDLE_SECONDS", 0)
    while history.tables.should_unpack:
        with opened.transaction() as connection:
            history.tables.unpack(connection)


def revisions(history: SqliteKeyHistory) -> list[int]:
    return [record.revision for span in history.spans() for record in reversed(history.read(span))]


def test_changes_are_read_back_packed_unpacked_and_after_a_restart(
    opened: Database, monkeypatch: pytest.MonkeyPatch
) -> None:
    history = SqliteKeyHistory(opened)
    changes = [change(index, key=b"/%d\xff" % index) for index in range(1, 1001)]
    changes[::2] = [replace(each, expires=HOUR, directory_expires=-1) for each in changes[::2]]
    write(history, opened, *changes[:700])
    unpack(history, opened, monkeypatch)
    write(history, opened, *changes[700:])
    for reader in (history, SqliteKeyHistory(opened)):
        actual = [record for span in reader.spans() for record in reversed(reader.read(span))]
        assert actual == changes


def test_a_large_delete_is_written_in_slices_and_in_order(opened: Database) -> None:
    history = SqliteKeyHistory(opened)
    history.add(change(1))
    history.add_all(change(2, key=b"/d/%d" % number) for number in range(5000))
    history.add(change(3))
    with opened.transaction() as connection:
        history.write(connection)
    assert history.needs_own_write
    write(history, opened)
    assert not history.needs_own_write
    assert revisions(history) == [1, *[2] * 5000, 3]


def test_a_read_is_filtered_by_api_and_key_range(opened: Database) -> None:
    history = SqliteKeyHistory(opened)
    keys = (b"/a", b"/b", b"/b/c", b"/b\xff", b"/c")
    write(history, opened, *(change(9, key=key) for key in keys), change(9, key=b"/b", api=V3))
    (span,) = history.spans()
    actual = [record.key for record in history.read(span, V2, b"/b", b"/c")]
    assert actual == [b"/b\xff", b"/b/c", b"/b"]


def test_the_oldest_changes_expire_beyond_the_size_limit(opened: Database) -> None:
    history = SqliteKeyHistory(opened)
    history.set_limits(10_000, HOUR)
    for index in range(100):
        write(history, opened, change(index, size=1000))
        assert history.size <= 10_000
    assert revisions(history) == list(range(91, 100))


def test_changes_beyond_the_age_limit_expire_at_the_next_write(opened: Database) -> None:
    history = SqliteKeyHistory(opened)
    history.set_limits(10_000, HOUR)
    for hours in (0, 1, 3):
        history.share_limits(0, hours * HOUR)
        write(history, opened, change(hours, at=hours * HOUR))
    assert revisions(history) == [3]


def test_a_size_limit_of_zero_disables_and_deletes_the_history(opened: Database) -> None:
    history = SqliteKeyHistory(opened)
    write(history, opened, change(1))
    history.set_limits(0, HOUR)
    assert not history.is_enabled
    assert opened.query("SELECT count(*) FROM history_packed") == [(0,)]


def test_resume_deletes_the_last_index_if_it_will_be_replayed(opened: Database) -> None:
    history = SqliteKeyHistory(opened)
    write(
        history,
        opened,
        change(1),
        change(2, key=b"/d/a"),
        change(2, key=b"/d/b"),
        change(7, api=V3),
    )
    assert history.resume(3) == 2
    assert revisions(history) == [1, 2, 2, 7]
    assert history.resume(2) == 1
    assert revisions(history) == [1, 7]


@pytest.mark.parametrize("is_unpacked", [False, True])
def test_a_dropped_change_from_a_slow_clock_may_be_as_late_as_its_doubt_says(
    opened: Database, monkeypatch: pytest.MonkeyPatch, is_unpacked: bool
) -> None:
    history = SqliteKeyHistory(opened)
    write(history, opened, change(2, at=with_doubt(10 * HOUR, 5 * HOUR), size=1000))
    if is_unpacked:
        unpack(history, opened, monkeypatch)
    history = SqliteKeyHistory(opened)
    history.set_limits(500, 1000 * HOUR)
    write(history, opened, change(3, at=100 * HOUR))
    assert revisions(history) == [3]
    assert 15 * HOUR <= history.complete_after() < 100 * HOUR


@pytest.mark.parametrize(("batch_seconds", "pause_seconds"), [(0.002, 0.06), (0.02, 0.6), (5, 1)])
def test_unpacking_pauses_for_longer_after_a_slower_batch(
    opened: Database, monkeypatch: pytest.MonkeyPatch, batch_seconds, pause_seconds
) -> None:
    now = 0.0
    monkeypatch.setattr(clocks, "monotonic", lambda: now)
    history = SqliteKeyHistory(opened)
    write(history, opened, change(2))
    write(history, opened, change(3))
    now += 2

    def insert_slowly(*arguments):
        nonlocal now
        now += batch_seconds
        insert_rows(*arguments)

    insert_rows = tables.insert_rows
    monkeypatch.setattr(tables, "insert_rows", insert_slowly)
    with opened.transaction() as connection:
        history.tables.unpack(connection)
    now += 0.9 * pause_seconds
    assert not history.tables.should_unpack
    now += 0.2 * pause_seconds
    assert history.tables.should_unpack


def test_sqlite_utils_shows_keys_and_values_as_text(
    opened: Database, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    history = SqliteKeyHistory(opened)
    write(history, opened, change(2, key="/é".encode()))
    unpack(history, opened, monkeypatch)
    opened.close()
    (row,) = SqliteUtils(tmp_path / "vard.db")["history"].rows
    shown = {name: row[name] for name in ("key", "before", "by", "action", "revision", "since")}
    assert shown == {
        "key": "/é",
        "before": "x",
        "by": "me",
        "action": "set",
        "revision": 2,
        "since": 1,
    }


def test_a_rolled_back_history_write_can_be_retried(
    opened: Database, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tables, "IDLE_SECONDS", 0)
    history = SqliteKeyHistory(opened)
    history.set_limits(3500, HOUR)
    for index in range(1, 9):
        history.add(change(index, size=1000))
        before = history.size, revisions(history)
        with pytest.raises(StorageFull), opened.transaction() as connection:  # noqa: PT012
            if history.tables.should_unpack:
                history.tables.unpack(connection)
            history.write(connection)
            raise StorageFull
        assert (history.size, revisions(history)) == before
        write(history, opened)
    assert revisions(history) == revisions(SqliteKeyHistory(opened)) == [6, 7, 8]


def test_spans_are_bounded_in_bytes_after_a_restart(
    opened: Database, monkeypatch: pytest.MonkeyPatch
) -> None:
    history = SqliteKeyHistory(opened)
    write(history, opened, *(change(index, size=600_000) for index in range(1, 10)))
    unpack(history, opened, monkeypatch)
    history = SqliteKeyHistory(opened)
    assert [len(history.read(span)) for span in history.spans()] == [2, 2, 2, 2, 1]


def test_pending_changes_are_written_once_the_history_is_idle(opened: Database) -> None:
    history = SqliteKeyHistory(opened)
    for index in (1, 2):
        history.add(change(index))
        history.check_idle()
        assert not history.needs_own_write
    history.check_idle()
    assert history.needs_own_write
    write(history, opened)
    assert not history.needs_own_write


@pytest.mark.parametrize("as_rows", [False, True])
def test_excluded_and_purged_changes_are_hidden_immediately_and_then_scrubbed(
    opened: Database, monkeypatch: pytest.MonkeyPatch, as_rows: bool
) -> None:
    history = SqliteKeyHistory(opened)
    keys = (b"/secret", b"/purged", b"/other", b"/purged")
    changes = [change(index, key=key) for index, key in enumerate(keys, 1)]
    write(history, opened, *changes)
    if as_rows:
        unpack(history, opened, monkeypatch)
    history.set_excluded([b"/secret"])
    history.set_purges([Purge(b"/p", 3, 0, 0)])
    assert revisions(history) == [3, 4]
    history.scrub(history.spans()[0])
    assert revisions(SqliteKeyHistory(opened)) == [3, 4]
    history.replace([changes])  # as from a snapshot
    assert revisions(SqliteKeyHistory(opened)) == [3, 4]


def test_a_span_from_before_a_snapshot_is_not_scrubbed(opened: Database) -> None:
    """A leader's snapshot and another purge may arrive between two steps of an erasure."""
    history = SqliteKeyHistory(opened)
    write(history, opened, *(change(index) for index in range(1, 6)))
    (stale,) = history.spans()
    history.replace([[change(6, key=b"/purged"), change(7, key=b"/other")]])
    history.set_purges([Purge(b"/p", 7, 0, 0)])
    history.scrub(stale)
    assert revisions(history) == [7]
    history.scrub(history.spans()[0])
    assert revisions(SqliteKeyHistory(opened)) == [7]


@pytest.mark.parametrize("error", [-900 * HOUR, 900 * HOUR])
def test_a_wrong_time_takes_no_change_out_early(opened: Database, error: int) -> None:
    now = 1000 * HOUR
    history = SqliteKeyHistory(opened)
    history.set_limits(1 << 20, 10 * HOUR)
    history.share_limits(0, now)
    write(history, opened, change(1, at=now), change(2, at=now + error))
    history.add_all(iter([change(3, at=now + error)]))
    write(history, opened)
    write(history, opened, change(4, at=now))
    assert revisions(history) == [1, 2, 3, 4]
    history.share_limits(0, now + 11 * HOUR)
    write(history, opened, change(5, at=now + 11 * HOUR))
    assert revisions(history) == [5]
