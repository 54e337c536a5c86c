"""Writes tables into an ordinary SQLite file, for other programs to read."""

import sqlite3
from collections.abc import Iterable, Mapping
from contextlib import closing
from pathlib import Path
from typing import NamedTuple

import sqlite_utils

from vard_http._storage.errors import StorageError
from vard_http._util import system
from vard_http._util.files import fsync_directory, scratch_directory

type Cells = tuple[int | str | bytes | None, ...]


class Table(NamedTuple):
    """Holds a table's columns with their types. A column of text stores bytes as a BLOB."""

    name: str
    columns: Mapping[str, type]
    rows: Iterable[Cells]


def export_tables(path: Path, tables: Iterable[Table]) -> dict[str, int]:
    """Writes a database that only its owner can read, completely or not at all.

    Returns the number of rows in each table. Raises StorageError and OSError.
    """
    with scratch_directory(path.parent) as directory:
        draft = directory / "export.db"
        draft.touch(0o600)
        try:
            with closing(sqlite_utils.Database(draft, execute_plugins=False)) as database:
                # Nobody sees the draft before it is complete and synced.
                database.executescript("PRAGMA journal_mode = OFF; PRAGMA synchronous = OFF")
                counts = {table.name: _write_table(database, table) for table in tables}
        except sqlite3.Error as error:
            raise StorageError(f"{path} cannot be written: {error}") from error
        with draft.open("rb") as file:
            system.fsync(file.fileno())
        draft.rename(path)
    fsync_directory(path.parent)
    return counts


def _write_table(database: sqlite_utils.Database, table: Table) -> int:
    database.create_table(table.name, dict(table.columns))
    marks = ", ".join("?" * len(table.columns))
    # `insert_all` would hold a hundred rows of any size, and takes several times as long.
    with database.conn:
        cursor = database.conn.executemany(
            f'INSERT INTO "{table.name}" VALUES ({marks})', table.rows
        )
    return int(cursor.rowcount)
