"""Defines Storage, the interface to all of a member's durable state.

`open_storage` (opening.py) creates it. Storage delegates to one object per group of tables: the log
(log.py), the snapshots (snapshots.py), the v3 rows (revisions.py), the large values that log and
rows share (values.py) and v2's key history (history/). It runs the transactions that span
several of them.

A row is the stored form of one change of one v3 key (_statemachine/mvcc/keys/rows.py).
"""

from collections.abc import Callable, Collection, Iterator, Sequence
from functools import partial
from itertools import chain
from queue import Empty

from vard_http._statemachine.mvcc.keys.rows import Rows
from vard_http._storage.commit_record import CommitRecorder, Position
from vard_http._storage.database import Database, FreeSpace
from vard_http._storage.durable import Durable, Identity, read_hard_state
from vard_http._storage.errors import StorageError, StorageFull, as_fatal, damaged
from vard_http._storage.history.store import SqliteKeyHistory
from vard_http._storage.lock import DirectoryLock
from vard_http._storage.log import LogTable
from vard_http._storage.other_files import OtherFiles
from vard_http._storage.revisions import SqliteRevisions
from vard_http._storage.snapshots import CHUNKS_PER_RELEASE, Snapshot, Snapshots
from vard_http._storage.staging import StagedState
from vard_http._storage.values import LargeValues
from vard_http._storage.worker import Worker
from vard_http._util import clocks, threads
from vard_http.raft.messages import Entry, HardState, SnapshotMeta

CACHE_BYTES = 32 << 20
"""The size of the cache of v3 values."""

STARTUP_VERIFY_SLICES = 16
"""A member checks this many slices of its large values, at most 16 MiB, before it starts."""

CLOSE_TIMEOUT_SECONDS = 5.0
"""`close` waits this long for the disk to finish the remaining work."""

MIN_WRITTEN_CHUNK_BYTES = 512 << 10
"""Smaller chunks share a transaction, so a snapshot with little v2 data takes a single sync."""

_MIN_FREE_DISK_BYTES = 16 << 20
"""With less than this, a snapshot's draft gets the database's free pages. A step writes less."""

_VACUUM_PAGES = 256
"""One step of `_shrink` frees at most this many pages, which have to fit into the WAL."""


class SnapshotWriter:
    """Writes a snapshot of this member's own state, which takes effect only at `commit`."""

    def __init__(
        self,
        database: Database,
        snapshots: Snapshots,
        revisions: SqliteRevisions,
        values: LargeValues,
        meta: SnapshotMeta,
    ) -> None:
        self._values = values
        self._database = database
        self._revisions = revisions
        self._snapshots = snapshots
        self._snapshot = snapshots.stage(meta)
        self._chunks: list[bytes] = []

    def write(self, chunk: bytes, min_bytes: int = 0) -> bool:
        """Adds a chunk, and returns whether it is on the disk.

        Small chunks, and those below `min_bytes` in all, wait in memory for more, or for `commit`.
        """
        self._snapshots.require_staged(self._snapshot)
        chunks = [*self._chunks, chunk]
        if sum(map(len, chunks)) >= max(min_bytes, MIN_WRITTEN_CHUNK_BYTES):
            with self._database.transaction() as connection:
                self._snapshots.add_chunks(connection, self._snapshot, chunks)
            chunks = []
        self._chunks = chunks
        return not chunks

    def commit(self) -> None:
        """Makes this the current snapshot. Raises ValueError if one as new has been installed."""
        while self._revisions.needs_own_write or self._revisions.is_history_due:
            self._revisions.write_slice()
        with self._database.transaction() as connection:
            self._snapshots.add_chunks(connection, self._snapshot, self._chunks)
            self._snapshots.mark_complete(connection, self._snapshot)
            # The log before the snapshot can now be compacted, so pending v3 rows could no longer
            # be recreated by a replay. They have to be on disk.
            self._revisions.write(connection)
        self._revisions.written()
        self._snapshots.make_current(self._snapshot)
        # These entries have been applied, and all of their rows are written.
        self._values.withdraw(lambda index: index <= self._snapshot.meta.index)

    def abort(self) -> None:
        """Abandons the snapshot. `Storage.release_snapshots` deletes what was written."""
        self._snapshots.discard(self._snapshot)


class Storage:
    """Gives access to an open data directory. Any thread may use it, but never two at a time.

    The exceptions are reading v3 rows, which any thread may do at any time, and the changes that
    are held until `release_changes` (revisions.py).

    A method that writes raises StorageFull if the disk is full, and may then be retried. It raises
    StorageFailed for any other failure, after which the process must stop. A method that reads
    raises StorageError for damaged data. ValueError means that the caller made a mistake, and that
    nothing was written. Indexes are below 2**63; terms and IDs are unsigned 64-bit integers.
    """

    def __init__(self, database: Database, lock: DirectoryLock, identity: Identity) -> None:
        self.identity = identity
        self.commit_seconds = 0.0
        """The duration of the last `append`, including its fsync."""
        self.appended_bytes = 0
        """Counts the entry bytes that `recover` found after the snapshot, plus later ones."""
        self.spare_rows = 0
        """This many unwritten v3 rows fit into the memory that the keys leave unused."""
        self.worker = Worker("storage")
        """This thread does all the writing."""
        self.reader = Worker("storage reader")
        """This thread reads v3 rows for responses, so that a slow disk delays only those."""
        self._other_files = OtherFiles(database.path)
        self._lock: DirectoryLock | None = lock
        self._recorder = CommitRecorder(database.path.parent, identity)
        self.history = SqliteKeyHistory(database)
        values = LargeValues(database)
        self._attach(database, values, SqliteRevisions(database, CACHE_BYTES, values, self.history))
        self.revisions: Rows = self._revisions
        """The v3 store keeps its rows here."""

    def _attach(self, database: Database, values: LargeValues, rows: SqliteRevisions) -> None:
        """Sets all that belongs to one database file."""
        self._database = database
        self._values = values
        self._revisions = rows
        self._snapshots = Snapshots(database)
        self._log = LogTable(database, rows, values, self._snapshot_index)
        self._verification: Iterator[bool] = iter(())
        self._received: Snapshot | None = None
        """The snapshot that is being received from the leader, if any."""

    @property
    def _snapshot_index(self) -> int:
        current = self._snapshots.current
        return 0 if current is None else current.meta.index

    # The log.

    def recover(self) -> Durable:
        """Reads back the durable Raft state. It must be called before anything is written.

        Raises StorageError if the log has a gap, an entry or the hard state is damaged, or the
        snapshot lacks a chunk. The content of the chunks is checked when they are read. So is every
        large value; this method checks the first of them, and `verify_slice` the rest.
        """
        self._snapshots.check()
        hard_state = read_hard_state(self._database)
        self._verification = chain(self._values.verify(), self._revisions.verify())
        for _ in range(STARTUP_VERIFY_SLICES):
            if not self.verify_slice():
                break
        snapshot_index = self._snapshot_index
        entries = self._log.read(snapshot_index)
        if entries and not entries[0].index - 1 <= snapshot_index <= entries[-1].index:
            raise self._damaged(
                f"entries {entries[0].index} to {entries[-1].index} do not join the snapshot, "
                f"which ends at {snapshot_index}"
            )
        if hard_state.commit > self._log.last_index:
            raise self._damaged(
                f"entries up to {hard_state.commit} were committed, but the log ends at "
                f"{self._log.last_index}"
            )
        self.appended_bytes = sum(
            len(entry.data) for entry in entries if entry.index > snapshot_index
        )
        current = self._snapshots.current
        return Durable(hard_state, None if current is None else current.meta, entries)

    def append(self, entries: Sequence[Entry], hard_state: HardState | None) -> None:
        """Persists entries and hard state in one transaction.

        The entries replace the log from the first one's index on. Raises ValueError if that would
        leave a gap, replace a committed entry or commit a missing one.
        """
        start = clocks.perf_counter()
        self.appended_bytes += self._log.append(entries, hard_state)
        self.commit_seconds = clocks.perf_counter() - start

    def record_commit(self, index: int, term: int) -> None:
        """Makes later starts require this entry, which must be committed and durable here.

        It returns at once, and may be called while another thread uses the storage.
        """
        if self._lock is not None:
            self._recorder.record(Position(index, term))

    def entries_within(self, size: int, up_to_index: int, limit: int) -> int:
        """Returns how many entries ending at `up_to_index` fit into `size` bytes, up to `limit`."""
        return self._log.entries_within(size, up_to_index, limit)

    @property
    def first_index(self) -> int:
        """Returns the index of the first stored entry, or the next index if there is none."""
        return self._log.first_index

    def term_at(self, index: int) -> int | None:
        """Returns the term of a stored entry, or None if there is no such entry."""
        return self._log.term_at(index)

    def entries(self, first: int, max_bytes: int) -> list[Entry]:
        """Returns the stored entries from `first` on: about `max_bytes`, and at least one."""
        return self._log.entries(first, max_bytes)

    def compact(self, up_to_index: int, limit: int = 500) -> bool:
        """Deletes a slice of the log up to `up_to_index`, and returns whether more remains.

        A slice is at most `limit` entries and a few MiB, or one larger append. An append
        that extends beyond `up_to_index` is not split. Raises ValueError if the entries are not
        covered by a snapshot.
        """
        if up_to_index > self._snapshot_index:
            raise ValueError(f"entries up to {up_to_index} are not all in a snapshot")
        return self._log.compact(up_to_index, limit)

    # Snapshots.

    def begin_snapshot(self, meta: SnapshotMeta) -> SnapshotWriter:
        """Starts a snapshot of this member's own state at `meta`, which must be within the log."""
        if not self._snapshot_index < meta.index <= self._log.last_index:
            raise ValueError(
                f"no snapshot at {meta.index}: the last is at {self._snapshot_index}, the log ends "
                f"at {self._log.last_index}"
            )
        return SnapshotWriter(self._database, self._snapshots, self._revisions, self._values, meta)

    def receive_chunk(self, meta: SnapshotMeta, number: int, *data: bytes) -> None:
        """Durably stores the leader's chunk `number`, and any next ones. 0 restarts the transfer.

        Raises ValueError for a chunk that is out of order.
        """
        if number == 0:
            if self._received is not None:
                self._snapshots.discard(self._received)
                self._received = None
            self._received = self._snapshots.stage(meta)
        received = self._received
        if received is None or received.meta != meta or received.chunks != number:
            raise ValueError(f"chunk {number} of {meta} does not follow what was received")
        self._snapshots.write(received, *data)

    def discard_received(self, up_to_index: int) -> None:
        """Abandons a partly received snapshot if it ends at or before `up_to_index`."""
        if self._received is not None and self._received.meta.index <= up_to_index:
            self._snapshots.discard(self._received)
            self._received = None

    def install_snapshot(
        self, meta: SnapshotMeta, hard_state: HardState | None, staged: StagedState | None = None
    ) -> None:
        """Makes the received snapshot current and deletes the log it replaces, atomically.

        If the snapshot's persistent state is `staged` rather than among its chunks, that becomes
        current too, and `switch_readers` must follow.

        Later entries stay only if the log contains the snapshot's last entry (Raft thesis, section
        5.3). Raises ValueError if `meta` was not received, or is not newer than the current one.
        """
        received = self._received
        if received is None or received.meta != meta:
            raise ValueError(f"no chunk of {meta} was received")
        if staged is not None and staged.has_draft:
            self._with_room(staged, partial(self._install_draft, received, hard_state, staged))
        else:
            self._install_in_place(received, hard_state, staged)
        if staged is not None:
            staged.installed()

    def _install_draft(
        self, received: Snapshot, hard_state: HardState | None, staged: StagedState
    ) -> None:
        meta = received.meta
        hard_state = hard_state or read_hard_state(self._database)
        if self._log.term_at(meta.index) == meta.term or hard_state.commit > meta.index:
            raise ValueError(f"the snapshot at {meta.index} would drop entries that must stay")
        rows = staged.complete_draft(received, hard_state)
        database = self._other_files.switch(self._database)
        values = LargeValues(database)
        self.history.attach(database)
        rows.attach(database, values, self.history)
        self._attach(database, values, rows)

    def _install_in_place(
        self, received: Snapshot, hard_state: HardState | None, staged: StagedState | None
    ) -> None:
        if staged is not None:
            self._revisions.flush_due()  # These rows stay, and their log is about to be deleted.
        with self._database.transaction() as connection:
            self._snapshots.mark_complete(connection, received)
            last_index = self._log.replace_by(connection, received.meta, hard_state)
            if staged is not None:
                staged.write(connection, self._revisions)
        if staged is not None:
            self._revisions.written()
        self._snapshots.make_current(received)
        self._received = None
        self._log.last_index = last_index
        self._log.find_first_index()
        if hard_state is not None:
            self._log.commit_index = hard_state.commit

    def snapshot_chunk_count(self, index: int) -> int | None:
        """Returns the number of chunks of the snapshot at `index`, or None if there is none."""
        return self._snapshots.chunk_count(index)

    def snapshot_chunk(self, index: int, number: int) -> bytes | None:
        """Returns a chunk of the snapshot at `index`, or None if there is no such chunk."""
        return self._snapshots.chunk(index, number)

    def read_snapshot(self, meta: SnapshotMeta) -> Iterator[bytes]:
        """Yields a snapshot's chunks in order. Raises ValueError if there is no such snapshot."""
        return self._snapshots.read(meta)

    def release_snapshots(
        self, keep: Collection[int] = (), limit: int = CHUNKS_PER_RELEASE
    ) -> bool:
        """Deletes a slice of the obsolete snapshots; see Snapshots.release."""
        return self._snapshots.release(keep, limit)

    # The v3 rows and the key history.

    def release_changes(self) -> None:
        """Lets the applied changes be written, and holds all later ones until the next call.

        The log must have their entries, or get them with the next transaction.
        """
        self._revisions.release()

    def stage_state(self) -> StagedState:
        """Begins a second state beside the current one."""
        return StagedState(
            self._database, self._other_files, self._snapshots, self._revisions, self.history
        )

    def flush_staged(self, staged: StagedState) -> None:
        """Writes a part of what `staged` has been given. Call it after each chunk."""
        assert self._received is not None
        self._with_room(staged, partial(staged.flush, self._received))

    def _with_room(self, staged: StagedState, step: Callable[[], None]) -> None:
        """Runs a step that writes to the draft, which cannot use the database's free pages."""
        # Making room takes some space itself, so it should not wait until the disk is full.
        is_short = self._database.free_disk_bytes() < _MIN_FREE_DISK_BYTES
        if is_short and (staged.has_duplicates or self.space().pages):
            self._make_room(staged)
        has_made_room = False
        while True:
            try:
                return step()
            except StorageFull:
                if has_made_room and not staged.has_duplicates:
                    raise
            self._make_room(staged)
            has_made_room = True

    def _make_room(self, staged: StagedState) -> None:
        """Returns all unused space to the file system. No background job does so on a full disk."""
        self._other_files.close_discarded()
        while self._revisions.generations.garbage:
            self._reclaim(self._revisions.delete_garbage)
        while staged.has_duplicates:
            self._reclaim(staged.delete_duplicates)
        self._shrink()

    def _shrink(self) -> None:
        """Removes all free pages from the file, in steps for which the WAL has room."""
        pages = _VACUUM_PAGES
        has_more = True
        while has_more:
            try:
                has_more = self.vacuum(pages)
            except StorageFull:
                if pages == 1:
                    raise
                pages //= 2
            else:
                self._database.checkpoint()
                pages = min(2 * pages, _VACUUM_PAGES)

    def switch_readers(self) -> None:
        """Points `revisions` to the installed rows, when the state machine adopts their store."""
        self.revisions = self._revisions

    @property
    def has_other_stores(self) -> bool:
        """Returns whether the disk has rows of a staged or a replaced store."""
        return self._other_files.exist or bool(self._revisions.generations.garbage)

    @property
    def index_due(self) -> bool:
        """Returns whether `build_index_slice` has anything to do."""
        return self._revisions.index_due

    def build_index_slice(self) -> None:
        self._revisions.build_index_slice()

    def erase_deleted_keys(self, number: int) -> int | None:
        """Erases deleted keys from a slice of the stored index; see StoredIndex.erase_deleted."""
        return self._revisions.erase_deleted_keys(number)

    @property
    def has_backlog(self) -> bool:
        """Returns whether `write_slice` has work that should not wait for a log append."""
        return self._revisions.needs_own_write

    def limit_cache(self, max_bytes: int) -> None:
        """Lowers the size of the cache of v3 rows, also for the stores that replace this one."""
        self._revisions.limit_cache(max_bytes)

    @property
    def unwritten_rows(self) -> int:
        """Counts the v3 rows that are only in memory. The event loop may ask during a write."""
        return self._revisions.unwritten_rows

    def write_slice(self) -> None:
        """Writes a slice of the pending v3 rows and key history in a transaction of its own."""
        self._revisions.write_slice()

    def write_pending(self) -> None:
        """Writes all pending v3 rows and metadata."""
        self._revisions.flush_due()
        self._revisions.write_slice()

    @property
    def has_cleanup(self) -> bool:
        """Returns whether `clean_up` has anything to do."""
        return self._revisions.has_cleanup or self._other_files.has_discarded

    def clean_up(self, *, is_urgent: bool = False) -> None:
        """Frees the files of discarded stores, or else a slice of the dropped v3 rows."""
        if self._other_files.has_discarded:
            self._other_files.close_discarded()
        else:
            self._reclaim(lambda: self._revisions.clean_up(is_urgent=is_urgent))

    def verify_slice(self) -> bool:
        """Checks a slice of the values and rows, and returns whether more may remain.

        Raises StorageError if one is damaged.
        """
        return next(self._verification, False)

    def request_history_flush(self) -> bool:
        """Requests that the key history is written soon. Returns whether all of it is on disk."""
        return self._revisions.request_history_flush()

    # The database file.

    @property
    def synced_at(self) -> float:
        """Returns the monotonic() time at which the disk last completed a write."""
        return self._database.synced_at

    @property
    def slow_disk_factor(self) -> float:
        """Returns how many times the usual work a sync should cover. It is 1 on a fast disk."""
        return self._database.slow_disk_factor

    @property
    def checkpoint_due(self) -> bool:
        """Returns whether enough was written since the last checkpoint to need another."""
        return self._database.checkpoint_due

    def inspect_files(self) -> None:
        """Looks for deleted or replaced files; see Database.inspect_files. Call it every second."""
        self._database.inspect_files()

    @property
    def is_gone(self) -> bool:
        """Returns whether only the open files still have the data. Any thread may ask."""
        return self._database.is_gone

    def give_up(self) -> StorageError:
        """Returns the error with which a member stops if it `is_gone`, and others have the data."""
        return as_fatal(self._damaged("it was deleted, moved or replaced while the member ran"))

    @property
    def file_bytes(self) -> int:
        """Returns the combined size of the database file and its write-ahead log."""
        return self._database.file_bytes

    def space(self) -> FreeSpace:
        """Returns how much can be written without growing the files."""
        return self._database.space()

    def checkpoint(self, *, truncate: bool = False) -> None:
        """Merges the write-ahead log into the database file. `truncate` also frees its space."""
        # On a full disk this precedes each retry, and `clean_up` does not run.
        self._other_files.close_discarded()
        if truncate:
            self._database.truncate_wal()
        else:
            self._database.checkpoint()

    def vacuum(self, pages: int) -> bool:
        """Removes up to `pages` free pages, and returns whether more remain."""
        return self._reclaim(lambda: self._database.vacuum(pages))

    def _reclaim[T](self, step: Callable[[], T]) -> T:
        """Runs a step that frees space, which must also work if the write-ahead log cannot grow."""
        try:
            return step()
        except StorageFull:
            # After a checkpoint, the write-ahead log reuses its file from the start.
            self._database.checkpoint()
            return step()

    def require_space_for_copy(self) -> None:
        """Raises StorageFull if the disk has no space for the copy that `rewrite` makes."""
        self._database.require_space_for_copy()

    def rewrite(self) -> None:
        """Replaces the database file with a copy that has no deleted data; see Database.rewrite."""
        if self._other_files.draft is not None:
            raise StorageError("this member is receiving a snapshot")
        self._database.rewrite()

    def close(self) -> bool:
        """Checkpoints, closes and unlocks the database. Calling it again does nothing.

        Returns False if the disk did not respond in time. The files then stay open until the
        process ends, and the next start still finds every acknowledged write.
        """
        if self._lock is None:
            return True
        closed: threads.SimpleQueue[BaseException | None] = threads.SimpleQueue()
        self.worker.run(self._close, closed.put)
        try:
            error = closed.get(timeout=CLOSE_TIMEOUT_SECONDS)
        except Empty:
            return False
        self.worker.join()
        self.reader.join()
        if error is not None:
            raise error
        return True

    def _close(self) -> None:
        lock = self._lock
        self._lock = None
        try:
            self._recorder.close()
            self._other_files.close()
            self._database.close()
        finally:
            if lock is not None:
                lock.release()
            self.reader.end()
            self.worker.end()

    def _damaged(self, what: str) -> StorageError:
        return damaged(self._database.path, what)
