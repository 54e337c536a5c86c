"""What a member does from a write that finds no room on the disk until one succeeds again.

The write was rolled back, so it can be repeated. It is first repeated at once, after a checkpoint,
which lets the write-ahead log reuse its file. If that fails too, the disk is full:

| | the only voter | a member of a larger cluster |
| --- | --- | --- |
| the core | is not stepped; it still leads | is not stepped; it gives up leading and following |
| messages of peers | are dropped | are dropped; the leader sends them again later |
| writes | fail with DiskFull | fail with DiskFull |
| linearizable reads | are served | fail with DiskFull |
| other reads | are served | are served, from the state that it has |

Between two attempts the storage is free for reads. The write that was cut short stays in the core's
log, so its clients, who were told of an error, may see it take effect later, as after a timeout.
"""

import math
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Final

import structlog

from vard_http.raft import ReadState, Ready, suspension
from vard_http.replica.errors import DiskFull
from vard_http.replica.proposals import run_callback
from vard_http.replica.reads import READ_BATCH_SECONDS
from vard_http.replica.ready import ReplicaReadyHandler, StorageWriter
from vard_http.storage import StorageFull

if TYPE_CHECKING:
    from vard_http.replica.replica import Replica
    from vard_http.statemachine import Machine

log = structlog.get_logger("node")

RETRY_SECONDS: Final = 0.5

RecoveredCallback = Callable[[Ready | None, float, BaseException | None], None]
"""Gets the Ready that is durable now, for how many seconds the disk was full, and None; or last an
error that is final."""


class FullDiskHandler:
    """Takes the place of the turns while it is `active`."""

    def __init__(
        self,
        replica: "Replica[Machine]",
        execution: ReplicaReadyHandler,
        writer: StorageWriter,
        wake: Callable[[], None],
        recovered: RecoveredCallback,
    ) -> None:
        """`wake` has `turn` called soon, whether or not a turn was scheduled during a write."""
        self.active = False
        self.since: float | None = None
        """When the disk was found full, in monotonic() seconds; None if it is not."""
        self.next_attempt = 0.0
        self._replica = replica
        self._execution = execution
        self._writer = writer
        self._wake = wake
        self._on_recovered = recovered
        self._ready: Ready | None = None

    def recover(self, ready: Ready | None) -> None:
        """A write has found no room: that of `ready`, or without one a write between turns."""
        self.active, self._ready = True, ready
        self._retry_write()

    def run_cycle(self, now: float) -> None:
        """Answer all who wait, and try the write again if that is due."""
        replica = self._replica
        if self._execution.unapplied:
            self._execution.apply_pending()
        if self._execution.unapplied and not self._execution.pending_snapshot:
            self._wake()
        replica.admission.changes.clear()
        for waiting in replica.proposals.pop_expired(math.inf):
            replica.metrics.proposals_failed += 1
            run_callback(waiting.done, DiskFull())
        self._serve_reads(now)
        if now >= self.next_attempt:
            self._retry_write()

    def _serve_reads(self, now: float) -> None:
        replica, reads = self._replica, self._replica.reads
        if not replica.is_leader:
            for read in list(reads.pop_expired(math.inf)):
                replica.metrics.reads_failed += 1
                run_callback(read.done, DiskFull())
            return
        # Only the one voter still leads here, and nothing is committed without it.
        for context in list(reads.contexts_to_request(now + READ_BATCH_SECONDS, math.inf)):
            reads.confirm(ReadState(context, replica.raft.commit_index))
        for read in list(reads.pop_ready(self._execution.applied)):
            run_callback(read.done, None)

    def _retry_write(self) -> None:
        self._writer.run(partial(self._write, self._ready), self._on_retry_done)

    def _write(self, ready: Ready | None) -> None:
        self._replica.storage.checkpoint()
        if ready is not None:
            self._writer.persist(ready)

    def stop(self) -> None:
        """Do nothing more, not even when an attempt that is under way ends."""
        self.active = False

    def _on_retry_done(self, error: BaseException | None) -> None:
        if not self.active:
            return
        try:
            if error is None:
                error = self._execution.resume_install()
            if isinstance(error, StorageFull):
                self._wait_for_space(error)
                return
        except Exception as failure:
            error = failure
        seconds = 0.0
        if error is None and self.since is not None:
            seconds = self._replica.clock.monotonic() - self.since
            self._replica.quota.disk_full = False
            log.info("the disk has room again: this member resumes", seconds=round(seconds, 1))
        ready, self._ready = self._ready, None
        self.active, self.since = False, None
        self._on_recovered(ready, seconds, error)

    def _wait_for_space(self, error: StorageFull) -> None:
        replica = self._replica
        now = replica.clock.monotonic()
        self.next_attempt = now + RETRY_SECONDS
        if self.since is None:
            self.since = now
            replica.quota.disk_full = True
            log.error(
                "the disk is full: this member writes nothing until there is room", cause=str(error)
            )
            self._suspend()
        self._wake()

    def _suspend(self) -> None:
        replica, state = self._replica, self._replica.raft.state
        if suspension.leads_alone(state):
            # After a start, the end of the log is not known to be committed, and reads need it.
            earlier = []
            if self._ready is not None:
                earlier, self._ready.committed = self._ready.committed, []
            self._execution.apply([*earlier, *suspension.commit_alone(state)])
        else:
            replica.transport.send(suspension.withdraw(state))
        if state.leader_id != replica.leadership.leader:
            replica.leadership.record_change()
