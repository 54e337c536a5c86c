"""Checkpoints the database, takes snapshots and compacts the log, in turn with the log's writes.

The work runs in the storage thread in small slices, so that it never delays a write for long. What
is due is derived from the current state, which the Raft loop checks regularly. So the work also
gets done after a restart and on an idle member.

The event loop steps the Raft core and applies entries during a slice. What a slice needs of these
is therefore read before it, by `freeze_if_due` and `begin_slice`.
"""

import math
from collections import deque
from collections.abc import Callable, Iterator
from itertools import count
from typing import Final, NamedTuple

from vard_http._replica.context import ReplicaContext
from vard_http._replica.disk.quota import Quota
from vard_http._replica.disk.snapshot_sender import SnapshotSender
from vard_http._replica.key_memory import KeyMemory
from vard_http._storage import (
    SnapshotWriter,
    Storage,
    StorageError,
    StorageFailed,
    StorageFull,
)
from vard_http._storage.snapshots import CHUNKS_PER_RELEASE
from vard_http._util import clocks
from vard_http._util.logger import Logger
from vard_http._util.memory_limit import log_buffer_divisor
from vard_http.raft import SnapshotMeta
from vard_http.raft.log import data_bytes

log = Logger("snapshot")

RETAINED_LOG_BYTES: Final = 32 << 20
"""At most this much of the log before a snapshot is retained, for followers that lag.

That is the part in memory. The disk retains all that the receiver of a snapshot still needs.

The next snapshot is due when the log since the last one exceeds a snapshot's size by half of this,
or by up to twice this on a slow disk.
"""

LOW_SPACE_LOG_BYTES: Final = 8 << 20
"""Replaces that limit and the snapshot threshold while the disk is low on space."""

DISK_CHECK_INTERVAL_BYTES: Final = 1 << 20
"""The free disk space and memory are measured again after this much new log."""

_EXAMINE_INTERVAL_BYTES: Final = 64 << 10
"""Maintenance is examined after this much new log, so that checkpoints stay short."""

POSTPONE_SECONDS: Final = 5.0
"""Work that failed for lack of disk space is retried after this long."""

_MAX_SNAPSHOT_INTERVALS: Final = 8
"""However much memory is free, the log's budget is at most this many times its usual size."""

_RETAINED_LOG_DIVISOR: Final = 4
"""The log before a snapshot only spares a follower a transfer, so it adds little to the budget."""

_URGENT_SLICE_BYTES: Final = 2 << 20
"""While writers wait for a snapshot, it writes this much with one sync, or twice on a slow disk."""

_URGENT_RELEASE_CHUNKS: Final = 128
"""While writers wait, one sync deletes this many chunks of the snapshot before."""

_OVERFULL_DIVISOR: Final = 4
"""Small writes, and a leader's entries, may exceed the log's room by this part of the budget.

The members' snapshots are not in step. Without this margin, a follower would often ignore entries
that its leader had room for, and all small writes would wait behind those.
"""

_MAX_FLUSH_SLICES: Final = 64
"""A snapshot waits for at most this many slices of unwritten rows: under load they never end."""

_MIN_DROP_SLICES: Final = 8
"""This many slices of the log are deleted after a snapshot, even if the next one is due."""

_LOG_BYTES_PER_DROP_SLICE: Final = 512 << 10
"""The new part of a snapshot's log, divided by this, gives the number of further slices.

A slice deletes about twice this much, so the stored log shrinks even if a snapshot is always due.
"""

_LOG_BYTES_PER_EXTRA_SLICE: Final = 128 << 10
"""The bytes that a cycle has appended, divided by this, give the number of its extra slices.

With a single slice per cycle, large writes would fill the log faster than it is compacted.
"""

MAX_PAUSE_FRACTION: Final = 0.25
"""Extra slices stop after this fraction of the election timeout, as they delay the log's writes."""

RENEWAL_WAIT_SECONDS: Final = 5.0
MIN_RENEWAL_LOG_BYTES: Final = 64 << 10
"""A transfer waits that long for a new snapshot, if at least this much log follows the old one."""

type Job = Callable[[], object]
type JobCallback = Callable[[object], object]
"""A JobCallback receives the result of a job, or the StorageError that the job raised."""


class _Frozen(NamedTuple):
    """The state at `meta`, and the part of `Storage.appended_bytes` that it covers."""

    meta: SnapshotMeta
    chunks: Iterator[bytes]
    appended_bytes: int
    estimated_bytes: int


class Snapshotter:
    """Takes snapshots, then deletes the log entries and older snapshots they replace.

    A snapshot is due every --snapshot-count entries, and also when the log since the last one has
    grown larger than a snapshot. This keeps the log, which is also held in memory, proportional to
    the stored data, and the bytes written for snapshots proportional to those written by clients.

    That log has a budget of memory. A snapshot is due at half of it at the latest, and writers wait
    while the snapshot does not keep up with them; see `log_room_bytes`.
    """

    def __init__(
        self,
        context: ReplicaContext,
        storage: Storage,
        quota: Quota,
        key_memory: KeyMemory,
    ) -> None:
        self._memory = key_memory
        self._clock = context.clock
        self._raft = context.raft
        self._machine = context.machine
        self._transport = context.transport
        self._storage = storage
        self._quota = quota
        self._metrics = context.metrics
        self._snapshot_count = context.settings.snapshot_count
        self._catch_up_entries = context.settings.catch_up_entries
        self._max_pause_seconds = context.settings.election_timeout * MAX_PAUSE_FRACTION
        self._log_divisor = log_buffer_divisor(self._memory.limit.limit_bytes)
        self.sender = SnapshotSender(storage, context.machine, self._log_divisor)
        self._covered_bytes = 0
        """The last snapshot covers this much of `Storage.appended_bytes`."""
        self._retained_bytes = RETAINED_LOG_BYTES
        """The limit that applied to the log before the last snapshot."""
        self._holds_extra_log = False
        """True while the disk has more of the log than the memory, for a follower."""
        self._duplicates_rows = self._has_persistent_chunks()
        """A smaller snapshot replaces one that has the v3 rows too, as a restored one does."""
        self._disk_checked_at_bytes = 0
        self._examined_bytes = 0
        """The value that `Storage.appended_bytes` had at the last `begin_slice`."""
        self._paced_bytes = storage.appended_bytes
        """The value that `Storage.appended_bytes` had at the last `run_slice`."""
        self.requested_index = 0
        """A snapshot is due once this entry is applied, unless the last snapshot covers it."""
        self._renewal_requested_at = -math.inf
        self._renewal_index = 0
        self._jobs: deque[tuple[Job, JobCallback]] = deque()
        self._work: Iterator[None] | None = None
        """The snapshot or cleanup in progress. Each `next` runs one slice of it."""
        self._frozen: _Frozen | None = None
        """The next snapshot waits here until the log on disk has reached it."""
        self.released_index = -1
        """The storage may write the changes of the entries up to here. The first job sets it."""
        self._in_use = context.raft.snapshots_in_use()
        self._needed_entries = 0
        """These two are the core's and the sender's values at the start of the slice."""
        self._has_begun_slice = False
        self._writer: SnapshotWriter | None = None
        self._taken: tuple[SnapshotMeta, int] | None = None
        """A stored snapshot that the core does not know yet, and the entries to keep before it."""
        self._cleaned_for: set[int] | None = None
        """These snapshots were in use when the others were last released; None forces a cleanup."""
        self._now = 0.0
        self._postponed_until: float | None = None
        self._warned = False
        self._get_applied: Callable[[], int] = lambda: context.raft.last_delivered
        self._progress = 0.0
        """This share of the snapshot in progress has been written."""
        self._is_urgent = False
        """True if the log had no room at the start of the slice."""
        self._recovered_index = context.raft.state.log.last_index
        """The log that the start has read ends here."""
        self._update_budget()

    def _update_budget(self) -> None:
        """Sets how much log may follow the last snapshot, and how much makes the next one due."""
        # A slow disk takes fewer snapshots, as far as the memory limit allows for a longer log.
        factor = min(self._storage.slow_disk_factor, self._raft.state.settings.catch_up_factor)
        excess = int(RETAINED_LOG_BYTES // self._log_divisor // 2 * factor)
        usual = self._machine.own_snapshot_bytes + excess
        self._affordable_bytes = self._memory.log_budget_bytes
        self._budget_bytes = min(self._affordable_bytes, _MAX_SNAPSHOT_INTERVALS * usual)
        self._due_bytes = min(usual, self._budget_bytes // 2)
        self._replay_limit = self._find_replay_limit()

    def _find_replay_limit(self) -> float:
        """Returns the entry at which the log that the start has read exceeds its budget."""
        state = self._raft.state
        last = min(self._recovered_index, state.log.last_index)
        fits = self._storage.appended_bytes - self._covered_bytes <= self._affordable_bytes
        if fits or state.snapshot.index >= last:
            return math.inf
        index = state.log.batch(state.snapshot.index + 1, self._affordable_bytes)[-1].index
        return index if index < last else math.inf

    def register_applied(self, get_applied: Callable[[], int]) -> None:
        """Sets the function that returns the state machine's applied index.

        The state machine's index is behind the core's while entries wait for a long command.
        """
        self._get_applied = get_applied

    def _has_persistent_chunks(self) -> bool:
        """Returns whether the stored snapshot contains persistent state."""
        index = self._raft.state.snapshot.index
        chunks = self._storage.snapshot_chunk_count(index)
        last = self._storage.snapshot_chunk(index, chunks - 1) if chunks else None
        return last is not None and self._machine.is_persistent_chunk(last)

    def submit(self, job: Job, done: JobCallback) -> None:
        """Queues `job` to run with exclusive use of the storage. `done` may run in any thread."""
        self._jobs.append((job, done))

    def renew_for_transfer(self, now: float) -> bool:
        """Returns whether a transfer should wait for a new snapshot, which is then due.

        The current v3 rows are sent in any case, so the log since the snapshot would repeat them.
        """
        if now - self._renewal_requested_at > 2 * RENEWAL_WAIT_SECONDS:
            state = self._raft.state
            log_bytes = data_bytes(
                state.log.slice(state.snapshot.index + 1, state.last_delivered + 1)
            )
            if log_bytes > max(MIN_RENEWAL_LOG_BYTES, self._machine.own_snapshot_bytes):
                self._renewal_requested_at = now
                self._renewal_index = state.last_delivered
                self.requested_index = max(self.requested_index, state.last_delivered)
        is_pending = self._raft.snapshot_index < self._renewal_index
        return is_pending and now - self._renewal_requested_at < RENEWAL_WAIT_SECONDS

    def fail_jobs(self, error: StorageError) -> None:
        """Completes all queued jobs with `error`."""
        while self._jobs:
            _, done = self._jobs.popleft()
            done(error)

    def tick(self, now: float) -> None:
        """Finds the work that no write triggers. Call it about once a second."""
        self._now = now
        self.sender.expire_idle(self._raft, now, self._transport.transferring())
        if self._holds_extra_log and self._work is None and not self._count_needed_entries():
            self._cleaned_for = None
        history = self._storage.history
        history.check_idle()
        self._update_budget()
        history.max_staged_bytes = self._affordable_bytes if self._memory.v2_bytes else math.inf
        if self._postponed_until is not None and now >= self._postponed_until:
            self._postponed_until = None
        if self._work is None and self._cleaned_for != self._raft.snapshots_in_use():
            self._work = self._clean_up()

    @property
    def due(self) -> bool:
        """Returns whether `run_slice` has work, for a caller that runs all steps in one thread."""
        return self._has_slice() or (self._postponed_until is None and self._snapshot_due())

    @property
    def log_room_bytes(self) -> float:
        """Returns how much a leader may append before the snapshot has made further progress.

        The log may take two thirds of its budget, and the last third in step with the snapshot, so
        that writers wait often and briefly. Nobody waits for a snapshot that cannot be taken: for
        lack of disk space, or because no entry is committed.
        """
        log_bytes = self._storage.appended_bytes - self._covered_bytes
        log_bytes += self._raft.state.log.unstable_bytes
        room = (2 + self._progress) * self._budget_bytes / 3 - log_bytes
        if room > 0 or (self._postponed_until is None and self._snapshot_due()):
            return room
        return math.inf

    @property
    def is_log_overfull(self) -> bool:
        """Returns whether the log must take no entry at all, not even a small one or a leader's."""
        return self.log_room_bytes < -self._budget_bytes / _OVERFULL_DIVISOR

    @property
    def expected_bytes(self) -> int:
        """Returns the size of the snapshot that is due or in progress, or else 0."""
        is_expected = self._postponed_until is None and self._snapshot_due()
        return self._machine.own_snapshot_bytes if is_expected else 0

    @property
    def delays_replay(self) -> bool:
        """Returns whether a start must not apply more of its log before the next snapshot.

        An applied entry is in memory twice, until a snapshot frees its copy in the log. A log that
        was written without the present limit is therefore applied in parts.
        """
        is_at_limit = self._get_applied() >= self._replay_limit
        return is_at_limit and self._postponed_until is None and self._snapshot_due()

    def has_known_work(self) -> bool:
        """Returns whether `begin_slice` should not wait for its next regular call. It is cheap."""
        state = self._raft.state
        return (
            bool(self._jobs or self._work or self._frozen)
            or self.requested_index > state.snapshot.index
            or state.last_delivered - state.snapshot.index >= self._snapshot_count
            or self._storage.appended_bytes - self._examined_bytes >= _EXAMINE_INTERVAL_BYTES
        )

    def _has_slice(self) -> bool:
        storage = self._storage
        if self._jobs or storage.checkpoint_due:
            return True
        if self._postponed_until is not None:
            return False
        return self._work is not None or storage.has_backlog

    def release_changes(self, applied: int) -> None:
        """Calls `Storage.release_changes`, whose condition must hold for the `applied` entries."""
        self.released_index = applied
        self._storage.release_changes()

    def freeze_if_due(self) -> None:
        """Starts a snapshot. It may be called during a write, but not inside a long command."""
        is_free = self._work is None and self._frozen is None and self._postponed_until is None
        if is_free and self._snapshot_due() and not self._raft.state.is_installing:
            meta = self._raft.position_at(self._get_applied())
            raft_log = self._raft.state.log
            unapplied = raft_log.slice(meta.index + 1, raft_log.unstable_from)
            covered = self._storage.appended_bytes - data_bytes(unapplied)
            size = self._machine.own_snapshot_bytes
            self._frozen = _Frozen(meta, self._machine.freeze(), covered, size)

    def _snapshot_due(self) -> bool:
        state = self._raft.state
        applied = self._get_applied()
        new_entries = applied - state.snapshot.index
        if new_entries <= 0:
            return False
        if new_entries >= self._snapshot_count or self._duplicates_rows:
            return True
        if state.snapshot.index < self.requested_index <= applied:
            return True
        log_bytes = self._storage.appended_bytes - self._covered_bytes
        if self._quota.low_on_space and log_bytes + self._retained_bytes >= 2 * LOW_SPACE_LOG_BYTES:
            return True
        return log_bytes >= self._due_bytes

    def begin_slice(self, is_inside_command: bool = False) -> bool:
        """Returns whether `run_slice` has work, and prepares it. The storage must be idle."""
        applied = self._get_applied()
        if applied + is_inside_command < self._raft.state.log.unstable_from:
            self.release_changes(applied)
        appended = self._examined_bytes = self._storage.appended_bytes
        if appended - self._disk_checked_at_bytes >= DISK_CHECK_INTERVAL_BYTES:
            self._disk_checked_at_bytes = appended
            self._quota.refresh()
            self._update_budget()
        if not is_inside_command:
            self.freeze_if_due()
        frozen = self._frozen
        if frozen is not None and self._work is None and frozen.meta.index <= self.released_index:
            self._work = self._snapshot(frozen)
            self._frozen = None
            self._paced_bytes = appended
        if not self._has_slice():
            return False
        self._has_begun_slice = True
        self._is_urgent = self.log_room_bytes <= 0
        self._in_use = self._raft.snapshots_in_use()
        self._needed_entries = self._count_needed_entries()
        return True

    def run_slice(self) -> None:
        """Runs one slice of work, or several after a large write.

        After StorageFull, the work is postponed and later restarted.
        """
        if not self._has_begun_slice:  # The caller runs all steps in one thread.
            self.finish_slice()
            self.begin_slice()
        self._has_begun_slice = False
        appended = self._storage.appended_bytes - self._paced_bytes
        self._paced_bytes += appended
        # The bytes may be those of many cycles, unless work was in progress.
        extra_slices = 0 if self._work is None else appended // _LOG_BYTES_PER_EXTRA_SLICE
        try:
            self._checkpoint_if_due()
            if self._jobs:
                self._run_job()
            # Under load, a paced task has a job ready in every slice. If jobs had priority, the
            # log and the unwritten rows would grow until that task ends.
            deadline = self._clock.monotonic() + self._max_pause_seconds
            if self._postponed_until is None:
                self._advance()
            for _ in range(extra_slices):
                is_in_progress = self._work is not None and self._postponed_until is None
                if not is_in_progress or self._taken or self._clock.monotonic() >= deadline:
                    break
                self._checkpoint_if_due()
                self._advance()
        except StorageFull:
            self._postpone()
            raise

    def finish_slice(self) -> None:
        """Reports a new snapshot to the core. The event loop calls this after `run_slice`.

        The storage thread must not compact the log in memory, which the loop reads at any time.
        """
        if self._taken is not None:
            self._raft.snapshot_taken(*self._taken)
            self._taken = None
            self._update_budget()

    def _checkpoint_if_due(self) -> None:
        # A snapshot in progress also fills the write-ahead log. Postponing the checkpoint until its
        # end would cause one long pause.
        if self._storage.checkpoint_due:
            started = clocks.perf_counter()
            self._storage.checkpoint()
            self._metrics.backend_commit.observe(clocks.perf_counter() - started)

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
        """Writes a slice of the storage's backlog, then runs a slice of the snapshot or cleanup."""
        if self._storage.has_backlog:
            self._storage.write_slice()
        # Continue even if there is a backlog in every cycle, or the log would never be compacted.
        if self._work is None:
            return
        try:
            next(self._work)
        except StopIteration:
            self._work = None

    def _postpone(self) -> None:
        self._postponed_until = self._now + POSTPONE_SECONDS
        self._cancel_work()

    def abandon(self) -> None:
        """Cancels the snapshot in progress, because a newer one has arrived from the leader."""
        self._duplicates_rows = False
        self._covered_bytes = self._storage.appended_bytes
        self._frozen = None
        self._cancel_work()

    def _cancel_work(self) -> None:
        """Cancels the work in progress. `_clean_up` later deletes what it has written."""
        self._quota.snapshot_written = 0
        self._progress = 0.0
        self._work = None
        self._cleaned_for = None
        if self._writer is not None:
            self._writer.abort()
            self._writer = None

    def _snapshot(self, frozen: _Frozen) -> Iterator[None]:
        """Stores a snapshot and compacts the log, yielding after each slice."""
        # A crash during an earlier snapshot may have left entries and chunks behind. Delete them
        # first, so that their pages are reused and the file does not grow.
        while self._quota.low_on_space and self._storage.compact(self._raft.state.snapshot.index):
            yield
        yield from self._release()
        self._quota.refresh()
        if not self._quota.fits_snapshot:
            # The snapshot would fill the disk, and then not even deletes could be written.
            if not self._warned:
                log.warning("not enough disk space: postponing snapshots")
            self._warned = True
            self._postponed_until = self._now + POSTPONE_SECONDS
            return
        self._warned = False
        started = clocks.perf_counter()
        meta, chunks, appended, estimated_bytes = frozen
        self._writer = self._storage.begin_snapshot(meta)
        urgent_bytes = int(_URGENT_SLICE_BYTES * min(self._storage.slow_disk_factor, 2))
        for chunk in chunks:
            is_written = self._writer.write(chunk, urgent_bytes if self._is_urgent else 0)
            self._quota.snapshot_written += len(chunk)
            if self._is_urgent and not is_written:
                continue
            self._progress = min(1.0, self._quota.snapshot_written / estimated_bytes)
            # The space that the chunk took is no longer available for writes.
            self._quota.refresh()
            yield
        # The commit writes all remaining rows in one step, so leave it as few as possible.
        for _ in range(_MAX_FLUSH_SLICES):
            if not self._storage.has_backlog:
                break
            yield  # `_advance` writes some of them in each slice.
        self._writer.commit()
        self._writer = None
        self._duplicates_rows = False
        extra_drop_slices = (appended - self._covered_bytes) // _LOG_BYTES_PER_DROP_SLICE
        self._covered_bytes = appended
        self._progress = 0.0
        is_low = self._quota.low_on_space
        usual_bytes = RETAINED_LOG_BYTES // self._log_divisor
        affordable = self._affordable_bytes // _RETAINED_LOG_DIVISOR
        self._retained_bytes = min(LOW_SPACE_LOG_BYTES if is_low else usual_bytes, affordable)
        keep = self._storage.entries_within(
            self._retained_bytes, meta.index, self._catch_up_entries
        )
        self._taken = (meta, keep)
        self._metrics.snapshot_save.observe(clocks.perf_counter() - started)
        log.info("snapshot taken", index=meta.index)
        yield
        yield from self._drop_log(keep, _MIN_DROP_SLICES + extra_drop_slices)
        log.info("log compacted", first_index=self._storage.first_index)
        yield from self._release()
        self._quota.refresh()
        self._quota.snapshot_written = 0

    def _clean_up(self) -> Iterator[None]:
        """Deletes entries and snapshots left by a restart, a full disk or a finished transfer."""
        if self._cleaned_for is None:
            index = self._raft.state.snapshot.index
            keep = self._storage.entries_within(self._retained_bytes, index, self._catch_up_entries)
            yield from self._drop_log(keep)
        yield from self._release()

    def _count_needed_entries(self) -> int:
        """Returns how many entries before the snapshot the disk has to retain for a follower."""
        if self._quota.low_on_space:
            return 0
        state = self._raft.state
        disconnected = [to for to in state.progress if self._transport.active_since(to) is None]
        return self.sender.entries_needed(self._raft, state.snapshot.index, disconnected)

    def _drop_log(self, keep: int, min_slices: int = _MIN_DROP_SLICES) -> Iterator[None]:
        """Deletes the log before the snapshot, except for at least `keep` entries."""
        index = self._raft.state.snapshot.index
        for slices in count(1):
            # A transfer may start between two slices, though not during one.
            needed = self._needed_entries
            self._holds_extra_log = needed > keep
            if not self._storage.compact(index - max(keep, needed)):
                return
            # The next snapshot also deletes the rest. Trimming the log in memory must not wait
            # for deletions on disk.
            if slices >= min_slices and self._snapshot_due():
                return
            yield

    def _release(self) -> Iterator[None]:
        """Deletes the stored snapshots that are no longer in use."""
        while self._storage.release_snapshots(
            self._in_use, _URGENT_RELEASE_CHUNKS if self._is_urgent else CHUNKS_PER_RELEASE
        ):
            yield
        self._cleaned_for = self._in_use
