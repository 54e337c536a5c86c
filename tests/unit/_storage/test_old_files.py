"""Checks that a database of an earlier version is converted and migrated in place."""

import errno
import random
import shutil
import sqlite3
from contextlib import closing

import pytest
from msgspec.structs import astuple

from tests.harness.samples.storage import CACHE_BYTES, build_migrations, row, write
from tests.harness.tiers import first_in_smoke
from vard_http._storage import StorageError, codec, files, row_table, schema
from vard_http._storage.database import Database
from vard_http._storage.legacy import auto_vacuum, old_rows
from vard_http._storage.revisions import SqliteRevisions
from vard_http._storage.schema import MIGRATIONS

ROWS = [row(n, n + 1, size=(1, 20, 700, 3000)[n % 4]) for n in range(1, 300)]


def create_old(path, version=5, rows=ROWS):
    """Writes `rows` as version 0.4 (schema 4) or 0.5 (schema 5) did."""
    per_batch = 3 if version == 5 else 1
    with closing(sqlite3.connect(path, isolation_level=None)) as connection:
        connection.execute(f"PRAGMA application_id={files.APPLICATION_ID}")
        schema.migrate(connection, build_migrations(version))
        connection.execute("BEGIN")
        for start in range(0, len(rows), per_batch):
            *others, last = rows[start : start + per_batch]
            earlier = codec.encode([*map(astuple, others)]) if others else b""
            size = sum(other.size for other in others)
            columns = [*astuple(last), old_rows.checksum(last, size, earlier)]
            columns += [size, earlier] if version == 5 else []
            connection.execute(
                f"INSERT INTO change VALUES ({','.join('?' * len(columns))})", columns
            )
        connection.execute("COMMIT")


def assert_rows(stored, rows):
    assert list(stored.read(0)) == rows
    assert stored.kvs([each.number for each in rows[::-7]]) == [each.kv for each in rows[::-7]]


@pytest.mark.parametrize("version", [4, 5])
def test_all_rows_are_readable_after_each_step_of_the_migration(tmp_path, monkeypatch, version):
    monkeypatch.setattr(row_table, "STEP_BATCHES", 25)
    create_old(tmp_path / "vard.db", version)
    with closing(Database(tmp_path / "vard.db", MIGRATIONS)) as database:
        stored = SqliteRevisions(database, 0)
        rows = [*ROWS, row(300, 301)]
        stored.add(rows[-1:])
        write(stored, database)
        stored.drop({rows.pop(3).number: 1})
        pages = database.setting("page_count")
        while stored.has_cleanup:
            stored.clean_up()
            assert_rows(stored, rows)
            assert database.setting("page_count") < 1.25 * pages
        assert_rows(SqliteRevisions(database, 0), rows)
        assert database.query("SELECT count(*) FROM change") == [(0,)]


@pytest.mark.parametrize("end", [0, 1, 2, 200, 299, 300])
def test_old_rows_of_an_interrupted_write_are_truncated(tmp_path, end):
    create_old(tmp_path / "vard.db")
    with closing(Database(tmp_path / "vard.db", MIGRATIONS)) as database:
        SqliteRevisions(database, CACHE_BYTES).truncate(end)
        assert_rows(SqliteRevisions(database, 0), [each for each in ROWS if each.number < end])


@pytest.mark.parametrize("damage", ["earlier = x''", "kv = x'90'", "earlier_bytes = 1"])
def test_a_damaged_old_row_is_detected(tmp_path, damage):
    create_old(tmp_path / "vard.db")
    with closing(Database(tmp_path / "vard.db", MIGRATIONS)) as database:
        with database.transaction() as connection:
            connection.execute(f"UPDATE change SET {damage}")
        with pytest.raises(StorageError, match="change 3 fails its checksum"):
            SqliteRevisions(database, CACHE_BYTES).kv(1)


def dump(path):
    with closing(sqlite3.connect(path)) as connection:
        assert connection.execute("PRAGMA integrity_check").fetchall() == [("ok",)]
        return list(connection.iterdump())


@pytest.mark.parametrize("seed", first_in_smoke(range(12)))
def test_any_database_can_be_converted_and_then_shrinks(tmp_path, seed):
    """Small pages give deep trees, many pointer maps and a schema of several pages."""
    rng = random.Random(seed)
    path = tmp_path / "any.db"
    with closing(sqlite3.connect(path, isolation_level=None)) as connection:
        connection.execute(f"PRAGMA page_size={rng.choice((512, 1024, 4096))}")
        connection.executescript("PRAGMA journal_mode=WAL; PRAGMA synchronous=OFF; BEGIN")
        for table in range(rng.randint(1, 12)):
            key = rng.choice(("INTEGER", "BLOB"))
            connection.execute(f"CREATE TABLE t{table} (id {key} PRIMARY KEY, data BLOB)")
            for _ in range(rng.choice((0, 3, 150))):
                id = (
                    rng.getrandbits(63) if key == "INTEGER" else rng.randbytes(rng.randint(9, 1500))
                )
                data = rng.randbytes(rng.choice((0, 50, rng.randint(400, 9000))))
                connection.execute(f"INSERT INTO t{table} VALUES (?, ?)", (id, data))
            connection.execute(f"DELETE FROM t{table} WHERE length(data) % 3 = 1")
        connection.execute("COMMIT")
    before = dump(path)
    original = path.read_bytes()
    auto_vacuum.enable(path, tmp_path / "draft")
    assert path.read_bytes() == original, "only the WAL may be written"
    assert dump(path) == before
    with closing(sqlite3.connect(path, isolation_level=None)) as connection:
        connection.executescript(
            "CREATE TABLE later (x); DROP TABLE later; PRAGMA incremental_vacuum"
        )
        assert connection.execute("PRAGMA freelist_count").fetchone() == (0,)
    assert dump(path) == before


@pytest.mark.parametrize("step", ["write_wal", "_check", "checkpoint"])
def test_a_crash_during_the_conversion_loses_nothing(tmp_path, monkeypatch, step):
    running = tmp_path / "running"
    running.mkdir()
    create_old(running / "vard.db")
    owner = {"write_wal": files, "_check": auto_vacuum, "checkpoint": Database}[step]
    original = getattr(owner, step)

    def copy_afterwards(*arguments):
        result = original(*arguments)
        shutil.copytree(running, tmp_path / "crashed")
        return result

    with monkeypatch.context() as patch:
        patch.setattr(owner, step, copy_afterwards)
        Database(running / "vard.db", MIGRATIONS).close()
    with closing(Database(tmp_path / "crashed" / "vard.db", MIGRATIONS)) as database:
        assert database.setting("auto_vacuum") == 2
        assert_rows(SqliteRevisions(database, 0), ROWS)
    assert [path.name for path in (tmp_path / "crashed").iterdir()] == ["vard.db"]


def test_a_full_disk_postpones_the_conversion(tmp_path, monkeypatch):
    def fail(*_):
        raise OSError(errno.ENOSPC, "No space left on device")

    create_old(tmp_path / "vard.db")
    with monkeypatch.context() as patch:
        patch.setattr(files, "write_wal", fail)
        with closing(Database(tmp_path / "vard.db", MIGRATIONS)) as database:
            assert not database.vacuum(10)
            assert_rows(SqliteRevisions(database, 0), ROWS)
    with closing(Database(tmp_path / "vard.db", MIGRATIONS)) as database:
        assert database.setting("auto_vacuum") == 2


def test_a_conversion_that_sqlite_rejects_leaves_the_file_as_it_was(tmp_path, monkeypatch):
    create_old(tmp_path / "vard.db")
    with monkeypatch.context() as patch:
        patch.setattr(auto_vacuum, "_CHILD", 4)
        with pytest.raises(StorageError, match="left unchanged, because its conversion failed"):
            Database(tmp_path / "vard.db", MIGRATIONS)
    with closing(Database(tmp_path / "vard.db", MIGRATIONS)) as database:
        assert_rows(SqliteRevisions(database, 0), ROWS)
