"""Mutants that break what the storage persists, recovers and verifies."""

import sqlite3
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

import pytest

from vard_http._storage import Storage, StorageFailed, database, log_batches
from vard_http._storage import log as storage_log
from vard_http._storage import snapshots as storage_snapshots
from vard_http._storage import storage as storage_module
from vard_http._storage.codec import unsigned
from vard_http._storage.database import Database
from vard_http._storage.durable import INSERT_HARD_STATE, hard_state_row
from vard_http._storage.log import LogTable
from vard_http._storage.revisions import SqliteRevisions
from vard_http._storage.snapshots import Snapshot, Snapshots
from vard_http._storage.values import LargeValues
from vard_http.raft import Entry, HardState, SnapshotMeta


def commit_without_sync(patch: pytest.MonkeyPatch) -> None:
    """A commit is not synced to the disk."""
    settings = [
        ("synchronous", "OFF", 0) if name == "synchronous" else (name, value, expected)
        for name, value, expected in database._SETTINGS
    ]
    patch.setattr(database, "_SETTINGS", settings)


def commit_at_the_next_write(patch: pytest.MonkeyPatch) -> None:
    """A transaction is committed only when the next one begins."""

    @contextmanager
    def transaction(held: Database, size: int = 0) -> Iterator[sqlite3.Connection]:
        connection = held._connection
        if connection.in_transaction:
            connection.execute("COMMIT")
        connection.execute("BEGIN IMMEDIATE")
        yield connection

    patch.setattr(Database, "transaction", transaction)


def continue_after_a_failed_write(patch: pytest.MonkeyPatch) -> None:
    """A failed write is reported, but later writes are still attempted."""
    patch.setattr(Database, "_fail", lambda _, cause: StorageFailed(str(cause)))


def lose_the_last_row(patch: pytest.MonkeyPatch) -> None:
    """The last append is not read back at a restart."""
    original = LogTable.read

    def read(log: LogTable, snapshot_index: int) -> list[Entry]:
        rows = log._database.query("SELECT max(first) FROM log")
        return [entry for entry in original(log, snapshot_index) if entry.index < (rows[0][0] or 0)]

    patch.setattr(LogTable, "read", read)


def lose_the_hard_state(patch: pytest.MonkeyPatch) -> None:
    """Term and vote are not written when entries are."""
    original = LogTable.append

    def append(log: LogTable, entries: Sequence[Entry], hard_state: HardState | None) -> int:
        return original(log, entries, None if entries else hard_state)

    patch.setattr(LogTable, "append", append)


def keep_the_conflicting_suffix(patch: pytest.MonkeyPatch) -> None:
    """Overwritten entries stay in the table next to their replacements."""

    def truncate(log: LogTable, connection: sqlite3.Connection, index: int) -> None:
        connection.execute("DELETE FROM log WHERE last = ?", (index,))

    patch.setattr(LogTable, "_truncate", truncate)


def cut_whole_rows(patch: pytest.MonkeyPatch) -> None:
    """Truncating inside a row deletes the whole row."""

    def truncate(log: LogTable, connection: sqlite3.Connection, index: int) -> None:
        connection.execute("DELETE FROM log WHERE last >= ?", (index,))

    patch.setattr(LogTable, "_truncate", truncate)


def replace_what_is_committed(patch: pytest.MonkeyPatch) -> None:
    """An append may replace committed entries."""
    original = LogTable.append

    def append(log: LogTable, entries: Sequence[Entry], hard_state: HardState | None) -> int:
        commit = log.commit_index
        log.commit_index = 0
        size = original(log, entries, hard_state)
        log.commit_index = log.commit_index or commit
        return size

    patch.setattr(LogTable, "append", append)


def trust_rows_unchecked(patch: pytest.MonkeyPatch) -> None:
    """The checksums of the log's rows are not compared."""
    patch.setattr(log_batches, "_verify", lambda path, batch: None)


def trust_the_hard_state_unchecked(patch: pytest.MonkeyPatch) -> None:
    """The checksum of term and vote is not compared."""

    def read_hard_state(database: Database) -> HardState:
        rows = database.query("SELECT term, vote, commit_index FROM hard_state")
        term, vote, commit = rows[0]
        return HardState(unsigned(term), unsigned(vote), commit)

    for reader in (storage_log, storage_module):
        patch.setattr(reader, "read_hard_state", read_hard_state)


def trust_chunks_unchecked(patch: pytest.MonkeyPatch) -> None:
    """The checksums of a snapshot's chunks are not compared."""
    patch.setattr(storage_snapshots, "blob_checksum", lambda *_: 0)


def compact_what_is_in_no_snapshot(patch: pytest.MonkeyPatch) -> None:
    """Entries are dropped before a snapshot holds them."""

    def compact(storage: Storage, up_to_index: int, limit: int = 500) -> bool:
        return storage._log.compact(up_to_index, limit)

    patch.setattr(Storage, "compact", compact)


def install_beside_the_old_log(patch: pytest.MonkeyPatch) -> None:
    """Installing a snapshot keeps a log that conflicts with it."""

    def replace_by(
        log: LogTable,
        connection: sqlite3.Connection,
        meta: SnapshotMeta,
        hard_state: HardState | None,
    ) -> int:
        if hard_state is not None:
            connection.execute(INSERT_HARD_STATE, hard_state_row(hard_state))
        return max(log.last_index, meta.index)

    patch.setattr(LogTable, "replace_by", replace_by)


def count_an_unfinished_snapshot(patch: pytest.MonkeyPatch) -> None:
    """A snapshot is marked complete after its first chunk."""
    original = Snapshots.write

    def write(snapshots: Snapshots, snapshot: Snapshot, *data: bytes) -> None:
        original(snapshots, snapshot, *data)
        with snapshots._database.transaction() as connection:
            row = storage_snapshots._row(snapshot, complete=True)
            connection.execute(storage_snapshots._INSERT, row)

    patch.setattr(Snapshots, "write", write)


def take_received_chunks_in_any_order(patch: pytest.MonkeyPatch) -> None:
    """A received chunk is appended regardless of its number."""

    def receive_chunk(storage: Storage, meta: SnapshotMeta, number: int, *data: bytes) -> None:
        if storage._received is None:
            storage._received = storage._snapshots.stage(meta)
        storage._snapshots.write(storage._received, *data)

    patch.setattr(Storage, "receive_chunk", receive_chunk)


def delete_a_shared_value_with_its_first_owner(patch: pytest.MonkeyPatch) -> None:
    """A value that both an entry and a row refer to is deleted with either of them."""
    original = LargeValues.release

    def release(values: LargeValues, connection: sqlite3.Connection, ids: Sequence[int]) -> None:
        original(values, connection, ids)
        original(values, connection, ids)

    patch.setattr(LargeValues, "release", release)


def offer_the_values_of_truncated_entries(patch: pytest.MonkeyPatch) -> None:
    """A row can still claim a value that was deleted with a replaced entry."""
    original = LogTable._truncate

    def truncate(log: LogTable, connection: sqlite3.Connection, index: int) -> None:
        offers = dict(log._values._offers)
        original(log, connection, index)
        log._values._offers = offers

    patch.setattr(LogTable, "_truncate", truncate)


def delete_a_tombstone_first(patch: pytest.MonkeyPatch) -> None:
    """The row of a key's deletion is deleted before the older rows of that key."""
    original = SqliteRevisions.drop

    def drop(rows: SqliteRevisions, sizes: dict[int, int]) -> None:
        original(rows, sizes)
        tombstones = {number: size for number, size in sizes.items() if rows.row(number).deleted}
        rows._dropped = tombstones | rows._dropped

    patch.setattr(SqliteRevisions, "drop", drop)
