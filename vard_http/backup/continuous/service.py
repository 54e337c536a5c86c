"""The part of a continuous backup that every member runs."""

import asyncio
from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from vard_http.backup.background.status import BackupStatus
from vard_http.backup.continuous.backlog import Backlog
from vard_http.backup.continuous.observer import observe
from vard_http.backup.continuous.shipper import Schedule, Shipper
from vard_http.backup.places.transfer import Destination
from vard_http.replica import ServerReplica
from vard_http.statemachine.backup_progress import Origin

if TYPE_CHECKING:
    from prometheus_client import Metric

POLL_SECONDS: Final = 0.1
"""Raft keeps thousands of entries before a snapshot, so this is often enough to miss none."""


class ContinuousBackup:
    """Keeps the backlog, so that it can take over, and runs a Shipper while its member leads."""

    def __init__(
        self, replica: ServerReplica, destination: Destination, schedule: Schedule
    ) -> None:
        self._replica = replica
        self._replicated = replica.machine.backup
        self._destination = destination
        self._schedule = schedule
        self._origin = Origin(replica.mvcc.revisions.revision, replica.clock.time_ns())
        self._backlog = Backlog()
        self._status = BackupStatus(destination.place.path(), schedule.interval_ns, continuous=True)
        self._last_equal = (0, 0)
        """The fingerprint of the backup when the data last equalled it, and that time."""

    async def run(self) -> None:
        """Runs until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._ship_while_leading())
            while True:
                self._poll()
                await asyncio.sleep(POLL_SECONDS)

    def metrics(self) -> Iterator["Metric"]:
        age_ns = self._poll()
        if age_ns is None:
            return self._status.metrics(None, 0, 0)
        progress = self._replicated.progress
        return self._status.metrics(age_ns, progress.full_time_ns, progress.full_bytes)

    def _poll(self) -> int | None:
        """Updates the backlog. Returns how long ago the newest restorable state was current."""
        now = observe(self._replica, self._backlog)
        progress = self._replicated.progress
        self._backlog.release(progress.index)
        if progress.cluster_id != self._replica.cluster_id or not progress.time_ns:
            return None
        if now.version.fingerprint == progress.fingerprint:
            self._last_equal = (progress.fingerprint, now.time_ns)
        fingerprint, equal_ns = self._last_equal
        return now.time_ns - (equal_ns if fingerprint == progress.fingerprint else progress.time_ns)

    async def _ship_while_leading(self) -> None:
        replica = self._replica
        changed = asyncio.Event()
        replica.leadership.add_observer(changed.set)
        await asyncio.shield(replica.presence.published)
        while True:
            await asyncio.sleep(POLL_SECONDS)
            if not replica.is_ready_leader:
                continue
            changed.clear()
            shipper = Shipper(
                replica,
                self._backlog,
                self._destination,
                self._schedule,
                self._status,
                self._origin,
            )
            async with asyncio.TaskGroup() as tasks:
                shipping = tasks.create_task(shipper.run())
                await changed.wait()
                shipping.cancel()
            self._status.reasons.clear()
