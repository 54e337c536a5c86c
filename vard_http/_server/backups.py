"""Builds a member's backups from its settings, and writes the scheduled ones.

A backup is due one interval after the newest intact file, so a restart neither skips nor repeats
one. The event loop reads the member's state in slices, and threads do all work on the files
(_backup/scheduled/directory.py). No failure here stops the member.
"""

import asyncio
import contextlib
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

from vard_http._backup import TransferError
from vard_http._backup.continuous.service import ContinuousBackup
from vard_http._backup.continuous.shipper import Schedule
from vard_http._backup.endpoint import backup_parts
from vard_http._backup.locations.address import is_url, open_location
from vard_http._backup.locations.encryption import Recipients
from vard_http._backup.locations.transfer import Destination
from vard_http._backup.scheduled.directory import BackupDirectory, BackupFile
from vard_http._backup.scheduled.own_files import OwnFiles
from vard_http._backup.scheduled.preconditions import (
    incarnation_tag,
    require_current_data,
    require_space,
)
from vard_http._backup.scheduled.room import Room
from vard_http._backup.scheduled.status import BackupStatus
from vard_http._backup.scheduled.threads import stream_to_thread
from vard_http._backup.scheduled.unverified import NOT_LISTED, ReplacementPause, listing_pauses
from vard_http._config import Config
from vard_http._config.setting import verification_error
from vard_http._replica import ServerReplica
from vard_http._util import threads
from vard_http._util.backoff import Backoff
from vard_http._util.logger import Logger
from vard_http._util.units import NANOSECONDS_PER_SECOND

if TYPE_CHECKING:
    from prometheus_client import Metric

log = Logger("backup")

CHECK_INTERVAL_SECONDS: Final = 30.0
"""The directory is read at least this often, to notice deleted files and a step of the clock."""

FIRST_RETRY_SECONDS: Final = 2.0
MAX_RETRY_SECONDS: Final = 600.0
"""The delay after a failure doubles up to this limit, or up to the interval if that is shorter."""


def check_backup_settings(config: Config) -> None:
    """Raises ConfigError for an invalid location or key, without accessing anything."""
    if not config.backup_dir:
        return
    try:
        open_location(config.backup_dir)
    except TransferError as error:
        raise verification_error(f"--backup-dir: {error}") from None
    try:
        Recipients(config.backup_recipient)
    except TransferError as error:
        raise verification_error(f"--backup-recipient: {error}") from None


def expect_old_backups(replica: ServerReplica, config: Config) -> None:
    """Keeps a start on a full disk from dropping deleted keys before the backups are listed."""
    is_local = bool(config.backup_dir) and not is_url(config.backup_dir)
    replica.quota.old_backups.report(may_exist=is_local)


def make_backups(
    replica: ServerReplica, config: Config, copied_until_ns: Callable[[], int] = lambda: 0
) -> ScheduledBackups | ContinuousBackup:
    if not config.backup_continuous:
        return ScheduledBackups(replica, config)
    schedule = Schedule(config.backup_interval, config.backup_keep)
    return ContinuousBackup(replica, _destination(replica, config), schedule, copied_until_ns)


def _destination(replica: ServerReplica, config: Config) -> Destination:
    location = open_location(config.backup_dir, partial(require_space, replica))
    return Destination(location, Recipients(config.backup_recipient))


class ScheduledBackups:
    """Keeps a member's backups of the last --backup-keep intervals in --backup-dir."""

    def __init__(self, replica: ServerReplica, config: Config) -> None:
        self._replica = replica
        destination = _destination(replica, config)
        self._status = BackupStatus(config.backup_dir, config.backup_interval, continuous=False)
        self._room = Room(
            replica,
            destination.location,
            self._status,
            config.backup_keep,
            lambda size: self._directory.free(size, self._now()),
        )
        self._location = self._room.location
        destination = destination._replace(location=self._location)
        self._own = OwnFiles(Path(config.data_dir))
        self._directory = BackupDirectory(
            destination, config.name, replica.me, replica.clock.monotonic, self._own
        )
        self._interval_ns = config.backup_interval
        self._interval_seconds = config.backup_interval / NANOSECONDS_PER_SECOND
        self._keep = config.backup_keep
        self._newest: BackupFile | None = None
        self._written: BackupFile | None = None
        self._backoff = ReplacementPause(
            replica.clock.monotonic, FIRST_RETRY_SECONDS, self._interval_seconds
        )
        self._rotated_for: BackupFile | None = None
        self._foreign: set[BackupFile] = set()

    async def run(self) -> None:
        """Writes backups until cancelled."""
        # The age is known, and in the metrics, even while the member waits for a quorum.
        with contextlib.suppress(OSError):
            await self._find_newest()
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._room.run())
            await self._replica.incarnation_guard.settled.wait()
            self._directory.incarnation_tag = incarnation_tag(self._replica)
            await self._back_up_forever()

    async def _back_up_forever(self) -> None:
        retry = Backoff(FIRST_RETRY_SECONDS, MAX_RETRY_SECONDS)
        while True:
            started = self._replica.clock.monotonic()
            await self.back_up_if_due()
            if self._status.reasons:
                pause = retry.increase(self._interval_seconds)
            else:
                retry.reset()
                pause = min(self._seconds_until_due(), CHECK_INTERVAL_SECONDS)
            # Backups that take longer than the interval must leave time for compactions.
            busy_seconds = self._replica.clock.monotonic() - started
            await asyncio.sleep(max(pause, min(busy_seconds, CHECK_INTERVAL_SECONDS)))

    async def back_up_if_due(self) -> None:
        """Writes a backup and deletes old ones, if that is due. A failure is logged and counted."""
        try:
            await self._find_newest()
            if not self._seconds_until_due():
                self._newest = newest = await self._back_up()
                log.info("backup written", path=self._location.path(newest.name), bytes=newest.size)
            await self._rotate()
            await self._room.make()
        except Exception as error:
            self._status.record_failure("backup", error)
        else:
            self._status.record_success("backup")

    async def _back_up(self) -> BackupFile:
        """Returns a new backup once the location lists it as intact."""
        last = self._written
        is_replacement = last is not None and 0 <= self._now() - last.time_ns < self._interval_ns
        if last and is_replacement and not self._backoff.is_over:
            await self._verify(last, pauses=())
        # On a full disk, a lower --backup-keep must take effect before the next backup.
        with contextlib.suppress(OSError):
            await self._rotate()
        await self._room.make()
        self._written = written = await self._write()
        if is_replacement:
            self._backoff.record_replacement()
        await self._verify(written, listing_pauses(self._location))
        return written

    async def _verify(self, file: BackupFile, pauses: Sequence[float]) -> None:
        """Raises TransferError unless the file is intact, after waiting for it to be listed."""
        problem = await threads.in_thread(self._directory.find_problem, file.name)
        for seconds in pauses:
            if problem != NOT_LISTED:
                break
            await asyncio.sleep(seconds)
            problem = await threads.in_thread(self._directory.find_problem, file.name)
        if problem:
            raise TransferError(problem)

    def metrics(self) -> Iterator[Metric]:
        """Yields the state of the backups for /metrics."""
        newest = self._newest
        if newest is None:
            return self._status.metrics(None, 0, 0)
        return self._status.metrics(self._now() - newest.time_ns, newest.time_ns, newest.size)

    async def _find_newest(self) -> None:
        self._directory.incarnation_tag = incarnation_tag(self._replica)
        try:
            self._newest = await threads.in_thread(self._directory.newest, self._now())
        except OSError:
            self._newest = None
            raise
        foreign = set(self._directory.foreign)
        for file in sorted(foreign - self._foreign):
            log.error(
                "this member did not write a backup under its name",
                path=self._location.path(file.name),
            )
        self._foreign = foreign
        self._status.foreign_files = len(foreign)

    async def _rotate(self) -> None:
        newest = self._newest
        if newest is not None and newest != self._rotated_for and not self._foreign:
            await threads.in_thread(self._directory.rotate, newest, self._keep, self._interval_ns)
            self._rotated_for = newest

    def _now(self) -> int:
        return self._replica.clock.time_ns()

    def _seconds_until_due(self) -> float:
        if self._newest is None:
            return 0.0
        if self._foreign and self._newest.time_ns < min(self._foreign).time_ns <= self._now():
            return 0.0  # Only a later backup shows a restore, and the clone, that there are two.
        age_seconds = (self._now() - self._newest.time_ns) / NANOSECONDS_PER_SECOND
        return max(0.0, self._interval_seconds - age_seconds)

    async def _write(self) -> BackupFile:
        """Writes, verifies and publishes a backup with every write acknowledged so far."""
        await require_current_data(self._replica)
        if await self._room.may_not_fit():
            with contextlib.closing(await backup_parts(self._replica)) as parts:
                await self._room.require_fit(parts)
        previous_ns = self._own.latest_before(self._now())
        with contextlib.closing(await backup_parts(self._replica, previous_ns)) as parts:
            store = partial(self._directory.write, self._now())
            return await stream_to_thread(self._replica, parts, store)
