"""Opens SQLite connections, and builds the statements that all tables need."""

import sqlite3
from collections.abc import Callable, Sequence
from itertools import chain
from operator import length_hint
from pathlib import Path
from typing import Any

from vard_http._storage.errors import StorageError
from vard_http._util import system

MIN_SQLITE_VERSION = (3, 37, 0)
"""This version has introduced STRICT tables. To an earlier one, every database looks damaged."""

BUSY_TIMEOUT_MS = 60_000
"""A connection waits this long for a lock. Only the pool's connections take one, for an instant."""

_READER_SETTINGS = (
    f"PRAGMA busy_timeout={BUSY_TIMEOUT_MS}; PRAGMA query_only=ON;"
    " PRAGMA cell_size_check=ON; PRAGMA temp_store=MEMORY"
)

_ROWS_PER_STATEMENT = 64
_MAX_COPIED_BYTES = 1 << 10

_MAX_RETAINED_BYTES = 32 << 10
"""sqlite3 caches 128 statements, and each keeps a copy of its last parameters.

Each number of rows makes another statement, so large values would retain hundreds of megabytes.
"""

Query = Callable[[str, Sequence[object]], list[tuple[Any, ...]]]
"""A Query runs SQL with parameters: it is `Database.query` or `Database.read`."""


def require_sqlite() -> None:
    """Raises StorageError if Python's SQLite is too old."""
    if sqlite3.sqlite_version_info < MIN_SQLITE_VERSION:
        found = ".".join(map(str, sqlite3.sqlite_version_info))
        needed = ".".join(map(str, MIN_SQLITE_VERSION))
        raise StorageError(
            f"this Python uses SQLite {found}, but vard-http needs {needed} or newer; no data was"
            " changed. Upgrade the system's SQLite library, or install vard-http with a Python"
            " that brings its own, as those of uv and conda-forge do"
        )


def connect(path: Path) -> sqlite3.Connection:
    """Opens an existing file, without the implicit transactions of the sqlite3 module."""
    require_sqlite()
    # With mode=rw, SQLite fails instead of creating a missing file. The VFS unix-excl locks out
    # other processes and keeps the WAL's index in memory, so there is no -shm file.
    uri = f"{path.absolute().as_uri()}?mode=rw&vfs=unix-excl"
    connection = sqlite3.connect(
        uri, uri=True, isolation_level=None, check_same_thread=False, timeout=0
    )
    if system.NEEDS_FULL_FSYNC:
        connection.execute("PRAGMA fullfsync=ON")
    return connection


def connect_for_reading(path: Path) -> sqlite3.Connection:
    """Opens a connection that cannot write."""
    # unix-excl does not work with mode=ro, so a PRAGMA has to prevent writes.
    connection = connect(path)
    connection.executescript(_READER_SETTINGS)
    return connection


def connect_to_immutable(path: Path) -> sqlite3.Connection:
    """Opens a complete file that never changes again. The connection then ignores its name."""
    uri = f"{path.absolute().as_uri()}?immutable=1"
    connection = sqlite3.connect(uri, uri=True, check_same_thread=False)
    connection.executescript(_READER_SETTINGS)
    return connection


def connect_without_writing(path: Path, *, uses_wal: bool) -> sqlite3.Connection:
    """Opens a database that no member uses. It neither changes nor creates any file."""
    require_sqlite()
    mode = "mode=ro&vfs=unix-none" if uses_wal else "immutable=1"
    connection = sqlite3.connect(f"{path.absolute().as_uri()}?{mode}", uri=True)
    try:
        # In this mode SQLite keeps the WAL's index in memory, and not in a -shm file.
        connection.execute("PRAGMA locking_mode=EXCLUSIVE").fetchall()
    except BaseException:
        connection.close()
        raise
    return connection


def as_parameter(blob: bytes) -> bytes | bytearray:
    """Returns `blob` in the form that sqlite3 binds fastest: a bytearray if it is small.

    sqlite3 looks for an adapter for `bytes`, which takes longer than to copy a kilobyte.
    """
    return bytearray(blob) if len(blob) <= _MAX_COPIED_BYTES else blob


def insert_rows(
    connection: sqlite3.Connection, table: str, rows: Sequence[Sequence[object]]
) -> None:
    """Inserts complete rows, many per statement.

    After every statement this thread has to win the GIL back from the event loop, so fewer
    statements are faster. An error ends the transaction, which saves SQLite a copy of each page
    with which to undo the single statement.
    """
    for start in range(0, len(rows), _ROWS_PER_STATEMENT):
        batch = rows[start : start + _ROWS_PER_STATEMENT]
        row_placeholders = f"({', '.join('?' * len(batch[0]))})"
        placeholders = ", ".join([row_placeholders] * len(batch))
        parameters = [*chain.from_iterable(batch)]
        insert = f"INSERT OR ROLLBACK INTO {table}"
        if sum(map(length_hint, parameters)) <= _MAX_RETAINED_BYTES:
            connection.execute(f"{insert} VALUES {placeholders}", parameters)
        else:
            # The second run inserts nothing, and frees the parameters of the first.
            sql = f"{insert} SELECT * FROM (VALUES {placeholders}) LIMIT ?"
            connection.execute(sql, [*parameters, len(batch)])
            connection.execute(sql, [None] * len(parameters) + [0])


def delete_rows(
    connection: sqlite3.Connection, table: str, column: str, keys: Sequence[object]
) -> None:
    """Deletes the rows whose `column` is one of `keys`, many per statement like `insert_rows`."""
    for start in range(0, len(keys), _ROWS_PER_STATEMENT):
        batch = keys[start : start + _ROWS_PER_STATEMENT]
        placeholders = ", ".join("?" * len(batch))
        connection.execute(f"DELETE FROM {table} WHERE {column} IN ({placeholders})", batch)
