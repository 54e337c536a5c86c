"""The latest changes of keys: bounded, whole after a crash, readable with other tools."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
from sqlite_utils import Database as SqliteUtils

from vard_http.storage import StorageFull, database, key_history
from vard_http.storage.database import Database
from vard_http.storage.key_history import SqliteKeyHistory
from vard_http.storage.schema import MIGRATIONS
from vard_http.storage.worker import Worker
from vard_http.v3.mvcc.key_history import V2, V3, Change, Purge

HOUR = 3600 * 10**9


def change(index: int, *, at: int = 0, key: bytes = b"/a", api: int = V2, size: int = 1) -> Change:
    return Change(api, index, at, "me", "set", key, index - 1, b"x" * size)


@pytest.fixture
def opened(tmp_path: Path) -> Iterator[Database]:
    database.create(tmp_path / "vard.db", MIGRATIONS, ())
    opened = Database(tmp_path / "vard.db", MIGRATIONS)
    yield opened
    opened.close()


def write(kept: SqliteKeyHistory, opened: Database, *changes: Change) -> None:
    for one in changes:
        kept.add(one)
    while kept.has_pending:
        with opened.transaction() as connection:
            kept.write(connection)


def unpack(kept: SqliteKeyHistory, opened: Database, monkeypatch: pytest.MonkeyPatch) -> None:
    """Let there be time."""
    monkeypatch.setattr(key_history, "IDLE_SECONDS", 0)
    while kept.should_unpack:
        with opened.transaction() as connection:
            kept.unpack(connection)


def revisions(kept: SqliteKeyHistory) -> list[int]:
    return [one.revision for span in kept.spans() for one in reversed(kept.read(span))]


def test_changes_are_read_as_they_were_written_and_after_a_start(
    opened: Database, monkeypatch: pytest.MonkeyPatch
) -> None:
    kept = SqliteKeyHistory(opened, Worker())
    changes = [change(index, key=b"/%d\xff" % index) for index in range(1, 1001)]
    write(kept, opened, *changes[:700])
    unpack(kept, opened, monkeypatch)
    write(kept, opened, *changes[700:])
    for each in (kept, SqliteKeyHistory(opened, Worker())):
        found = [one for span in each.spans() for one in reversed(each.read(span))]
        assert found == changes


def test_a_large_removal_is_written_in_slices_and_in_its_place(opened: Database) -> None:
    kept = SqliteKeyHistory(opened, Worker())
    kept.add(change(1))
    kept.add_all(change(2, key=b"/d/%d" % number) for number in range(5000))
    kept.add(change(3))
    with opened.transaction() as connection:
        kept.write(connection)
    assert kept.needs_own_write
    write(kept, opened)
    assert not kept.needs_own_write
    assert revisions(kept) == [1, *[2] * 5000, 3]


def test_only_those_of_the_wanted_keys_are_read(opened: Database) -> None:
    kept = SqliteKeyHistory(opened, Worker())
    keys = (b"/a", b"/b", b"/b/c", b"/b\xff", b"/c")
    write(kept, opened, *(change(9, key=key) for key in keys), change(9, key=b"/b", api=V3))
    (span,) = kept.spans()
    found = [one.key for one in kept.read(span, V2, b"/b", b"/c")]
    assert found == [b"/b\xff", b"/b/c", b"/b"]


def test_the_oldest_go_when_there_are_too_many_bytes(opened: Database) -> None:
    kept = SqliteKeyHistory(opened, Worker())
    kept.set_limits(10_000, HOUR)
    for index in range(100):
        write(kept, opened, change(index, size=1000))
        assert kept.size <= 10_000
    assert revisions(kept) == list(range(91, 100))


def test_what_is_too_old_goes_when_more_comes(opened: Database) -> None:
    kept = SqliteKeyHistory(opened, Worker())
    kept.set_limits(10_000, HOUR)
    for hours in (0, 1, 3):
        write(kept, opened, change(hours, at=hours * HOUR))
    assert revisions(kept) == [3]


def test_without_room_nothing_is_kept_and_what_was_is_deleted(opened: Database) -> None:
    kept = SqliteKeyHistory(opened, Worker())
    write(kept, opened, change(1))
    kept.set_limits(0, HOUR)
    assert not kept.is_enabled
    assert opened.query("SELECT count(*) FROM history_packed") == [(0,)]


def test_a_change_that_a_crash_has_cut_is_written_anew(opened: Database) -> None:
    kept = SqliteKeyHistory(opened, Worker())
    write(
        kept, opened, change(1), change(2, key=b"/d/a"), change(2, key=b"/d/b"), change(7, api=V3)
    )
    assert kept.resume(3) == 2
    assert revisions(kept) == [1, 2, 2, 7]
    assert kept.resume(2) == 1
    assert revisions(kept) == [1, 7]


def test_between_two_values_that_become_rows_there_is_a_rest(
    opened: Database, monkeypatch: pytest.MonkeyPatch
) -> None:
    now = 0.0
    monkeypatch.setattr(key_history, "monotonic", lambda: now)
    kept = SqliteKeyHistory(opened, Worker())
    write(kept, opened, change(2))
    write(kept, opened, change(3))
    now += 2
    with opened.transaction() as connection:
        kept.unpack(connection)
    at_once = kept.should_unpack
    now += 0.1
    assert (at_once, kept.should_unpack) == (False, True)


def test_sqlite_utils_shows_keys_and_values_as_text(
    opened: Database, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    kept = SqliteKeyHistory(opened, Worker())
    write(kept, opened, change(2, key="/é".encode()))
    unpack(kept, opened, monkeypatch)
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


def test_a_write_that_is_rolled_back_can_be_repeated(
    opened: Database, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(key_history, "IDLE_SECONDS", 0)
    kept = SqliteKeyHistory(opened, Worker())
    kept.set_limits(3500, HOUR)
    for index in range(1, 9):
        kept.add(change(index, size=1000))
        before = kept.size, revisions(kept)
        with pytest.raises(StorageFull), opened.transaction() as connection:  # noqa: PT012
            if kept.should_unpack:
                kept.unpack(connection)
            kept.write(connection)
            kept.insert(connection, [change(99, size=1000)])
            raise StorageFull
        assert (kept.size, revisions(kept)) == before
        write(kept, opened)
    assert revisions(kept) == revisions(SqliteKeyHistory(opened, Worker())) == [6, 7, 8]


def test_spans_are_bounded_in_bytes_after_a_start_too(
    opened: Database, monkeypatch: pytest.MonkeyPatch
) -> None:
    kept = SqliteKeyHistory(opened, Worker())
    write(kept, opened, *(change(index, size=600_000) for index in range(1, 10)))
    unpack(kept, opened, monkeypatch)
    kept = SqliteKeyHistory(opened, Worker())
    assert [len(kept.read(span)) for span in kept.spans()] == [2, 2, 2, 2, 1]


def test_what_waits_is_due_once_nothing_more_comes(opened: Database) -> None:
    kept = SqliteKeyHistory(opened, Worker())
    for index in (1, 2):
        kept.add(change(index))
        kept.check_idle()
        assert not kept.needs_own_write
    kept.check_idle()
    assert kept.needs_own_write
    write(kept, opened)
    assert not kept.needs_own_write


@pytest.mark.parametrize("as_rows", [False, True])
def test_excluded_and_purged_changes_are_hidden_at_once_and_then_scrubbed(
    opened: Database, monkeypatch: pytest.MonkeyPatch, as_rows: bool
) -> None:
    kept = SqliteKeyHistory(opened, Worker())
    keys = (b"/secret", b"/purged", b"/other", b"/purged")
    changes = [change(index, key=key) for index, key in enumerate(keys, 1)]
    write(kept, opened, *changes)
    if as_rows:
        unpack(kept, opened, monkeypatch)
    kept.excluded, kept.purges = (b"/secret",), [Purge(b"/p", 3, 0, 0)]
    assert revisions(kept) == [3, 4]
    kept.scrub(kept.spans()[0])
    assert revisions(SqliteKeyHistory(opened, Worker())) == [3, 4]
    kept.replace([changes])  # as from a snapshot
    assert revisions(SqliteKeyHistory(opened, Worker())) == [3, 4]


def test_a_span_from_before_a_snapshot_is_not_scrubbed(opened: Database) -> None:
    """A leader's snapshot and another purge may come between two steps of an erasure."""
    kept = SqliteKeyHistory(opened, Worker())
    write(kept, opened, *(change(index) for index in range(1, 6)))
    (stale,) = kept.spans()
    kept.replace([[change(6, key=b"/purged"), change(7, key=b"/other")]])
    kept.purges = [Purge(b"/p", 7, 0, 0)]
    kept.scrub(stale)
    assert revisions(kept) == [7]
    kept.scrub(kept.spans()[0])
    assert revisions(SqliteKeyHistory(opened, Worker())) == [7]
