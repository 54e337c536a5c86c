"""Copies the readable records of a damaged database, of any version, into a new one.

Migrations have only ever added tables, and columns with defaults, so old records fit as they are.
"""

import sqlite3
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Final

from vard_http._storage import drafts
from vard_http._storage.errors import StorageError, translate
from vard_http._storage.salvage.pages import Pages
from vard_http._storage.salvage.records import TableScan
from vard_http._storage.sql import connect

_SCHEMA_PAGE: Final = 1
_MIGRATIONS: Final = "_sqlite_migrations"

type Gaps = dict[str, list[int]]
"""For each table, this has the row IDs after which records may be missing."""


def rebuild(pages: Pages, path: Path) -> Gaps:
    """Creates the database at `path`. Raises StorageError and OSError."""
    drafts.create(path, None, ())
    try:
        with closing(connect(path)) as connection:
            connection.executescript("PRAGMA synchronous=OFF; PRAGMA journal_mode=MEMORY; BEGIN")
            gaps = _copy_tables(pages, connection)
            connection.execute("COMMIT")
    except sqlite3.Error as error:
        raise translate(error, path) from error
    return gaps


def _copy_tables(pages: Pages, connection: sqlite3.Connection) -> Gaps:
    usual = dict(connection.execute("SELECT name, rootpage FROM sqlite_master WHERE type='table'"))
    roots = _root_pages(pages, usual)
    applied = [*filter(None, TableScan(pages.read, roots.pop(_MIGRATIONS, 0)))]
    ((known_count,),) = connection.execute(f"SELECT count(*) FROM {_MIGRATIONS}")
    if sum("vard_http" in record.columns for record in applied) > known_count:
        raise StorageError("a newer version has written this database; salvage it with that one")
    gaps: Gaps = {table: [] for table in usual}
    for table, root in roots.items():
        gaps[table] += _copy_table(TableScan(pages.read, root), connection, table)
    return gaps


def _root_pages(pages: Pages, usual: dict[str, int]) -> dict[str, int]:
    """Returns the root page of each table, as the schema records it.

    If the schema is damaged, it tries the `usual` pages. The checksums expose a wrong guess.
    """
    roots: dict[str, int] = {}
    for record in TableScan(pages.read, _SCHEMA_PAGE):
        match record and record.columns:
            case ["table", name, _, int(root), _] if name in usual:
                roots[name] = root
            case ["index", *_]:
                pass
            case _:
                roots = usual | roots
    # Of two tables that claim one page, either may be wrong. No page has the number 0.
    claimed = list(roots.values())
    return {name: root if claimed.count(root) == 1 else 0 for name, root in roots.items()}


def _copy_table(scan: TableScan, connection: sqlite3.Connection, table: str) -> Iterator[int]:
    """Yields the table's gaps."""
    names = [f'"{name}"' for _, name, *_ in connection.execute(f"PRAGMA table_info({table})")]
    last = 0
    for record in scan:
        if record is None or len(record.columns) > len(names):
            yield last
            continue
        key, *others = record.columns
        count = len(record.columns)
        sql = f"INSERT INTO {table} ({', '.join(names[:count])}) VALUES ({', '.join('?' * count)})"
        try:
            connection.execute(sql, (record.rowid if key is None else key, *others))
        except sqlite3.IntegrityError, OverflowError:
            yield last  # The tables are STRICT, so they reject a value of the wrong type.
        else:
            last = record.rowid
