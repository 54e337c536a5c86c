"""Builds sample entries, snapshots, rows and schemas for the storage tests."""

from collections.abc import Iterable
from pathlib import Path

from sqlite_utils import Migrations

from vard_http._statemachine.mvcc.keys.keyvalue import encode_kv
from vard_http._statemachine.mvcc.keys.rows import Row
from vard_http._storage import Durable, Identity, Storage, open_storage, schema
from vard_http._storage.database import Database
from vard_http._storage.revisions import SqliteRevisions
from vard_http.raft.messages import NORMAL, Configuration, Entry, HardState, SnapshotMeta

CACHE_BYTES = 10_000
IDENTITY = Identity(cluster_id=2**64 - 1, node_id=2**63, name="néa")
CONFIGURATION = Configuration((1, 2**64 - 1), (7,))


def entry(index: int, term: int = 1) -> Entry:
    return Entry(index, term, NORMAL, b"value %d of term %d" % (index, term))


def entries(first: int, last: int, term: int = 1) -> list[Entry]:
    return [entry(index, term) for index in range(first, last + 1)]


def meta(index: int, term: int = 1) -> SnapshotMeta:
    return SnapshotMeta(index, term, CONFIGURATION)


def snapshot(storage: Storage, index: int, chunks: Iterable[bytes]) -> None:
    """Writes and commits a snapshot of the member's own state."""
    writer = storage.begin_snapshot(meta(index))
    for chunk in chunks:
        writer.write(chunk)
    writer.commit()


def populate(storage: Storage) -> None:
    """Stores a snapshot at index 20, the entries 11 to 60, and a hard state."""
    for first in range(1, 51, 5):
        storage.append(entries(first, first + 4), HardState(1, 2**63 + 1, first))
    snapshot(storage, 20, [b"a" * 9000, b"b" * 100, b"c" * 5000])
    while storage.compact(10):
        pass
    for index in range(51, 61):
        storage.append([Entry(index, 3, NORMAL, bytes([index]) * 700)], HardState(3, 1, index))


Content = tuple[Identity, Durable, list[bytes]]


def read_all(data_dir: Path) -> Content:
    """Opens a data directory and returns everything that survives a restart."""
    storage = open_storage(data_dir, None)
    try:
        recovered = storage.recover()
        chunks = list(storage.read_snapshot(recovered.snapshot)) if recovered.snapshot else []
        return storage.identity, recovered, chunks
    finally:
        storage.close()


def row(number: int, revision: int, *, position: int = 0, size: int = 20) -> Row:
    """Returns a v3 row whose value repeats its number `size` times. Every seventh is a deletion."""
    kv = encode_kv(b"key", 1, revision, 1, b"%d" % number * size, 0)
    return Row(number, revision, position, number % 7 == 0, kv)


def write(stored: SqliteRevisions, opened: Database) -> None:
    """Commits one slice of the pending rows."""
    with opened.transaction() as connection:
        stored.write(connection)
    stored.written()


def build_migrations(count: int, *, fail: bool = False) -> Migrations:
    """Returns `count` migrations, the real ones first. With `fail`, the last one raises."""
    migrations = Migrations("vard_http")
    migrations(name="create_tables")(schema.create_tables)
    migrations(name="create_tables_of_v3")(schema.create_tables_of_v3)
    migrations(name="create_history")(schema.create_history)
    migrations(name="create_history_packed")(schema.create_history_packed)
    if count >= 5:
        migrations(name="pack_changes")(schema.pack_changes)
    if count >= 6:
        migrations(name="separate_large_values")(schema.separate_large_values)
    if count >= 7:
        migrations(name="add_generations_and_index")(schema.add_generations_and_index)
    if count >= 8:
        migrations(name="add_expiry_to_history")(schema.add_expiry_to_history)
    for number in range(9, count + 1):

        def migrate(db, number: int = number) -> None:
            db.table(f"version_{number}").create({"id": int}, pk="id", strict=True)
            if fail and number == count:
                db.execute("INSERT INTO nowhere VALUES (1)")

        migrations(name=f"version_{number}")(migrate)
    return migrations
