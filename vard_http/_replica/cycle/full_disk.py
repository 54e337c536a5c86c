"""Keeps a member running from the moment its disk is full until a write succeeds.

The failed write was rolled back, so it can be retried. The first retry is immediate and follows a
checkpoint, which lets SQLite's write-ahead log reuse its file. If that retry also fails, the member
behaves as follows:

| | the only voter | a member of a larger cluster |
| --- | --- | --- |
| Raft core | is not stepped; stays leader | is not stepped; stops leading or following |
| peer messages | are dropped | are dropped; the leader resends them later |
| writes | fail with DiskFull | fail with DiskFull |
| linearizable reads | are served | fail with DiskFull |
| other reads | are served | are served from the member's current state |

Reads can use the storage between two retries. The entries of the failed write stay in the core's
log, so a client that received an error may see its write take effect later, as after a timeout.

A member whose database was deleted (StorageGone) waits in the same way, because its open files may
be the last copy. It stops only once the others have proved that they work without it.
"""

import math
from collections.abc import Callable
from functools import partial
from typing import Final

from vard_http._replica.cluster.admission import Admission
from vard_http._replica.context import ReplicaContext
from vard_http._replica.cycle.files_gone import RESCUE_ADVICE, FilesGone
from vard_http._replica.cycle.ready_handler import ReplicaReadyHandler
from vard_http._replica.disk.disk import Disk
from vard_http._replica.errors import DiskFull
from vard_http._replica.requests.reads import READ_BATCH_SECONDS
from vard_http._replica.requests.waiting import WaitingRequests
from vard_http._storage import StorageFull
from vard_http._util.logger import Logger
from vard_http.raft import ReadState, Ready, suspension

log = Logger("node")

RETRY_SECONDS: Final = 0.5

_NOTICE_SECONDS: Final = 3.0
"""Members whose files are deleted at the same time have all noticed it after this long."""

type RecoveredCallback = Callable[[Ready | None, float, BaseException | None], None]
"""A RecoveredCallback receives the retried Ready, the seconds for which the disk was full, and
None if the write has succeeded or else the fatal error that ended the retries."""


class FullDiskHandler:
    """Replaces the normal Ready cycle while it is `active`."""

    def __init__(
        self,
        context: ReplicaContext,
        disk: Disk,
        requests: WaitingRequests,
        admission: Admission,
        handler: ReplicaReadyHandler,
    ) -> None:
        self.active = False
        self.since: float | None = None
        """The monotonic() time at which the disk was found full, or None if it is not."""
        self.next_attempt = 0.0
        self._gone_since: float | None = None
        # A leader without a quorum steps down within two election timeouts.
        self._proof_seconds = _NOTICE_SECONDS + 2 * context.settings.election_timeout
        self._clock = context.clock
        self._raft = context.raft
        self._storage = disk.storage
        self._writer = disk.writer
        self._quota = disk.quota
        self._transport = context.transport
        self._leadership = context.leadership
        self._admission = admission
        self._requests = requests
        self._reads = requests.reads
        self._handler = handler
        self._wake = context.scheduler.wake
        self._ready: Ready | None = None
        self._on_recovered: RecoveredCallback = lambda ready, seconds, error: None

    def recover(self, ready: Ready | None, on_recovered: RecoveredCallback) -> None:
        """Retries a write that raised StorageFull, and calls `on_recovered` when retrying ends.

        `ready` is None if the write was not that of a Ready, for example a slice of a snapshot.
        """
        self.active = True
        self._ready = ready
        self._on_recovered = on_recovered
        self._retry_write()

    def run_cycle(self, now: float) -> None:
        """Completes or fails all waiting requests, and retries the write if a retry is due."""
        handler = self._handler
        if handler.unapplied:
            handler.apply_pending()
        if handler.unapplied and not handler.is_blocked:
            self._wake()  # A long command has more slices.
        self._admission.changes.clear()
        self._requests.fail_proposals(math.inf, self._rejection)
        self._serve_reads(now)
        if now >= self.next_attempt:
            self._retry_write()

    def on_leader_contact(self, now: float) -> None:
        """Raises StorageError if the files are gone, and a quorum of others still has the data."""
        if self._gone_since is not None and now - self._gone_since > self._proof_seconds:
            raise self._storage.give_up()

    def _rejection(self, _started: float) -> DiskFull:
        return FilesGone() if self._storage.is_gone else DiskFull()

    def stop(self) -> None:
        """Stops retrying. The result of a retry that is in progress is ignored."""
        self.active = False

    def _serve_reads(self, now: float) -> None:
        """Serves the waiting linearizable reads on the only voter, and fails them elsewhere."""
        reads = self._reads
        if not self._raft.is_leader:
            self._requests.fail_reads(math.inf, self._rejection)
            return
        # A member that still leads here is the only voter. Nothing can be committed without it,
        # so its commit index is current and needs no confirmation by a quorum.
        for context in list(reads.contexts_to_request(now + READ_BATCH_SECONDS, math.inf)):
            reads.confirm(ReadState(context, self._raft.commit_index))
        self._requests.serve_reads(self._handler.applied)

    def _retry_write(self) -> None:
        self._writer.run(partial(self._write, self._ready), self._on_retry_done)

    def _write(self, ready: Ready | None) -> None:
        self._storage.checkpoint()
        if ready is not None:
            self._writer.persist(ready)

    def _on_retry_done(self, error: BaseException | None) -> None:
        if not self.active:
            return
        try:
            if isinstance(error, StorageFull):
                self._wait_for_space(error)
                return
        except Exception as failure:
            error = failure
        seconds = 0.0
        # `since` is still None if the immediate retry has succeeded.
        if error is None and self.since is not None:
            seconds = self._clock.monotonic() - self.since
            self._quota.disk_full = False
            if self._gone_since is None:
                log.info("disk space is available again: resuming", seconds=round(seconds, 1))
            else:
                log.info("the data files are back: resuming", seconds=round(seconds, 1))
        ready = self._ready
        self._ready = None
        self.active = False
        self.since = None
        self._gone_since = None
        self._on_recovered(ready, seconds, error)

    def _wait_for_space(self, error: StorageFull) -> None:
        """Sets the time of the next retry. After the first failure it also suspends the member."""
        now = self._clock.monotonic()
        self.next_attempt = now + RETRY_SECONDS
        self._record_cause(error, now)
        if self.since is None:
            self.since = now
            self._suspend()
        self._wake()

    def _record_cause(self, error: StorageFull, now: float) -> None:
        """Logs each cause once. It can change, as when somebody deletes files to free space."""
        if self._storage.is_gone:
            if self._gone_since is None:
                self._gone_since = now
                self._quota.disk_full = False
                log.error(f"suspending writes: {error}; {RESCUE_ADVICE}")
        elif not self._quota.disk_full:
            self._gone_since = None
            self._quota.disk_full = True
            log.error("the disk is full: suspending writes until space is freed", cause=str(error))

    def _suspend(self) -> None:
        """Withdraws the member from the cluster, or prepares the only voter to serve reads."""
        state = self._raft.state
        if suspension.leads_alone(state):
            # After a restart, the tail of the log is not yet known to be committed, but reads
            # must see it.
            self._handler.apply(suspension.commit_alone(state))
        else:
            self._transport.send(suspension.withdraw(state))
        if state.leader_id != self._leadership.leader:
            self._leadership.record_change()
