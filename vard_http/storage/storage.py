"""A node's durable state behind one object, made by `open_storage`."""

import fcntl
import os
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from queue import Empty, SimpleQueue
from time import perf_counter

from vard_http.raft.messages import Entry, HardState, SnapshotMeta
from vard_http.storage.database import Database
from vard_http.storage.durable import Durable, Identity, read_hard_state
from vard_http.storage.errors import StorageError, damaged
from vard_http.storage.key_history import SqliteKeyHistory
from vard_http.storage.log import LogTable
from vard_http.storage.revisions import SqliteRevisions
from vard_http.storage.snapshots import Snapshot, Snapshots
from vard_http.storage.worker import Worker
from vard_http.v3.mvcc.rows import Rows

CACHE_BYTES = 32 << 20
"""Of values of the v3 API."""

CLOSE_TIMEOUT_SECONDS = 5.0
"""How long a disk may take for what is left to be done at the end."""


class DirectoryLock:
    """Holds `LOCK` in a data directory by flock(2); the file names the process that holds it.

    The kernel drops the lock with the process, so a file left behind by a crash locks nothing.
    Raises StorageError if another process, or another lock in this one, holds it.
    """

    def __init__(self, data_dir: Path) -> None:
        self._fd = os.open(data_dir / "LOCK", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        try:
            fcntl.flock(self._fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            holder = os.pread(self._fd, 32, 0).decode("ascii", "replace").strip()
            os.close(self._fd)
            raise StorageError(
                f"data directory {data_dir} is in use by process {holder or '(unknown)'}; "
                "stop it first, or give this member a data directory of its own"
            ) from None
        # The number only serves the message above: a full disk must not prevent the start.
        with suppress(OSError):
            os.ftruncate(self._fd, 0)
            os.pwrite(self._fd, f"{os.getpid()}\n".encode(), 0)

    def release(self) -> None:
        os.close(self._fd)


class SnapshotWriter:
    """A snapshot of this node's own state in the making; it counts only once committed."""

    def __init__(
        self,
        database: Database,
        snapshots: Snapshots,
        revisions: SqliteRevisions,
        meta: SnapshotMeta,
    ) -> None:
        self._database = database
        self._revisions = revisions
        self._snapshots = snapshots
        self._snapshot = snapshots.stage(meta)

    def write(self, chunk: bytes) -> None:
        self._snapshots.write(self._snapshot, chunk)

    def commit(self) -> None:
        """Make this the current snapshot; ValueError if one as new has been installed since."""
        while self._revisions.needs_own_write or self._revisions.due:
            self._revisions.write_slice()
        with self._database.transaction() as connection:
            self._snapshots.mark_complete(connection, self._snapshot)
            # The log before the snapshot goes now: what it was kept for has to be on disk.
            self._revisions.write(connection)
        self._revisions.written()
        self._snapshots.make_current(self._snapshot)

    def abort(self) -> None:
        """Give the snapshot up; `release_snapshots` removes what was written."""
        self._snapshots.discard(self._snapshot)


class Storage:
    """An open data directory. Any thread may use it, but never two at a time.

    A method that writes raises StorageFull if the disk has no room: the call may be repeated. It
    raises StorageFailed for any other failure: that is final, and the process must stop. One that
    reads raises StorageError for what is damaged. ValueError means a caller's error, and nothing
    has been written. Indexes are below 2**63; terms and ids are unsigned 64-bit.
    """

    def __init__(self, database: Database, lock: DirectoryLock, identity: Identity) -> None:
        self.identity = identity
        self.commit_seconds = 0.0
        """How long the last `append` took, its fsync included."""
        self.appended_bytes = 0
        """Bytes of entries after the snapshot that `recover` found, and of all appended since."""
        self.worker = Worker()
        self._database = database
        self._lock: DirectoryLock | None = lock
        self._snapshots = Snapshots(database)
        self.history = SqliteKeyHistory(database, self.worker)
        """The latest changes of keys."""
        self._revisions = SqliteRevisions(database, CACHE_BYTES, self.worker, self.history)
        self.revisions: Rows = self._revisions
        """What the v3 API's store keeps."""
        self._log = LogTable(database, self._revisions, self._snapshot_index)
        self._received: Snapshot | None = None
        # What the parts do by themselves.
        self.entries_within = self._log.entries_within
        self.write_slice = self._revisions.write_slice
        self.request_history_flush = self._revisions.request_history_flush
        self.snapshot_chunk_count = self._snapshots.chunk_count
        self.snapshot_chunk = self._snapshots.chunk
        self.read_snapshot = self._snapshots.read
        self.release_snapshots = self._snapshots.release
        self.space, self.defragment = database.space, database.defragment
        self.require_space_for_copy = database.require_space_for_copy

    @property
    def _snapshot_index(self) -> int:
        current = self._snapshots.current
        return 0 if current is None else current.meta.index

    def recover(self) -> Durable:
        """Read back what is durable; to be called before anything is written.

        Raises StorageError if the log has a gap, an entry or the hard state is damaged, or the
        snapshot lacks a chunk. What the chunks hold is checked when they are read.
        """
        self._snapshots.check()
        hard_state = read_hard_state(self._database)
        entries = self._log.read()
        snapshot = self._snapshot_index
        if entries and not entries[0].index - 1 <= snapshot <= entries[-1].index:
            raise self._damaged(
                f"entries {entries[0].index} to {entries[-1].index} do not join the snapshot, "
                f"which ends at {snapshot}"
            )
        if hard_state.commit > self._log.last_index:
            raise self._damaged(
                f"entries up to {hard_state.commit} were committed, but the log ends at "
                f"{self._log.last_index}"
            )
        self.appended_bytes = sum(len(e.data) for e in entries if e.index > snapshot)
        current = self._snapshots.current
        return Durable(hard_state, None if current is None else current.meta, entries)

    def append(self, entries: Sequence[Entry], hard_state: HardState | None) -> None:
        """Make both durable in one transaction; entries replace all from the first one's index on.

        Raises ValueError if that would leave a gap, replace a committed entry or commit one that
        is not there.
        """
        start = perf_counter()
        self.appended_bytes += self._log.append(entries, hard_state)
        self.commit_seconds = perf_counter() - start

    def compact(self, up_to_index: int, limit: int = 500) -> bool:
        """Drop a slice of the log up to `up_to_index`; returns whether more remains to be dropped.

        A slice is at most `limit` entries and 1 MiB, or one append if that was larger. An append
        that reaches beyond `up_to_index` stays whole. Raises ValueError for entries that are in no
        snapshot.
        """
        if up_to_index > self._snapshot_index:
            raise ValueError(f"entries up to {up_to_index} are not all in a snapshot")
        return self._log.compact(up_to_index, limit)

    def begin_snapshot(self, meta: SnapshotMeta) -> SnapshotWriter:
        """Begin a snapshot of this node's own state at `meta`, which the log must reach."""
        if not self._snapshot_index < meta.index <= self._log.last_index:
            raise ValueError(
                f"no snapshot at {meta.index}: the last is at {self._snapshot_index}, the log ends "
                f"at {self._log.last_index}"
            )
        return SnapshotWriter(self._database, self._snapshots, self._revisions, meta)

    def receive_chunk(self, meta: SnapshotMeta, number: int, data: bytes) -> None:
        """Store a chunk of a leader's snapshot, durably; number 0 begins it anew.

        Raises ValueError for a chunk out of order.
        """
        if number == 0:
            if self._received is not None:
                self._snapshots.discard(self._received)
                self._received = None
            self._received = self._snapshots.stage(meta)
        received = self._received
        if received is None or received.meta != meta or received.chunks != number:
            raise ValueError(f"chunk {number} of {meta} does not follow on what was received")
        self._snapshots.write(received, data)

    def discard_received(self, up_to_index: int) -> None:
        """Give up an unfinished snapshot of a leader's that ends at or before `up_to_index`."""
        if self._received is not None and self._received.meta.index <= up_to_index:
            self._snapshots.discard(self._received)
            self._received = None

    def install_snapshot(self, meta: SnapshotMeta, hard_state: HardState | None) -> None:
        """Make the received snapshot current and drop the log it replaces, in one transaction.

        Entries after it stay only if the log holds the snapshot's last entry (thesis 5.3). Raises
        ValueError if `meta` is not what was received, or no newer than the current snapshot.
        """
        received = self._received
        if received is None or received.meta != meta:
            raise ValueError(f"no chunk of {meta} was received")
        with self._database.transaction() as connection:
            self._snapshots.mark_complete(connection, received)
            last_index = self._log.replace_by(connection, meta, hard_state)
        self._snapshots.make_current(received)
        self._received = None
        self._log.last_index = last_index
        if hard_state is not None:
            self._log.commit_index = hard_state.commit

    @property
    def has_backlog(self) -> bool:
        """Whether more waits of the v3 API's store than an append writes, or rows are to go."""
        return self._revisions.needs_own_write or self._revisions.pending_drops > 0

    @property
    def checkpoint_due(self) -> bool:
        """Whether enough was written since the last checkpoint for another."""
        return self._database.checkpoint_due

    @property
    def file_bytes(self) -> int:
        """What the database file and its write-ahead log take on disk."""
        return self._database.file_bytes

    def checkpoint(self) -> None:
        """Move what the write-ahead log holds into the database file."""
        self._database.checkpoint()

    def close(self) -> bool:
        """Checkpoint, close and unlock; safe to call twice.

        False if the disk did not answer in time: then only the end of the process closes the files,
        and what was acknowledged is found at the next start.
        """
        if self._lock is None:
            return True
        closed: SimpleQueue[BaseException | None] = SimpleQueue()
        self.worker.run(self._close, closed.put)
        try:
            error = closed.get(timeout=CLOSE_TIMEOUT_SECONDS)
        except Empty:
            return False
        if error is not None:
            raise error
        return True

    def _close(self) -> None:
        lock, self._lock = self._lock, None
        try:
            self._database.close()
        finally:
            if lock is not None:
                lock.release()
            self.worker.end()

    def _damaged(self, what: str) -> StorageError:
        return damaged(self._database.path, what)
