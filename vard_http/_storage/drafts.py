"""Creates a database file: it builds a draft under another name, and renames that."""

import os
import sqlite3
from collections.abc import Sequence
from contextlib import closing, suppress
from pathlib import Path
from typing import TYPE_CHECKING

from vard_http._storage import files, schema_script
from vard_http._storage.errors import StorageError, as_fatal, translate
from vard_http._storage.sql import connect
from vard_http._util.files import create_file, fsync_directory

if TYPE_CHECKING:
    from sqlite_utils import Migrations

PAGE_SIZE = 4096

type Inserts = Sequence[tuple[str, tuple[object, ...]]]
"""Pairs of an INSERT and its parameters."""


def draft_path(path: Path) -> Path:
    """Returns the path at which a database is built before it is renamed to `path`."""
    return path.with_name(path.name + ".new")


def remove_draft(path: Path) -> None:
    """Deletes the draft of the database at `path`, with its journal and its WAL."""
    draft = draft_path(path)
    for file in (files.journal_path(draft), files.wal_path(draft), draft):
        file.unlink(missing_ok=True)


def try_remove_draft(path: Path) -> None:
    """Works like `remove_draft`, but leaves what it cannot delete to the next draft or start."""
    with suppress(OSError):
        remove_draft(path)


def create(path: Path, migrations: Migrations | None, rows: Inserts) -> None:
    """Creates the database atomically, with `rows`. Raises StorageFailed or OSError."""
    try:
        draft = begin(path, migrations, rows)
    except StorageError as error:
        raise as_fatal(error) from error
    files.randomize_change_counter(draft)  # This also syncs the file.
    os.rename(draft, path)
    fsync_directory(path.parent)


def begin(path: Path, migrations: Migrations | None, rows: Inserts) -> Path:
    """Creates a draft with the tables and `rows`, and returns its path. It syncs nothing.

    The leftovers of an earlier attempt are removed. Raises StorageError or OSError.
    """
    draft = draft_path(path)
    remove_draft(path)
    create_file(draft)  # SQLite gives the WAL the same owner.
    try:
        with closing(connect(draft)) as connection:
            # An incomplete draft is discarded, so it needs no journal file and only a final sync.
            connection.execute("PRAGMA synchronous=OFF")
            connection.execute(f"PRAGMA page_size={PAGE_SIZE}")
            connection.execute("PRAGMA journal_mode=MEMORY")
            connection.execute("PRAGMA auto_vacuum=INCREMENTAL")
            connection.execute(f"PRAGMA application_id={files.APPLICATION_ID}")
            _create_tables(connection, migrations)
            for sql, parameters in rows:
                connection.execute(sql, parameters)
    except sqlite3.Error as error:
        raise translate(error, draft) from error
    return draft


def _create_tables(connection: sqlite3.Connection, migrations: Migrations | None) -> None:
    """Applies `migrations`, by default those of this version, to an empty database."""
    if migrations is None and schema_script.create_tables(connection):
        return
    from vard_http._storage import schema  # schema_script.py says why this is imported late.

    schema.migrate(connection, migrations or schema.MIGRATIONS)
