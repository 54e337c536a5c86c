"""The part of a continuous backup that every member runs."""

import asyncio
from collections.abc import Callable, Iterator
from functools import partial
from typing import TYPE_CHECKING, Final

from vard_http._backup.continuous import shipper
from vard_http._backup.continuous.audit import ACTIVITY, Audit
from vard_http._backup.continuous.backlog import Backlog
from vard_http._backup.continuous.last_segment import ship_last_segment
from vard_http._backup.continuous.observer import observe
from vard_http._backup.continuous.shipper import Schedule, Shipper, is_own
from vard_http._backup.continuous.timeline import TimelineFiles
from vard_http._backup.errors import TransferError
from vard_http._backup.locations.transfer import Destination
from vard_http._backup.scheduled.room import Freed, Room
from vard_http._backup.scheduled.status import BackupStatus
from vard_http._backup.scheduled.unverified import ARCHIVED
from vard_http._replica import ServerReplica
from vard_http._statemachine.backup_progress import Origin
from vard_http._util.units import NANOSECONDS_PER_SECOND

if TYPE_CHECKING:
    from prometheus_client import Metric

POLL_SECONDS: Final = 0.1
"""Raft keeps thousands of entries before a snapshot, so this is often enough to miss none."""

STOP_TIMEOUT_SECONDS: Final = 10.0
"""A member that stops waits this long for its last upload. systemd and Kubernetes allow 30."""

FORK_NOTICE_SECONDS: Final = 600.0
"""A member that has started lets nothing expire for this long, or for one interval if that is less.

It may be part of a clone, whose idle original begins a fork only after its next audit.
"""

_AUDIT_GRACE_SECONDS: Final = 120.0
"""The result of an audit ceases to count when the next is this late, as on a hanging NFS mount."""

_NOT_FOUND: Final = (
    "files that the leader has written are missing or damaged in this member's --backup-dir, which"
    " must be one bucket or shared directory for all members"
)


class ContinuousBackup:
    """Keeps the backlog, so that it can take over, and runs a Shipper while its member leads."""

    def __init__(
        self,
        replica: ServerReplica,
        destination: Destination,
        schedule: Schedule,
        copied_until_ns: Callable[[], int] = lambda: 0,
    ) -> None:
        """Starts with an empty backlog.

        On a standby, `copied_until_ns` returns up to when it has all writes of its source.
        """
        self._copied_until_ns = copied_until_ns
        self._replica = replica
        self._replicated = replica.machine.backup
        self._destination = destination
        self._schedule = schedule
        self._origin = Origin(replica.mvcc.revisions.revision, replica.clock.time_ns())
        self._backlog = Backlog()
        self._status = BackupStatus(
            destination.location.path(), schedule.interval_ns, continuous=True
        )
        self._audit = Audit(replica.clock, destination.location)
        self._room = Room(replica, destination.location, self._status, schedule.keep, self._free)
        self._may_expire = asyncio.Event()
        self._shipped = (0, 0)
        """The time and the fingerprint of the last progress."""
        self._current_at = 0.0
        """When that state was last the current one, on the monotonic clock, which cannot jump."""

    async def run(self) -> None:
        """Updates the backlog, and ships as leader or audits as follower, until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._replica.while_leading(self._ship))
            tasks.create_task(self._audit_while_following())
            tasks.create_task(self._allow_expiry())
            # A member with a full disk cannot lead, so followers make room too.
            tasks.create_task(self._room.run())
            while True:
                self._poll()
                await asyncio.sleep(POLL_SECONDS)

    async def finish(self) -> None:
        """Uploads the last changes of a member that stops. A failure is only logged."""
        has_run = self._backlog.index and not self._replica.is_halted
        if not has_run or not is_own(self._replica, self._replicated.progress):
            return
        try:
            async with asyncio.timeout(STOP_TIMEOUT_SECONDS):
                await ship_last_segment(self._replica, self._backlog, self._destination)
        except Exception as error:
            self._status.record_failure("uploading the last changes", error)

    def metrics(self) -> Iterator[Metric]:
        lag_seconds = self._poll()
        result = self._audit.result
        progress = self._replicated.progress
        is_known = is_own(self._replica, progress) and progress.time_ns
        if (
            not (is_known and result and result.is_restorable)
            or result.progress.timeline != progress.timeline
        ):
            return self._status.metrics(None, 0, 0)
        clock = self._replica.clock
        late_seconds = clock.monotonic() - result.next_due(shipper.AUDIT_INTERVAL_SECONDS)
        if late_seconds > _AUDIT_GRACE_SECONDS:
            lag_seconds = max(lag_seconds, late_seconds)
        age_ns = int(lag_seconds * NANOSECONDS_PER_SECOND)
        if not result.is_complete:
            age_ns = max(age_ns, abs(clock.time_ns() - result.route[-1].time_ns))
        full = result.route[0]
        return self._status.metrics(age_ns, full.time_ns, full.size)

    def _poll(self) -> float:
        """Updates the backlog. Returns how many seconds ago the last shipped state was current."""
        replica = self._replica
        now = observe(replica, self._backlog)
        if replica.is_ready_leader:
            complete_ns = self._copied_until_ns() if replica.is_standby else now.time_ns
            self._backlog.mark_complete(replica.term, complete_ns)
        progress = self._replicated.progress
        self._backlog.release(progress.index)
        monotonic = replica.clock.monotonic()
        shipped = (progress.time_ns, progress.fingerprint)
        if now.version.fingerprint == progress.fingerprint:
            self._current_at = monotonic
        elif shipped != self._shipped:
            age_seconds = abs(now.time_ns - progress.time_ns) / NANOSECONDS_PER_SECOND
            self._current_at = monotonic - age_seconds
        self._shipped = shipped
        return monotonic - self._current_at

    async def _audit_while_following(self) -> None:
        while True:
            await asyncio.sleep(POLL_SECONDS)
            progress = self._replicated.progress
            is_due = self._audit.is_due(progress, shipper.AUDIT_INTERVAL_SECONDS)
            if self._replica.is_leader or not (is_due and is_own(self._replica, progress)):
                continue
            try:
                result = await self._audit.run(progress, thorough=False)
                # Without a fingerprint, the leader knows of the gap, and is closing it.
                if progress.fingerprint and not result.is_complete:
                    raise TransferError(ARCHIVED if result.problem == ARCHIVED else _NOT_FOUND)
            except Exception as error:
                self._status.record_failure(ACTIVITY, error)
                await asyncio.sleep(shipper.SHIP_INTERVAL_SECONDS)
            else:
                self._status.record_success(ACTIVITY)

    async def _allow_expiry(self) -> None:
        await self._replica.incarnation_guard.settled.wait()
        interval_seconds = self._schedule.interval_ns / NANOSECONDS_PER_SECOND
        await asyncio.sleep(min(FORK_NOTICE_SECONDS, interval_seconds))
        self._may_expire.set()

    async def _ship(self) -> None:
        await self._replica.incarnation_guard.settled.wait()
        try:
            await Shipper(
                self._replica,
                self._backlog,
                self._destination,
                self._schedule,
                self._status,
                self._origin,
                self._audit,
                self._room,
                self._may_expire,
            ).run()
        finally:
            self._status.forget_all_but(ACTIVITY)
            self._status.foreign_files = 0

    def _free(self, size: int) -> Freed:
        """Deletes the oldest files of this cluster's timeline. Blocks."""
        progress = self._replicated.progress
        # Until the claim is final, `is_own` reads the log, which only the event loop may do.
        if not (self._replica.incarnation_guard.is_claim_final and is_own(self._replica, progress)):
            return Freed(0, 0, 0)
        files = TimelineFiles(self._destination.location, progress.cluster_id, progress.timeline)
        return files.free(size, partial(self._audit.is_intact, thorough=True))
