"""An intact database is never called damaged, and real damage always is.

The advice for damage is to discard the member, and only damage makes --auto-rejoin do that.
"""

import itertools
import re
import shutil
import sqlite3
from contextlib import closing

import pytest

from tests.harness.samples.storage import IDENTITY, populate, read_all
from vard_http._storage import StorageError, open_storage, schema_script
from vard_http._storage.errors import StorageInDoubt, is_damage
from vard_http._storage.sql import MIN_SQLITE_VERSION

MAINTENANCE = (
    "ANALYZE",
    "PRAGMA optimize=0x10002",
    "REINDEX",
    "VACUUM",
    "PRAGMA incremental_vacuum",
    "PRAGMA journal_mode=DELETE",
    "PRAGMA wal_checkpoint(TRUNCATE)",
    "CREATE VIEW IF NOT EXISTS mine AS SELECT * FROM log",
)
"""An administrator might run these on a stopped member's database."""


@pytest.fixture
def data_dir(storage, tmp_path):
    populate(storage)
    storage.record_commit(60, 3)
    storage.close()
    return tmp_path / "data"


def connected(data_dir):
    return closing(sqlite3.connect(data_dir / "vard.db", isolation_level=None))


@pytest.mark.ci
def test_no_routine_maintenance_makes_a_database_look_damaged(data_dir, tmp_path):
    expected = read_all(data_dir)
    for number, statements in enumerate(itertools.combinations(MAINTENANCE, 2)):
        copy = shutil.copytree(data_dir, tmp_path / str(number))
        with connected(copy) as connection:
            for statement in statements:
                connection.execute(statement).fetchall()
        assert read_all(copy) == expected, statements


def test_statistics_are_dropped(data_dir):
    with connected(data_dir) as connection:
        connection.execute("ANALYZE")
    read_all(data_dir)
    with connected(data_dir) as connection:
        assert schema_script.matches(connection)


def test_an_added_table_is_named_and_can_be_dropped(data_dir):
    expected = read_all(data_dir)
    with connected(data_dir) as connection:
        connection.execute("CREATE TABLE saved AS SELECT * FROM identity")
    with pytest.raises(StorageError, match="remove them with DROP TABLE") as raised:
        read_all(data_dir)
    assert not is_damage(raised.value)
    (name,) = re.findall(r"has added: (.*?);", str(raised.value))
    with connected(data_dir) as connection:
        connection.execute(f"DROP TABLE {name}")
    assert read_all(data_dir) == expected


def test_a_database_from_an_sql_dump_is_told_to_restore_its_mark(data_dir):
    expected = read_all(data_dir)
    with connected(data_dir) as connection:
        dump = "\n".join(connection.iterdump())
    (data_dir / "vard.db").unlink()
    with connected(data_dir) as connection:
        connection.executescript(dump)
    with pytest.raises(StorageError) as raised:
        read_all(data_dir)
    assert "damaged" not in str(raised.value)
    (pragma,) = re.findall(r"`(PRAGMA .*?)`", str(raised.value))
    with connected(data_dir) as connection:
        connection.execute(pragma)
    assert read_all(data_dir) == expected


@pytest.mark.parametrize("version", [1, 20260101, -1])
def test_a_user_version_is_named_and_can_be_reset(data_dir, version):
    expected = read_all(data_dir)
    with connected(data_dir) as connection:
        connection.execute(f"PRAGMA user_version={version}")
    with pytest.raises(StorageInDoubt) as raised:
        read_all(data_dir)
    assert "damaged" not in str(raised.value)
    (pragma,) = re.findall(r"`(PRAGMA .*?)`", str(raised.value))
    with connected(data_dir) as connection:
        connection.execute(pragma)
    assert read_all(data_dir) == expected


def test_an_old_sqlite_is_named_before_any_file_is_written(tmp_path, monkeypatch):
    monkeypatch.setattr(sqlite3, "sqlite_version_info", (3, 36, 0))
    needed = ".".join(map(str, MIN_SQLITE_VERSION))
    with pytest.raises(StorageError, match=f"uses SQLite 3.36.0, .* needs {needed}") as raised:
        open_storage(tmp_path / "data", IDENTITY)
    assert not is_damage(raised.value)
    assert list(tmp_path.iterdir()) == []


@pytest.mark.ci
def test_any_flipped_bit_of_the_header_is_harmless_or_damage(data_dir, tmp_path):
    expected = read_all(data_dir)
    content = (data_dir / "vard.db").read_bytes()
    other_errors = {}
    for offset, bit in itertools.product(range(100), (0, 1, 7)):
        copy = shutil.copytree(data_dir, tmp_path / "copy")
        flipped = bytes([content[offset] ^ 1 << bit])
        (copy / "vard.db").write_bytes(content[:offset] + flipped + content[offset + 1 :])
        try:
            assert read_all(copy) == expected
        except StorageError as error:
            if not is_damage(error):
                other_errors[offset, bit] = str(error)
        shutil.rmtree(copy)
    assert other_errors == {}
