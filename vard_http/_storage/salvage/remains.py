"""Sorts the records of a rebuilt database into the intact and the lost, by their checksums."""

from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

from vard_http._statemachine.mvcc.keys.keyvalue import key_of
from vard_http._storage import generations, snapshots
from vard_http._storage.commit_record import (
    COMMIT_RECORD,
    CommitRecord,
    Position,
    read_record,
)
from vard_http._storage.database import Database
from vard_http._storage.durable import (
    INSERT_HARD_STATE,
    Identity,
    hard_state_row,
    read_hard_state,
)
from vard_http._storage.errors import StorageDamaged, StorageError
from vard_http._storage.generations import Generation, Generations
from vard_http._storage.history.store import SqliteKeyHistory
from vard_http._storage.legacy import old_rows
from vard_http._storage.lock import locked_for_reading
from vard_http._storage.log import LogTable
from vard_http._storage.opening import read_identity, require_database
from vard_http._storage.revisions import SqliteRevisions, metadata_checksum
from vard_http._storage.row_table import RowTable
from vard_http._storage.salvage.pages import Pages
from vard_http._storage.salvage.rebuild import Gaps, rebuild
from vard_http._storage.sql import delete_rows
from vard_http._storage.values import LargeValues
from vard_http._util.data_directory import DATABASE
from vard_http.raft.messages import Entry, HardState


class SnapshotRemains(NamedTuple):
    """Holds the intact chunks of the latest snapshot. The index is 0 if there is none."""

    last_index: int
    term: int
    chunks: list[bytes]
    is_whole: bool


@contextmanager
def open_remains(data_dir: Path, scratch: Path, *, past_damage: bool) -> Iterator[Remains]:
    """Works on a copy in the directory `scratch`. Raises StorageError and OSError."""
    require_database(data_dir)
    with (
        locked_for_reading(data_dir),
        closing(Pages(data_dir / DATABASE, past_damage=past_damage)) as pages,
    ):
        record = _intact_record(data_dir, pages.notes)
        gaps = rebuild(pages, scratch / DATABASE)
        if not (pages.notes or any(gaps.values()) or pages.pass_integrity_check()):
            pages.notes.append(
                "all tables are readable, but SQLite's integrity check fails: if a page was"
                " replaced by another, writes may be missing"
            )
    with closing(Database(scratch / DATABASE, None)) as database:
        remains = Remains(database, gaps, pages.notes)
        if record is not None:
            remains.compare_with(record)
        yield remains


def _intact_record(data_dir: Path, notes: list[str]) -> CommitRecord | None:
    try:
        return read_record(data_dir)
    except StorageError, OSError:
        notes.append(f"{COMMIT_RECORD} is unreadable: a loss of the latest writes would not show")
        return None


class Remains:
    """Has only data that passes its checksums, and records where the rest was."""

    def __init__(self, database: Database, gaps: Gaps, notes: list[str]) -> None:
        self._database = database
        self._gaps = gaps
        self._values = LargeValues(database)
        self.notes = notes
        with database.transaction() as connection:
            # The index would list rows that are lost.
            connection.execute("DELETE FROM index_head")
        self._generation = self._current_generation()
        self._rows = RowTable(database, self._values, self._generation)
        self._identity: Identity | None = None
        with suppress(StorageDamaged):
            self._identity = read_identity(database)
        self.cluster_id = 0 if self._identity is None else self._identity.cluster_id
        self.row_gaps = self._drop_damaged_rows()
        """v3 rows may be missing at or right after these row numbers."""
        self.has_all_metadata = self._drop_damaged_metadata()
        self.history = self._intact_history()
        self.revisions = SqliteRevisions(database, 0, self._values, self.history)
        self.entries, ends_with_gap = self._intact_entries()
        self.lost_values = self._drop_rows_without_value()
        """The keys and revisions of the v3 rows whose large value is damaged."""
        self.snapshot = self._latest_snapshot()
        end = self.entries[-1].index if self.entries else self.snapshot.last_index
        self.has_log_end = not ends_with_gap and read_hard_state(database).commit <= end
        """Nothing suggests that later entries existed."""

    def compare_with(self, record: CommitRecord) -> None:
        """Adds a note if the log lacks the entry that the member's commit record names."""
        identity = self._identity
        if identity is not None and not record.is_about(identity.cluster_id, identity.node_id):
            return
        ends = [Position(entry.index, entry.term) for entry in self.entries[-1:]]
        end = max([Position(self.snapshot.last_index, self.snapshot.term), *ends])
        if not end.reaches(record.position):
            self.notes.append(
                f"the latest writes are missing: the log ends at {end}, but it had reached"
                f" {record.position}"
            )

    def _current_generation(self) -> Generation:
        """Returns the generation of the current v3 store.

        If its record is damaged, it takes and records the complete store that has applied the most.
        """
        database = self._database
        with suppress(StorageDamaged):
            return Generations(database).current
        states = []
        for name, value, crc in database.query("SELECT * FROM fact WHERE name LIKE '%state'"):
            if crc == metadata_checksum(name, value):
                generation = Generation.of_name(name)
                if name == generation.prefix + "state":
                    states.append((value, generation))  # It starts with the big-endian index.
        ((last_id,),) = database.query("SELECT ifnull(max(id), 0) FROM row_batch")
        current = max(states)[1] if states else Generation(last_id // generations.ROW_NUMBERS)
        with database.transaction() as connection:
            connection.execute("DELETE FROM generation")
            generations.record(connection, current, is_current=True)
        return current

    def _drop_unreadable(self, table: str, read: Callable[[int], object]) -> list[int]:
        """Deletes the records for which `read` fails, and returns all gaps of the table."""
        unreadable = []
        for (rowid,) in self._database.query(f"SELECT rowid FROM {table} ORDER BY rowid"):
            try:
                read(rowid)
            except StorageDamaged:
                unreadable.append(rowid)
        with self._database.transaction() as connection:
            delete_rows(connection, table, "rowid", unreadable)
        return self._gaps[table] + unreadable

    def _drop_damaged_rows(self) -> list[int]:
        query = self._database.query
        path = self._database.path
        ids = self._drop_unreadable("row_batch", self._rows.verify_batch)
        # A gap in an earlier generation may extend into this one.
        gaps = [max(0, id - self._generation.base) for id in ids]
        gaps += self._drop_unreadable("change", lambda id: old_rows.read(query, path, id, 1, 0))
        return sorted(gaps)

    def _drop_rows_without_value(self) -> list[tuple[bytes, int]]:
        query = self._database.query
        self._drop_unreadable("value", lambda id: self._values.get(query, (id,)))
        intact = {id for (id,) in query("SELECT id FROM value")}
        rows = self.revisions.summaries(0)
        lost = [row for row in rows if row.value_id and row.value_id not in intact]
        with self._database.transaction() as connection:
            self._rows.delete(connection, [row.number for row in lost])
        return [(key_of(row.kv), row.revision) for row in lost]

    def _drop_damaged_metadata(self) -> bool:
        """Returns whether nothing is lost."""
        rows = self._database.query("SELECT name, value, crc FROM fact")
        lost = [name for name, value, crc in rows if crc != metadata_checksum(name, value)]
        with self._database.transaction() as connection:
            delete_rows(connection, "fact", "name", lost)
        has_only_v3_rows = not rows and self._rows.page(0, 1)
        return not (lost or self._gaps["fact"] or has_only_v3_rows)

    def _intact_history(self) -> SqliteKeyHistory:
        """Drops a damaged history as a whole, because a part would show wrong past states."""
        history = SqliteKeyHistory(self._database)
        if not (self._gaps["history"] or self._gaps["history_packed"]):
            with suppress(StorageDamaged):
                for span in history.spans():
                    history.read(span)
                return history
        self.notes.append("v2's key history is damaged and is left out; this affects no key")
        history.replace(())
        return history

    def _intact_entries(self) -> tuple[list[Entry], bool]:
        """Returns the entries in order, and whether a damaged record follows the last."""
        try:
            read_hard_state(self._database)
        except StorageDamaged:
            # The log needs one to open, but a backup has no use for it.
            with self._database.transaction() as connection:
                connection.execute("DELETE FROM hard_state")
                connection.execute(INSERT_HARD_STATE, hard_state_row(HardState()))
        log = LogTable(self._database, self.revisions, self._values, 0)
        entries: list[Entry] = []
        gaps = self._drop_unreadable("log", lambda last: entries.extend(log.batch(last)))
        if not entries:
            return entries, bool(gaps)
        return entries, any(gap >= entries[-1].index for gap in gaps)

    def _latest_snapshot(self) -> SnapshotRemains:
        query = self._database.query
        chunks = snapshots.intact_chunks(self._database)
        damaged = [
            row[0] for row in query("SELECT * FROM snapshot") if not snapshots.is_intact(row)
        ]
        with self._database.transaction() as connection:
            delete_rows(connection, "snapshot", "id", damaged)
        if current := snapshots.Snapshots(self._database).current:
            own = chunks.get(current.id, [])
            meta = current.meta
            return SnapshotRemains(meta.index, meta.term, own, len(own) == current.chunks)
        before_log = self.entries[0].index - 1 if self.entries else 1
        if before_log and (chunks or damaged or self._gaps["snapshot"]):
            # The snapshot's record is lost. It ends somewhere in the log, or just before it.
            latest = chunks[max(chunks)] if chunks else []
            return SnapshotRemains(before_log, 1, latest, is_whole=False)
        return SnapshotRemains(0, 1, [], is_whole=True)
