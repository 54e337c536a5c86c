"""Tests the statements that all tables share."""

import _sqlite3
import ctypes
import sqlite3
from contextlib import closing

import pytest

from vard_http._storage.sql import insert_rows


@pytest.fixture
def connection(tmp_path):
    with closing(sqlite3.connect(tmp_path / "db", isolation_level=None)) as connection:
        connection.execute("CREATE TABLE blob (id INTEGER PRIMARY KEY, data BLOB NOT NULL) STRICT")
        connection.executescript("PRAGMA cache_size=10; BEGIN")
        yield connection


@pytest.mark.parametrize("size", [10, 4000, 40_000])
def test_inserted_rows_are_stored_and_not_kept_in_memory(connection, size):
    memory_used = ctypes.CDLL(getattr(_sqlite3, "__file__", None)).sqlite3_memory_used
    before = memory_used()
    for count in range(70):
        rows = [(id, bytes([id]) * size) for id in range(count)]
        insert_rows(connection, "blob", rows)
        assert connection.execute("SELECT * FROM blob").fetchall() == rows
        connection.execute("DELETE FROM blob")
    assert memory_used() - before < 3 << 20


@pytest.mark.parametrize("size", [10, 40_000])
def test_a_failed_insert_ends_the_transaction(connection, size):
    with pytest.raises(sqlite3.IntegrityError):
        insert_rows(connection, "blob", [(1, bytes(size))] * 2)
    assert not connection.in_transaction
