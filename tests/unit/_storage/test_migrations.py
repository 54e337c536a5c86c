"""Checks that older schema versions are migrated and newer ones are rejected."""

import shutil
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from tests.harness.samples.storage import IDENTITY, build_migrations, populate, read_all
from vard_http._storage import Storage, StorageError, open_storage


@pytest.fixture
def data_dir(storage: Storage, tmp_path: Path) -> Path:
    populate(storage)
    storage.close()
    return tmp_path / "data"


def test_an_older_schema_is_migrated_and_keeps_its_content(data_dir: Path) -> None:
    before = read_all(data_dir)[1]
    with closing(open_storage(data_dir, IDENTITY, migrations=build_migrations(10))) as storage:
        assert storage.recover() == before
        assert storage._database.query("SELECT count(*) FROM version_9") == [(0,)]
    open_storage(data_dir, IDENTITY, migrations=build_migrations(10)).close()


def test_migrations_are_atomic(data_dir: Path) -> None:
    before = read_all(data_dir)
    with pytest.raises(StorageError, match="nowhere"):
        open_storage(data_dir, IDENTITY, migrations=build_migrations(10, fail=True))
    with closing(sqlite3.connect(data_dir / "vard.db")) as connection:
        sql = "SELECT count(*) FROM sqlite_master WHERE name LIKE 'version%'"
        assert connection.execute(sql).fetchone() == (0,)
    assert read_all(data_dir) == before


def test_a_newer_schema_is_rejected(data_dir: Path) -> None:
    open_storage(data_dir, IDENTITY, migrations=build_migrations(10)).close()
    with pytest.raises(StorageError, match=r"has schema version 10, this .* versions up to 8"):
        open_storage(data_dir, IDENTITY)
    open_storage(data_dir, IDENTITY, migrations=build_migrations(10)).close()


def test_rejecting_a_newer_schema_after_a_crash_in_a_checkpoint_loses_nothing(
    data_dir: Path, tmp_path: Path
) -> None:
    crashed = tmp_path / "crashed"
    with closing(open_storage(data_dir, IDENTITY, migrations=build_migrations(9))) as storage:
        expected = storage.recover()
        storage._database.query("PRAGMA user_version=1")  # the mark of versions up to 0.7
        storage._database.query("PRAGMA wal_checkpoint(PASSIVE)")
        shutil.copytree(data_dir, crashed)
    for _ in range(2):
        with pytest.raises(StorageError, match="has schema version 9"):
            open_storage(crashed, IDENTITY)
    with closing(open_storage(crashed, IDENTITY, migrations=build_migrations(9))) as storage:
        assert storage.recover() == expected
