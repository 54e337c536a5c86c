"""Checks that schema.sql gives the same database as the migrations."""

import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from tests.harness.samples.storage import IDENTITY
from vard_http._storage import open_storage, schema, schema_script


@pytest.fixture
def scripted():
    with closing(sqlite3.connect(":memory:")) as connection:
        assert schema_script.create_tables(connection), "run `make generate`"
        yield connection


def row_counts(connection):
    database = schema.wrap(connection)
    return {table.name: table.count for table in database.tables}


def test_the_script_gives_the_result_of_the_migrations(scripted):
    assert not schema.check_version(scripted, Path("scripted"), schema.MIGRATIONS)
    schema.check_tables(scripted, Path("scripted"), schema.MIGRATIONS)
    with closing(sqlite3.connect(":memory:")) as migrated:
        schema.migrate(migrated, schema.MIGRATIONS)
        assert row_counts(scripted) == row_counts(migrated)


@pytest.mark.parametrize(
    "change",
    [
        "ALTER TABLE log ADD other INTEGER",
        "DROP TABLE _sqlite_migrations",
        "INSERT INTO _sqlite_migrations (migration_set, name) VALUES ('vard_http', 'newer')",
    ],
)
def test_another_schema_does_not_match(scripted, change):
    assert schema_script.matches(scripted)
    scripted.execute(change)
    assert not schema_script.matches(scripted)


def test_the_migrations_take_the_place_of_an_outdated_script(tmp_path, monkeypatch):
    monkeypatch.setattr(schema_script, "header", lambda: "-- another checksum\n")
    with closing(open_storage(tmp_path, IDENTITY)) as storage:
        assert storage.identity == IDENTITY
