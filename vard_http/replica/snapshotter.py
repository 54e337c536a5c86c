"""Work on the storage between turns, in small slices: checkpoints, snapshots, log compaction.

What is due is derived from the state, at each turn or once a second, so it is also done after a
restart and on an idle member.
"""

import time
from collections import deque
from collections.abc import Callable, Iterator
from typing import Final

import structlog

from vard_http.raft import Raft
from vard_http.replica.metrics import Metrics
from vard_http.replica.quota import Quota
from vard_http.replica.settings import ReplicaSettings
from vard_http.replica.snapshot_sender import SnapshotSender
from vard_http.statemachine import Machine
from vard_http.storage import SnapshotWriter, Storage, StorageError, StorageFailed, StorageFull

log = structlog.get_logger("snapshot")

RETAINED_LOG_BYTES: Final = 32 << 20
"""Bytes of log that are kept from before a snapshot, for followers that lag.

The next snapshot is due when the log since the last one is larger than a snapshot by half of this.
"""

TRANSFER_LOG_BYTES: Final = 256 << 20
"""So much log stays while a snapshot is sent: else its receiver would need another one."""

LOW_SPACE_LOG_BYTES: Final = 8 << 20
"""For all three, while the disk is short of space."""

DISK_CHECK_INTERVAL_BYTES: Final = 1 << 20
"""After so much log the disk is looked at again."""

POSTPONE_SECONDS: Final = 5.0
"""Work that has found no room on the disk is tried again after so long."""

_MAX_FLUSH_SLICES: Final = 64
"""A snapshot waits for at most so many slices of rows: under load they may never end."""

Job = Callable[[], object]
JobCallback = Callable[[object], object]
"""Gets what a job returned, or its StorageError."""


class Snapshotter:
    """Makes snapshots, then drops the log and the snapshots before them.

    One is due every --snapshot-count entries, and when the log since the last has outgrown what a
    snapshot takes: so the log, which is in memory too, and what is written for snapshots stay in
    proportion to what is stored and written.
    """

    def __init__(
        self,
        *,
        settings: ReplicaSettings,
        raft: Raft,
        machine: Machine,
        storage: Storage,
        quota: Quota,
        metrics: Metrics,
    ) -> None:
        self._raft = raft
        self._machine = machine
        self._storage = storage
        self._quota = quota
        self._metrics = metrics
        self._snapshot_count = settings.snapshot_count
        self._catch_up_entries = settings.catch_up_entries
        self.sender = SnapshotSender(storage, machine)
        self._covered_bytes = 0
        """Of storage's `appended_bytes`: those that the last snapshot has made needless."""
        self._retained_bytes = RETAINED_LOG_BYTES
        """At most so much of the log stayed before the last snapshot."""
        self._is_from_leader = self._has_persistent_chunks()
        """Whether the last one is a leader's: it also has what our machine keeps by itself."""
        self._disk_checked_at_bytes = 0
        self.requested_index = 0
        """A snapshot is due once this entry is applied, unless the last one covers it."""
        self._jobs: deque[tuple[Job, JobCallback]] = deque()
        self._work: Iterator[None] | None = None
        self._writer: SnapshotWriter | None = None
        self._cleaned_for: set[int] | None = None
        """The snapshots that were in use when the others were last released."""
        self._now = 0.0
        self._postponed_until: float | None = None
        self._warned = False

    def _has_persistent_chunks(self) -> bool:
        index = self._raft.state.snapshot.index
        count = self._storage.snapshot_chunk_count(index)
        last = self._storage.snapshot_chunk(index, count - 1) if count else None
        return last is not None and self._machine.is_persistent_chunk(last)

    def submit(self, job: Job, done: JobCallback) -> None:
        """Have `job` run with the storage to itself; `done` is called in any thread."""
        self._jobs.append((job, done))

    def fail_jobs(self, error: StorageError) -> None:
        """Fail the jobs that wait."""
        while self._jobs:
            self._jobs.popleft()[1](error)

    def tick(self, now: float) -> None:
        """Find the work that no write brings about; to be called about once a second."""
        self._now = now
        self.sender.expire_idle(now)
        self._storage.history.check_idle()
        if self._postponed_until is not None and now >= self._postponed_until:
            self._postponed_until = None
        if self._work is None and self._cleaned_for != self._raft.snapshots_in_use():
            self._work = self._clean_up()

    @property
    def due(self) -> bool:
        """Whether `work` has anything to do."""
        storage = self._storage
        if self._jobs or storage.checkpoint_due:
            return True
        if self._postponed_until is not None:
            return False
        return self._work is not None or storage.has_backlog or self._snapshot_due()

    def _snapshot_due(self) -> bool:
        state = self._raft.state
        new = state.last_applied - state.snapshot.index
        if new <= 0:
            return False
        if new >= self._snapshot_count or self._is_from_leader:
            return True
        if state.snapshot.index < self.requested_index <= state.last_applied:
            return True
        appended = self._storage.appended_bytes
        if appended - self._disk_checked_at_bytes >= DISK_CHECK_INTERVAL_BYTES:
            self._disk_checked_at_bytes = appended
            self._quota.refresh()
        log_bytes = appended - self._covered_bytes
        if self._quota.low_on_space:
            return log_bytes + self._retained_bytes >= 2 * LOW_SPACE_LOG_BYTES
        return log_bytes >= RETAINED_LOG_BYTES // 2 + self._machine.own_snapshot_bytes

    def run_slice(self) -> None:
        """Do one slice. After StorageFull the work is postponed, and then begun again."""
        try:
            if self._storage.checkpoint_due:
                # A snapshot in the making writes too: what it leaves undone would be a long pause.
                started = time.perf_counter()
                self._storage.checkpoint()
                self._metrics.backend_commit.observe(time.perf_counter() - started)
            if self._jobs:
                self._run_job()
            elif self._postponed_until is None:
                self._advance()
        except StorageFull:
            self._postpone()
            raise

    def _run_job(self) -> None:
        job, done = self._jobs.popleft()
        try:
            outcome = job()
        except StorageError as error:
            outcome = error
        done(outcome)
        if isinstance(outcome, StorageFailed):
            raise outcome

    def _advance(self) -> None:
        if self._storage.has_backlog:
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

    def _postpone(self) -> None:
        self._postponed_until = self._now + POSTPONE_SECONDS
        self._cancel_work()

    def abandon(self) -> None:
        """A snapshot from the leader has overtaken ours."""
        self._is_from_leader = True
        self._covered_bytes = self._storage.appended_bytes
        self._cancel_work()

    def _cancel_work(self) -> None:
        """Drop the work in hand; `_clean_up` removes what it has written."""
        self._quota.snapshot_written = 0
        self._work = self._cleaned_for = None
        if self._writer is not None:
            self._writer.abort()
            self._writer = None

    def _snapshot(self) -> Iterator[None]:
        # A process that ended within this work has left what would make the file grow for good.
        while self._quota.low_on_space and self._storage.compact(self._raft.state.snapshot.index):
            yield
        yield from self._release()
        self._quota.refresh()
        if not self._quota.fits_snapshot:
            # It would fill the disk, and then not even deletes could be written.
            if not self._warned:
                log.warning("snapshots are postponed: the disk has no room for one")
            self._warned, self._postponed_until = True, self._now + POSTPONE_SECONDS
            return
        self._warned = False
        started = time.perf_counter()
        meta = self._raft.applied_position()
        appended = self._storage.appended_bytes
        chunks = self._machine.freeze()
        self._writer = self._storage.begin_snapshot(meta)
        for chunk in chunks:
            self._writer.write(chunk)
            self._quota.snapshot_written += len(chunk)
            # What a chunk took of the disk is gone for writes, too.
            self._quota.refresh()
            yield
        # The commit writes all rows that still wait, in one step: leave it as few as possible.
        for _ in range(_MAX_FLUSH_SLICES):
            if not self._storage.has_backlog:
                break
            yield  # each slice of work writes some
        self._writer.commit()
        self._writer = None
        self._is_from_leader = False
        self._covered_bytes = appended
        lacking = self.sender.entries_needed(self._raft, meta.index)
        most = TRANSFER_LOG_BYTES if lacking else RETAINED_LOG_BYTES
        self._retained_bytes = LOW_SPACE_LOG_BYTES if self._quota.low_on_space else most
        keep = self._storage.entries_within(
            self._retained_bytes, meta.index, max(lacking, self._catch_up_entries)
        )
        self._raft.snapshot_taken(meta, keep)
        self._metrics.snapshot_save.observe(time.perf_counter() - started)
        log.info("snapshot taken", index=meta.index)
        yield
        yield from self._drop_log(meta.index - keep)
        yield from self._release()
        self._quota.refresh()
        self._quota.snapshot_written = 0

    def _clean_up(self) -> Iterator[None]:
        """Remove what a restart, a full disk or a finished transfer has left behind."""
        if self._cleaned_for is None:
            index = self._raft.state.snapshot.index
            keep = self._storage.entries_within(self._retained_bytes, index, self._catch_up_entries)
            yield from self._drop_log(index - keep)
        yield from self._release()

    def _drop_log(self, up_to_index: int) -> Iterator[None]:
        # What is left goes after the next snapshot: the log in memory must not wait for the disk's.
        while self._storage.compact(up_to_index) and not self._snapshot_due():
            yield

    def _release(self) -> Iterator[None]:
        while self._storage.release_snapshots(in_use := self._raft.snapshots_in_use()):
            yield
        self._cleaned_for = in_use
