"""Snapshots and compaction in small slices, between turns."""

import time
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Final

import structlog

from vard_http.machine import Machine
from vard_http.node.sending import Sending
from vard_http.storage import SnapshotWriter, StorageError

if TYPE_CHECKING:
    from vard_http.node.replica import Replica

log = structlog.get_logger("snapshot")

CATCH_UP_ENTRIES: Final = 5000
"""Entries before a snapshot that stay for followers that are a little behind (as in etcd)."""

LOG_BYTES: Final = 32 << 20
"""Bytes of log that are kept from before a snapshot, for followers that lag.

The next snapshot is due when the log since the last one is larger than a snapshot by half of this.
"""

SENDING_LOG_BYTES: Final = 256 << 20
"""So much log stays while a snapshot is sent: else its receiver would need another one."""

SHORT_LOG_BYTES: Final = 8 << 20
"""For all three, while the disk is short of space."""

LOOK_BYTES: Final = 1 << 20
"""After so much log the disk is looked at again."""


class Snapshotting:
    """Makes snapshots, then drops the log and the snapshots before them.

    One is due every --snapshot-count entries, and when the log since the last has outgrown what a
    snapshot takes: so the log, which is in memory too, and what is written for snapshots stay in
    proportion to what is stored and written.
    """

    def __init__(self, replica: "Replica[Machine]") -> None:
        self._raft, self._storage, self._machine = replica.raft, replica.storage, replica.machine
        self._metrics, self._quota = replica.metrics, replica.quota
        self._count = replica.settings.snapshot_count
        self._catch_up = replica.settings.catch_up_entries
        self.sending = Sending(replica.storage, replica.machine)
        self._covered = 0
        """Of storage's `appended_bytes`: those that the last snapshot has made needless."""
        self._kept = LOG_BYTES
        """At most so much of the log stayed before the last snapshot."""
        self._received = False
        """Whether the last one is a leader's: it also has what our machine keeps by itself."""
        self._looked = 0
        self.defragmenting: list[Callable[[StorageError | None], object]] = []
        """Whom to tell, in any thread, when the file has been made as small as it can be."""
        self._work: Iterator[None] | None = None
        self._writer: SnapshotWriter | None = None

    @property
    def due(self) -> bool:
        """Whether `work` has anything to do."""
        storage = self._storage
        if self._work or self.defragmenting or storage.checkpoint_due or storage.is_crowded:
            return True
        return self._snapshot_due()

    def _snapshot_due(self) -> bool:
        state = self._raft.state
        new = state.last_applied - state.snapshot.index
        if new >= self._count or (self._received and new > 0):
            return True
        appended = self._storage.appended_bytes
        if appended - self._looked >= LOOK_BYTES:
            self._looked = appended
            self._quota.look()
        log_bytes = appended - self._covered
        if self._quota.short:
            return new > 0 and log_bytes + self._kept >= 2 * SHORT_LOG_BYTES
        return log_bytes >= LOG_BYTES // 2 + self._machine.own_snapshot_bytes

    def work(self) -> None:
        """Do one slice."""
        if self.defragmenting:
            waiting, self.defragmenting = self.defragmenting, []
            failure = None
            try:
                self._storage.defragment()
            except StorageError as error:
                failure = error
            for done in waiting:
                done(failure)
            return
        if self._storage.checkpoint_due:
            # A snapshot in the making writes too: what it leaves undone would be one long pause.
            started = time.perf_counter()
            self._storage.checkpoint()
            self._metrics.backend_commit.observe(time.perf_counter() - started)
        if self._storage.is_crowded:
            self._storage.write_slice()
        # Also where both are due at each turn: else the log could not go.
        if self._work is None:
            if not self._snapshot_due():
                return
            self._work = self._snapshot()
        try:
            next(self._work)
        except StopIteration:
            self._work = None

    def abandon(self) -> None:
        """A snapshot from the leader has overtaken ours."""
        self._received = True
        self._covered = self._storage.appended_bytes
        self._quota.snapshot_written = 0
        self._work = None
        if self._writer is not None:
            self._writer.abort()
            self._writer = None

    def _snapshot(self) -> Iterator[None]:
        # A process that ended within this work has left what would make the file grow for good.
        while self._quota.short and self._storage.compact(self._raft.state.snapshot.index):
            yield
        while self._storage.release_snapshots(self._raft.snapshots_in_use()):
            yield
        started = time.perf_counter()
        meta = self._raft.applied_position()
        appended = self._storage.appended_bytes
        chunks = self._machine.freeze()
        self._writer = self._storage.begin_snapshot(meta)
        for chunk in chunks:
            self._writer.write(chunk)
            self._quota.snapshot_written += len(chunk)
            # What a chunk took of the disk is gone for writes, too.
            self._quota.look()
            yield
        self._writer.commit()
        self._writer = None
        self._received = False
        self._covered = appended
        lacking = self.sending.lacking(self._raft, meta.index)
        most = SENDING_LOG_BYTES if lacking else LOG_BYTES
        self._kept = SHORT_LOG_BYTES if self._quota.short else most
        keep = self._storage.entries_within(self._kept, meta.index, max(lacking, self._catch_up))
        self._raft.snapshot_taken(meta, keep)
        self._metrics.snapshot_save.observe(time.perf_counter() - started)
        log.info("snapshot taken", index=meta.index)
        yield
        # What is left goes after the next one: the log in memory must not wait for the disk's.
        while self._storage.compact(meta.index - keep) and not self._snapshot_due():
            yield
        while self._storage.release_snapshots(self._raft.snapshots_in_use()):
            yield
        self._quota.look()
        self._quota.snapshot_written = 0
