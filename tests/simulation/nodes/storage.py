"""`vard_http.storage.Storage` on a simulated disk.

test_storage.py checks that it has the same results, errors and content as the real one. The rows of
the v3 store use the real code, on an in-memory SQLite database.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from sqlite3 import Connection
from typing import Protocol

from tests.simulation.nodes.disk import Change, Disk, Image
from tests.unit.storage.in_memory import MemoryDatabase
from vard_http.raft import Entry, HardState, SnapshotMeta
from vard_http.raft.log import find_batch_end
from vard_http.statemachine.mvcc.keys.key_history import HistoryRules, Span
from vard_http.storage import Durable, FreeSpace, Identity, SnapshotWriter, Storage, StorageFailed
from vard_http.storage.key_history import SqliteKeyHistory
from vard_http.storage.revisions import SqliteRevisions
from vard_http.storage.staging import StagedState
from vard_http.storage.worker import Job, JobCallback, Worker

CHECKPOINT_WRITES = 40
CACHE_BYTES = 2000


class Hardware(Protocol):
    """Lets a process delay, fail or crash each stage of a disk transaction."""

    def writing(self) -> bool:
        """Lets the duration of a transaction pass, and returns whether the disk accepts it."""

    def written(self) -> None:
        """Runs when the transaction has been written but not synced."""

    def synced(self) -> None:
        """Runs when the transaction is durable."""

    def count_event(self, what: str) -> None:
        """Counts an event, so that tests can check that the runs cover it."""

    @property
    def write_seconds(self) -> float:
        """Returns the duration of the last transaction."""


class AppendObserver(Protocol):
    """An AppendObserver is notified before and after each append to the log."""

    def appending(self, entries: Sequence[Entry], hard_state: HardState | None) -> None: ...
    def appended(self, entries: Sequence[Entry], hard_state: HardState | None) -> None: ...


class SimulatedWorker(Worker):
    """Runs its jobs in the simulated thread of the virtual loop."""

    def run(self, job: Job, callback: JobCallback) -> None:
        done = asyncio.get_running_loop().run_in_executor(None, job)
        done.add_done_callback(lambda done: callback(done.exception()))


class RowsDatabase(MemoryDatabase):
    """Holds the real v3 tables, and copies them to the disk in each transaction."""

    def __init__(self, image: Image, transact: Callable[[Change], None]) -> None:
        super().__init__(image.v3_database)
        self._transact = transact

    def transaction(self, size: int = 0) -> AbstractContextManager[Connection]:
        return self.transaction_with(lambda image: None)

    @contextmanager
    def transaction_with(self, other: Change) -> Iterator[Connection]:
        """Commits the rows and the `other` change atomically."""
        with super().transaction() as connection:
            yield connection
        copy = self.image()

        def change(image: Image) -> None:
            other(image)
            image.v3_database = copy

        self._transact(change)


class NoHistory(SqliteKeyHistory):
    """Stores no v2 changes, and lets `row_bytes` of compacted v3 rows stay."""

    is_enabled = due = needs_own_write = has_pending = should_unpack = False
    size = latest = 0
    rules = HistoryRules()

    def __init__(self, row_bytes: int) -> None:
        """Skips the real constructor, because there is no database."""
        self.rules = HistoryRules(max_row_bytes=row_bytes, max_age_ns=10**15)

    def spans(self) -> Sequence[Span]:
        return ()

    def write(self, connection: Connection) -> None:
        """Does nothing, because no changes are buffered."""

    def check_idle(self) -> None:
        """Does nothing, because no changes are buffered."""


class SimulatedWriter(SnapshotWriter):
    """Writes a snapshot of the member's own state."""

    def __init__(self, storage: SimulatedStorage, meta: SnapshotMeta) -> None:
        self._owner = storage
        self._id = storage.stage(meta)

    def write(self, chunk: bytes) -> None:
        self._owner.add_chunk(self._id, chunk)

    def commit(self) -> None:
        self._owner.make_current(self._id)

    def abort(self) -> None:
        self._owner.discard(self._id)


class SimulatedStorage(Storage):
    """The storage of one process. Its `disk` outlives the process."""

    def __init__(
        self,
        disk: Disk,
        identity: Identity,
        hardware: Hardware,
        observer: AppendObserver,
        row: int = 500,
        history_bytes: int = 0,
    ) -> None:
        """Compaction deletes `row` entries at a time, as if they were stored in one row."""
        self.identity = identity
        self.commit_seconds = 0.0
        self.appended_bytes = 0
        self.worker = SimulatedWorker()
        self.reader = SimulatedWorker()
        self.history = NoHistory(history_bytes)
        self._disk = disk
        self._hardware = hardware
        self._row = row
        self._observer = observer
        self._failure: str | None = None
        self._writes = 0
        self._staged: set[int] = set()
        self._receiving: int | None = None
        self._next = 1 + max(disk.image.snapshots, default=0)
        image = disk.image
        self._complete = {} if image.current is None else {image.snapshot_index: image.current}
        self._rows_database = RowsDatabase(image, self._transact)
        self._revisions = SqliteRevisions(self._rows_database, CACHE_BYTES, history=self.history)
        self.revisions = self._revisions

    @property
    def _image(self) -> Image:
        return self._disk.image

    def _transact(self, change: Change) -> None:
        if self._failure is not None:
            raise StorageFailed(self._failure)
        if not self._hardware.writing():
            self._disk.write(change)
            self._failure = "the simulated disk failed"
            raise StorageFailed(self._failure)
        self._disk.write(change)
        self._hardware.written()
        self._disk.sync()
        self._writes += 1
        self._hardware.synced()

    def _transact_with_rows(self, change: Change) -> None:
        with self._rows_database.transaction_with(change) as connection:
            self._revisions.write(connection)
        self._revisions.written()

    def recover(self) -> Durable:
        self._image.received_chunks = 0
        return self._image.recovered()

    def append(self, entries: Sequence[Entry], hard_state: HardState | None) -> None:
        image = self._image
        last = image.last_index
        if entries:
            first = entries[0].index
            last = entries[-1].index
            if not image.hard_state.commit < first <= image.last_index + 1:
                raise ValueError("the entries do not continue the log")
            if last - first + 1 != len(entries):
                raise ValueError("entries with gaps")
        if hard_state is not None and hard_state.commit > last:
            raise ValueError("a commit index beyond the log")
        self._observer.appending(entries, hard_state)
        transact = self._transact_with_rows if self._revisions.due else self._transact
        transact(lambda image: image.append(entries, hard_state))
        self.commit_seconds = self._hardware.write_seconds
        self.appended_bytes += sum(len(entry.data) for entry in entries)
        self._observer.appended(entries, hard_state)

    def compact(self, up_to_index: int, limit: int = 500) -> bool:
        image = self._image
        if up_to_index > image.snapshot_index:
            raise ValueError("entries that are in no snapshot")
        dropped = min(limit, self._row, up_to_index - image.base, len(image.entries))
        if dropped <= 0:
            return False
        self._transact(lambda image: image.drop(image.base + dropped))
        self._hardware.count_event("log compacted")
        return up_to_index > self._image.base and bool(self._image.entries)

    @property
    def first_index(self) -> int:
        return self._image.base + 1

    def term_at(self, index: int) -> int | None:
        return self._image.term_at(index) if index >= self.first_index else None

    def entries(self, first: int, max_bytes: int) -> list[Entry]:
        self._hardware.count_event("entries sent from disk")
        entries = self._image.entries[first - self.first_index :]
        return entries[: find_batch_end(entries, 0, max_bytes)]

    def entries_within(self, size: int, up_to_index: int, limit: int) -> int:
        return max(0, min(limit, up_to_index - self._image.base))

    def begin_snapshot(self, meta: SnapshotMeta) -> SnapshotWriter:
        if not self._image.snapshot_index < meta.index <= self._image.last_index:
            raise ValueError("no snapshot there")
        return SimulatedWriter(self, meta)

    def stage(self, meta: SnapshotMeta) -> int:
        """Starts a snapshot and returns its id."""
        number = self._next
        self._next += 1
        self._transact(lambda image: image.stage(number, meta))
        self._staged.add(number)
        return number

    def add_chunk(self, number: int, data: bytes) -> None:
        """Stores the next chunk of an unfinished snapshot."""
        self._require_staged(number)
        self._transact(lambda image: image.snapshots[number].chunks.append(data))

    def make_current(self, number: int) -> None:
        """Commits a snapshot of the member's own state."""
        self._check_newer(number)
        while self._revisions.needs_own_write or self._revisions.due:
            self._revisions.write_slice()
        self._transact_with_rows(lambda image: image.make_current(number))
        self._made_current(number)
        self._hardware.count_event("snapshot taken")

    def _made_current(self, number: int) -> None:
        self._staged.discard(number)
        snapshot = self._image.snapshots[number]
        self._complete[snapshot.meta.index] = snapshot

    def _check_newer(self, number: int) -> None:
        self._require_staged(number)
        if self._image.snapshots[number].meta.index <= self._image.snapshot_index:
            raise ValueError("the current snapshot is not older")

    def _require_staged(self, number: int) -> None:
        if number not in self._staged:
            raise ValueError("the snapshot was finished or abandoned")

    def discard(self, number: int) -> None:
        """Abandons an unfinished snapshot, which `release_snapshots` will delete."""
        self._staged.discard(number)

    def discard_received(self, up_to_index: int) -> None:
        receiving = self._receiving
        if receiving is not None and self._image.snapshots[receiving].meta.index <= up_to_index:
            self.discard(receiving)
            self._receiving = None

    def snapshot_chunk_count(self, index: int) -> int | None:
        snapshot = self._complete.get(index)
        return None if snapshot is None else len(snapshot.chunks)

    def snapshot_chunk(self, index: int, number: int) -> bytes | None:
        snapshot = self._complete.get(index)
        if snapshot is None or not 0 <= number < len(snapshot.chunks):
            return None
        return snapshot.chunks[number]

    def read_snapshot(self, meta: SnapshotMeta) -> Iterator[bytes]:
        snapshot = self._complete.get(meta.index)
        if snapshot is None or snapshot.meta != meta:
            raise ValueError(f"there is no snapshot {meta}")
        yield from snapshot.chunks

    def release_snapshots(self, keep: Collection[int] = (), limit: int = 16) -> bool:
        image = self._image
        for index, snapshot in list(self._complete.items()):
            if snapshot is not image.current and index not in keep:
                del self._complete[index]
        retained = {id(snapshot) for snapshot in self._complete.values()}
        garbage = [
            number
            for number, snapshot in image.snapshots.items()
            if id(snapshot) not in retained and number not in self._staged
        ]
        if not garbage:
            return False
        first = garbage[0]
        more = len(image.snapshots[first].chunks) > limit
        self._transact(lambda image: image.release(first, limit))
        return more or len(garbage) > 1

    def receive_chunk(self, meta: SnapshotMeta, number: int, data: bytes) -> None:
        if number == 0:
            if self._receiving is not None:
                self.discard(self._receiving)
                self._receiving = None
            self._receiving = self.stage(meta)
        received = self._image.snapshots[self._receiving] if self._receiving is not None else None
        if received is None or received.meta != meta or len(received.chunks) != number:
            raise ValueError("a chunk out of order")
        assert self._receiving is not None
        self.add_chunk(self._receiving, data)

    def install_snapshot(
        self, meta: SnapshotMeta, hard_state: HardState | None, staged: StagedState | None = None
    ) -> None:
        image = self._image
        received = self._receiving
        if received is None or image.snapshots[received].meta != meta:
            raise ValueError("no chunk of this snapshot was received")
        self._check_newer(received)
        end = max(image.last_index, meta.index)
        if image.term_at(meta.index) != meta.term:
            end = meta.index
        commit = image.hard_state.commit if hard_state is None else hard_state.commit
        if commit > end:
            raise ValueError("a commit index beyond the log")

        def install(image: Image) -> None:
            image.install(received, hard_state)

        if staged is None:
            self._transact(install)
        else:
            staged.prepare()
            with self._rows_database.transaction_with(install) as connection:
                staged.write(connection)
            self._revisions = staged.written()
        self._made_current(received)
        self._hardware.count_event("snapshot installed")
        self._receiving = None
        self._image.received_chunks = 0

    has_backlog = Storage.has_backlog
    has_cleanup = Storage.has_cleanup
    clean_up = Storage.clean_up
    stage_state = Storage.stage_state
    switch_readers = Storage.switch_readers
    has_other_stores = Storage.has_other_stores
    index_due = Storage.index_due
    build_index_slice = Storage.build_index_slice
    erase_deleted_keys = Storage.erase_deleted_keys

    def write_slice(self) -> None:
        self._revisions.write_slice()

    def verify_slice(self) -> bool:
        """Returns False, because the simulated disk does not damage values."""
        return False

    def request_history_flush(self) -> bool:
        """Returns True, because there is no key history to write."""
        return True

    def require_space_for_copy(self) -> None:
        """Does nothing, because `rewrite` makes no copy."""

    def rewrite(self) -> None:
        """Does nothing, because there is no file to copy."""

    def vacuum(self, pages: int) -> bool:
        """Returns False, because there is no file to shrink."""
        return False

    @property
    def checkpoint_due(self) -> bool:
        return self._writes >= CHECKPOINT_WRITES

    def checkpoint(self, *, truncate: bool = False) -> None:
        self._transact(lambda image: None)
        self.build_index_slice()  # A real member has a task for this.
        self._writes = 0

    @property
    def file_bytes(self) -> int:
        """Returns the size of the log's entries, without snapshots or page overhead."""
        return sum(len(entry.data) for entry in self._disk.image.entries)

    def space(self) -> FreeSpace:
        return FreeSpace(0, 0)

    def close(self) -> bool:
        """Returns True, because every transaction has already been synced."""
        return True
