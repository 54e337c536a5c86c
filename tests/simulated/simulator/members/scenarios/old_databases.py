"""Converts a database of an early release that has grown beyond the first pointer map."""

import sqlite3
import tempfile
from contextlib import closing
from pathlib import Path

from loadtest.releases import VERSIONS, unpack
from tests.simulated.simulator.durability import require
from tests.simulated.simulator.members.script import Script, suite
from vard_http._storage.drafts import PAGE_SIZE
from vard_http._storage.legacy import auto_vacuum

_PAGES_PER_MAP = PAGE_SIZE // 5
"""An entry of SQLite's pointer map has five bytes."""

_INCREMENTAL = 2


async def _enables_auto_vacuum(script):
    """The archived directories are too small for a page to be in the way of a pointer map."""
    with tempfile.TemporaryDirectory(dir=script.world.root) as directory:
        path = unpack(VERSIONS[0], Path(directory), "killed") / "data" / "vard.db"
        with closing(sqlite3.connect(path, isolation_level=None)) as connection:
            _grow(connection, script.rng)
            before = _rows(connection)
        auto_vacuum.enable(path, path.with_name("draft"))
        with closing(sqlite3.connect(path, isolation_level=None)) as connection:
            mode = connection.execute("PRAGMA auto_vacuum").fetchall()
            require(mode == [(_INCREMENTAL,)], "old_data_is_kept", mode)
            connection.executescript("PRAGMA incremental_vacuum")
            problems = connection.execute("PRAGMA integrity_check").fetchall()
            require(problems == [("ok",)], "old_data_is_kept", problems)
            require(_rows(connection) == before, "old_data_is_kept", "rows have changed")


def _grow(connection, rng):
    """It gets chains of overflow pages, and more free pages than one trunk page lists."""
    connection.execute("PRAGMA synchronous=OFF")
    connection.execute("BEGIN")
    connection.execute("CREATE TABLE padding (id INTEGER PRIMARY KEY, data BLOB)")
    while connection.execute("PRAGMA page_count").fetchone()[0] < 2.2 * _PAGES_PER_MAP:
        data = rng.randbytes(8) * rng.choice((100, 300, 1500, 5000))
        connection.execute("INSERT INTO padding (data) VALUES (?)", (data,))
    connection.execute("CREATE TABLE late (data BLOB)")
    connection.execute("DELETE FROM padding WHERE id % 3")
    connection.execute("COMMIT")


def _rows(connection):
    tables = connection.execute("SELECT name FROM sqlite_master WHERE type = 'table'").fetchall()
    return {name: connection.execute(f'SELECT * FROM "{name}"').fetchall() for (name,) in tables}


CASES = suite("old_databases", Script, (_enables_auto_vacuum,))
