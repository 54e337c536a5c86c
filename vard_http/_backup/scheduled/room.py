"""Deletes the oldest backups on the data's disk when writes or a new backup need their space.

Deleted keys give way at the same point, but only after the backups (_replica/disk/old_backups.py).
"""

import asyncio
import errno
import shutil
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from vard_http._api.common.scans import scan
from vard_http._backup.locations.local import LocalDirectory
from vard_http._backup.locations.location import Location
from vard_http._backup.scheduled.status import BackupStatus
from vard_http._replica import ServerReplica, await_callback
from vard_http._replica.maintenance.history_limits import (
    count_expendable,
    min_free_disk_bytes,
)
from vard_http._util import threads
from vard_http._util.logger import Logger

log = Logger("backup")

CHECK_INTERVAL_SECONDS: Final = 0.1
"""A check without a shortage reads nothing, and clients write only a few MB in this time."""

_MIN_REST_SECONDS: Final = 1.0
"""The backups are examined at most this often, unless writes lack space."""
_REST_FACTOR: Final = 50
"""On a disk that stays tight, each check lists the files, of which a day can leave 40,000."""
_MAX_REST_SECONDS: Final = 30.0

_HEADROOM_BYTES: Final = 8 << 20
"""A new backup leaves this much for the writes that go on, or they would displace deleted keys."""

_TOLERANCE_BYTES: Final = 1 << 20
"""Other programs can take and free this much between two readings of the free space."""


def shares_space(data_dir: Path, directory: Path) -> bool:
    """Returns whether two directories have the same free space. Raises OSError.

    Their devices say nothing: subvolumes and datasets share a pool, and a quota divides a disk.
    The data's space is read twice, because the member goes on writing.
    """
    before, other, after = (
        shutil.disk_usage(path).free for path in (data_dir, directory, data_dir)
    )
    return min(before, after) - _TOLERANCE_BYTES <= other <= max(before, after) + _TOLERANCE_BYTES


def missing_bytes(replica: ServerReplica, backup_bytes: int = 0) -> int:
    """Returns how much the data's disk lacks for writes, beside `backup_bytes` of a new backup.

    The result is negative if the disk has space to spare. Any thread may call it.
    """
    added = backup_bytes and backup_bytes + _HEADROOM_BYTES
    return min_free_disk_bytes(replica) + added - replica.quota.free_bytes()


def no_space_error() -> OSError:
    return OSError(errno.ENOSPC, "the member needs the space that is left on the disk")


class Freed(NamedTuple):
    """Counts the deleted and the kept backups. `old_bytes` could still be deleted."""

    deleted: int
    kept: int
    old_bytes: int


class Room:
    """Makes room by deleting backups. It does nothing unless they are on the data's disk."""

    def __init__(
        self,
        replica: ServerReplica,
        location: Location,
        status: BackupStatus,
        keep: int,
        free: Callable[[int], Freed],
    ) -> None:
        """Prepares to make room by deleting backups in `location`.

        `free` blocks, and deletes old backups with that many bytes, but never the newest.
        """
        self._replica = replica
        self._status = status
        self._keep = keep
        self._free = free
        self._lock = asyncio.Lock()
        self._has_logged_incarnation = replica.incarnation_guard.is_claim_final
        self.location = location
        """A file that is written through this replaces the oldest backups if it does not fit."""
        if isinstance(location, LocalDirectory):
            self.location = LocalDirectory(Path(location.path()), self._replace_oldest)

    async def run(self) -> None:
        """Deletes backups as soon as writes need their space, until cancelled."""
        replica = self._replica
        rest_until = 0.0
        while self._is_local:
            await asyncio.sleep(CHECK_INTERVAL_SECONDS)
            if not self._knows_own_backups:
                continue
            started = replica.clock.monotonic()
            is_short = min_free_disk_bytes(replica) > replica.quota.measured_free_bytes
            if started >= rest_until or (is_short and replica.quota.old_backups.may_exist):
                await self.make()
                now = replica.clock.monotonic()
                rest_seconds = min(_REST_FACTOR * (now - started), _MAX_REST_SECONDS)
                rest_until = now + max(_MIN_REST_SECONDS, rest_seconds)

    async def make(self) -> None:
        """Deletes the backups whose space writes need, and reports how many are left."""
        async with self._lock:
            count_expendable(self._replica, self._replica.mvcc)
            freed = None
            # The backup itself reports a directory that fails.
            with suppress(OSError):
                if missing_bytes(self._replica, self._replica.machine.snapshot_bytes) <= 0:
                    self._status.limited_to = 0
                    self._replica.quota.old_backups.report(may_exist=self._is_local)
                    return
                freed = await threads.in_thread(self._free_for_writes)
            if freed and freed.deleted:
                await self._measure_again()
            self._status.limited_to = freed.kept if freed and freed.kept < self._keep else 0
            self._replica.quota.old_backups.report(may_exist=bool(freed and freed.old_bytes))

    async def may_not_fit(self) -> bool:
        """Returns whether a full backup may be too large even in place of all older ones."""
        missing = missing_bytes(self._replica, self._replica.machine.transfer_bytes)
        return missing > 0 and await threads.in_thread(self._is_beyond_old_backups, missing)

    async def require_fit(self, parts: Iterator[bytes]) -> None:
        """Measures the `parts` of such a backup without writing them. Raises OSError if it is.

        An attempt to write it would delete the older backups for nothing.
        """
        size = 0
        async for part in scan(self._replica, parts):
            size += len(part)
        missing = missing_bytes(self._replica, size)
        if missing > 0 and await threads.in_thread(self._is_beyond_old_backups, missing):
            raise no_space_error()

    async def _measure_again(self) -> None:
        """Lets writes and deleted keys use the freed space at once."""

        def refresh(done: Callable[[None], None], _: None) -> None:
            self._replica.quota.refresh()
            done(None)

        await await_callback(lambda done: self._replica.writer.when_free(partial(refresh, done)))

    @property
    def _knows_own_backups(self) -> bool:
        """A member that starts on a full disk cannot join its cluster, so it goes by its log."""
        replica = self._replica
        has_replayed = replica.applied >= replica.commit_index or replica.quota.disk_full
        is_logged = self._has_logged_incarnation and has_replayed
        return is_logged or replica.incarnation_guard.settled.is_set()

    @property
    def _is_local(self) -> bool:
        return isinstance(self.location, LocalDirectory)

    # The methods from here on block.

    def _free_for_writes(self) -> Freed | None:
        return self._delete(missing_bytes(self._replica)) if self._shares_disk() else None

    def _is_beyond_old_backups(self, size: int) -> bool:
        return self._shares_disk() and size > self._free(0).old_bytes

    def _replace_oldest(self, _directory: Path, size: int) -> None:
        """Makes room for the next `size` bytes of a new file, or raises OSError."""
        missing = missing_bytes(self._replica, size)
        if missing <= 0 or not self._shares_disk():
            return
        if missing > self._free(0).old_bytes or not self._delete(missing).deleted:
            raise no_space_error()

    def _delete(self, size: int) -> Freed:
        freed = self._free(size)
        if freed.deleted:
            log.warning(
                "the disk is short of space: deleted the oldest backups early",
                count=freed.deleted,
                kept=freed.kept,
                missing_bytes=size,
            )
        return freed

    def _shares_disk(self) -> bool:
        directory = Path(self.location.path())
        data_dir = Path(self._replica.settings.data_dir)
        # The directory is created with its first file.
        return self._is_local and directory.is_dir() and shares_space(data_dir, directory)
