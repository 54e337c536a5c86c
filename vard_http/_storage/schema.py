"""The SQLite tables and their migrations.

The schema version is the number of migrations applied. The migrations' function names are recorded
in the database, so they must never be renamed.

All tables are STRICT and keyed by rowid, so there is no secondary index that could disagree with
its table. Unsigned 64-bit integers are stored as signed ones with the same bits. Every row with
data has a checksum.
"""

import sqlite3
from collections.abc import Mapping
from contextlib import closing
from pathlib import Path

from sqlite_utils import Database, Migrations

from vard_http._storage.errors import StorageError, damaged

MIGRATIONS = Migrations("vard_http")


def _create(
    db: Database, name: str, columns: Mapping[str, type], key: str, optional: str = ""
) -> None:
    """Creates a STRICT table in which only the column `optional` may be NULL."""
    required = columns.keys() - {key, optional}
    db.table(name).create(dict(columns), pk=key, not_null=required, strict=True)


@MIGRATIONS()
def create_tables(db: Database) -> None:
    """Creates the tables of the member's identity, hard state, log and snapshots."""
    identity = {"id": int, "cluster_id": int, "node_id": int, "name": str, "crc": int}
    _create(db, "identity", identity, "id")
    hard_state = {"id": int, "term": int, "vote": int, "commit_index": int, "crc": int}
    _create(db, "hard_state", hard_state, "id")
    _create(db, "log", {"last": int, "first": int, "entries": bytes, "crc": int}, "last")
    meta = {"id": int, "position": int, "term": int, "configuration": bytes}
    _create(db, "snapshot", {**meta, "chunks": int, "crc": int}, "id", optional="chunks")
    _create(db, "snapshot_chunk", {"id": int, "data": bytes, "crc": int}, "id")


@MIGRATIONS()
def create_tables_of_v3(db: Database) -> None:
    """Creates the tables of the v3 store: `fact` for its metadata, and `change` (old_rows.py)."""
    numbers = dict.fromkeys(("number", "revision", "position", "deleted"), int)
    _create(db, "change", {**numbers, "kv": bytes, "at": int, "by": str, "crc": int}, "number")
    _create(db, "fact", {"name": str, "value": bytes, "crc": int}, "name")


@MIGRATIONS()
def create_history(db: Database) -> None:
    """Creates the table of the key history."""
    # sqlite-utils lacks the type ANY, which lets UTF-8 keys and values be stored as readable text.
    db.execute(
        "CREATE TABLE history (number INTEGER PRIMARY KEY, api INTEGER NOT NULL,"
        " revision INTEGER NOT NULL, at INTEGER NOT NULL, by TEXT NOT NULL, action TEXT NOT NULL,"
        " key ANY NOT NULL, since INTEGER NOT NULL, before ANY, crc INTEGER NOT NULL) STRICT"
    )


@MIGRATIONS()
def create_history_packed(db: Database) -> None:
    """Creates the table of key history batches that have not been unpacked yet."""
    _create(db, "history_packed", {"last": int, "at": int, "changes": bytes, "crc": int}, "last")


@MIGRATIONS()
def pack_changes(db: Database) -> None:
    """Adds the columns that let one table row hold several changes; see old_rows.py."""
    db.execute("ALTER TABLE change ADD earlier_bytes INTEGER NOT NULL DEFAULT 0")
    db.execute("ALTER TABLE change ADD earlier BLOB NOT NULL DEFAULT x''")


@MIGRATIONS()
def separate_large_values(db: Database) -> None:
    """Creates the tables that store each large value once; see values.py and row_table.py.

    It rewrites no data. The rows in `change` are moved later, in the background.
    """
    # The checksum precedes the data, so that SQLite reaches it without reading overflow pages.
    _create(db, "value", {"id": int, "crc": int, "data": bytes}, "id")
    _create(db, "shared_value", {"id": int}, "id")
    _create(db, "row_batch", {"id": int, "crc": int, "data": bytes}, "id")
    db.execute("ALTER TABLE log ADD value_bytes INTEGER NOT NULL DEFAULT 0")
    db.execute("ALTER TABLE log ADD value_references BLOB NOT NULL DEFAULT x''")
    # An older follower stores this entry of a newer leader's snapshot, but never updates it.
    db.execute("DELETE FROM fact WHERE name = 'history'")


@MIGRATIONS()
def add_generations_and_index(db: Database) -> None:
    """Creates the tables of generations.py and stored_index.py. It rewrites no data."""
    _create(db, "generation", {"id": int, "is_current": int, "crc": int}, "id")
    _create(db, "index_head", {"id": int, "crc": int, "data": bytes}, "id")
    _create(db, "index_segment", {"id": int, "crc": int, "data": bytes}, "id")


@MIGRATIONS()
def add_expiry_to_history(db: Database) -> None:
    """Lets an undo give a v2 key its TTL back. It rewrites no data."""
    db.execute("ALTER TABLE history ADD expires INTEGER NOT NULL DEFAULT 0")
    db.execute("ALTER TABLE history ADD directory_expires INTEGER NOT NULL DEFAULT 0")


def wrap(connection: sqlite3.Connection) -> Database:
    """Wraps `connection` for sqlite-utils without changing its settings."""
    return Database(connection, recursive_triggers=False, execute_plugins=False)


def migrate(connection: sqlite3.Connection, migrations: Migrations) -> None:
    """Applies all pending migrations in one transaction."""
    db = wrap(connection)
    with db.atomic():
        migrations.apply(db)


def _tables(connection: sqlite3.Connection, migrations: Migrations) -> dict[str, object]:
    """Returns each table's columns and strictness. The SQL text varies with sqlite-utils."""
    db = wrap(connection)
    names = {name for name in db.table_names() if not name.startswith("sqlite_")}
    names.discard(migrations.migrations_table)
    return {name: (db.table(name).columns, db.table(name).strict) for name in names}


def check_version(connection: sqlite3.Connection, path: Path, migrations: Migrations) -> bool:
    """Returns whether migrations are pending. Raises StorageError for a newer or unknown schema."""
    applied = [migration.name for migration in migrations.applied(wrap(connection))]
    with closing(sqlite3.connect(":memory:")) as empty:
        known = [migration.name for migration in migrations.pending(wrap(empty))]
    if len(applied) > len(known) and applied[: len(known)] == known:
        raise StorageError(
            f"{path} has schema version {len(applied)}, this program knows versions up to "
            f"{len(known)}; start the newer program that wrote it"
        )
    if not applied or applied != known[: len(applied)]:
        raise damaged(path, "the record of its schema is missing or not this program's")
    return len(applied) < len(known)


def check_tables(connection: sqlite3.Connection, path: Path, migrations: Migrations) -> None:
    """Raises StorageError unless the tables are exactly those that the migrations create."""
    with closing(sqlite3.connect(":memory:")) as fresh:
        migrate(fresh, migrations)
        expected = _tables(fresh, migrations)
    actual = _tables(connection, migrations)
    if actual.keys() > expected.keys() and all(actual[name] == expected[name] for name in expected):
        added = ", ".join(map(repr, sorted(actual.keys() - expected.keys())))
        raise StorageError(
            f"{path} has tables that another program has added: {added}; remove them with DROP"
            " TABLE, and start again"
        )
    if actual != expected:
        names = expected.keys() | actual.keys()
        wrong = sorted(name for name in names if actual.get(name) != expected.get(name))
        raise damaged(path, f"tables missing, unknown or altered: {', '.join(wrong)}")
