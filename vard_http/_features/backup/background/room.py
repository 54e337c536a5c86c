"""Makes backups that share the data's disk give way to the store."""

import asyncio
import shutil
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from vard_http._base.util import threads
from vard_http._base.util.logger import Logger
from vard_http._features.backup.background.status import BackupStatus
from vard_http._features.backup.places.local import LocalDirectory
from vard_http._features.backup.places.place import Place
from vard_http._member.replica import ServerReplica
from vard_http._member.replica.disk.quota import RESERVE_BYTES

log = Logger("backup")

CHECK_INTERVAL_SECONDS: Final = 1.0

GRACE_SECONDS: Final = 300.0
"""A shorter shortage, as from a trial restore, deletes backups only if writes are about to fail."""

_REST_FACTOR: Final = 50
"""On a disk that stays tight, each check lists the files, of which a day can leave 40,000."""
_MAX_REST_SECONDS: Final = 30.0

_ROOM_FACTOR: Final = 4
"""The store gets this multiple of the space that writes need. `vardctl check` warns below it."""

NEGLIGIBLE_BYTES: Final = RESERVE_BYTES // 4
"""Deleting the last backups of this total size would cost their history, and gain nothing."""

_TOLERANCE_BYTES: Final = 1 << 20
"""Other programs can take and free this much between two readings of the free space."""


def min_free_bytes(replica: ServerReplica) -> int:
    """Returns the free disk space below which the member is close to rejecting writes."""
    return 2 * RESERVE_BYTES + replica.machine.snapshot_bytes


def shares_space(data_dir: Path, directory: Path) -> bool:
    """Returns whether two directories have the same free space. Raises OSError.

    Their devices say nothing: subvolumes and datasets share a pool, and a quota divides a disk.
    The data's space is read twice, because the member goes on writing.
    """
    before, other, after = (
        shutil.disk_usage(path).free for path in (data_dir, directory, data_dir)
    )
    return min(before, after) - _TOLERANCE_BYTES <= other <= max(before, after) + _TOLERANCE_BYTES


def bytes_to_delete(missing_bytes: int, stored_bytes: int) -> int:
    return min(missing_bytes, stored_bytes - NEGLIGIBLE_BYTES)


class Freed(NamedTuple):
    deleted: int
    kept: int
    kept_bytes: int


class _Shortage:
    def __init__(self) -> None:
        self._since = 0.0
        self._least_bytes = 0

    def observe(self, missing_bytes: int, now: float) -> int:
        """Returns, once, how many bytes have been missing throughout a grace period."""
        if self._least_bytes <= 0:
            self._since, self._least_bytes = now, missing_bytes
        self._least_bytes = min(self._least_bytes, missing_bytes)
        if now - self._since < GRACE_SECONDS:
            return 0
        lasting, self._least_bytes = self._least_bytes, 0
        return lasting


class Room:
    def __init__(
        self,
        replica: ServerReplica,
        place: Place,
        status: BackupStatus,
        keep: int,
        free: Callable[[int], Freed],
    ) -> None:
        """Prepares to make room by deleting backups in `place`.

        `free` blocks, and deletes old backups with that many bytes, but never the newest.
        """
        self._replica = replica
        self._place = place
        self._status = status
        self._keep = keep
        self._free = free
        self._lock = asyncio.Lock()
        self._shortage = _Shortage()

    async def run(self) -> None:
        busy_seconds = 0.0
        while isinstance(self._place, LocalDirectory):
            rest_seconds = min(_REST_FACTOR * busy_seconds, _MAX_REST_SECONDS)
            await asyncio.sleep(max(CHECK_INTERVAL_SECONDS, rest_seconds))
            started = self._replica.clock.monotonic()
            await self.make()
            busy_seconds = self._replica.clock.monotonic() - started

    async def make(self, written_bytes: int = 0) -> None:
        """Deletes backups for the store's room. What a new backup took of it is freed at once."""
        # The backup itself reports a directory that fails.
        with suppress(OSError):
            async with self._lock:
                self._status.limited_to = await self._make(written_bytes)

    async def _make(self, written_bytes: int) -> int:
        """Deletes backups if the store needs their space.

        Returns how many backups are kept if the disk limits that, and otherwise 0.
        """
        size = self._replica.machine.snapshot_bytes
        free_bytes = shutil.disk_usage(self._replica.settings.data_dir).free
        missing = _ROOM_FACTOR * (RESERVE_BYTES + size) - free_bytes
        lasting = self._shortage.observe(missing, self._replica.clock.monotonic())
        if missing + size <= 0 or not await threads.in_thread(self._shares_disk):
            return 0
        urgent = min_free_bytes(self._replica) - free_bytes
        due = max(urgent, lasting, min(missing, written_bytes))
        deleted, kept, kept_bytes = await threads.in_thread(self._free, due)
        if deleted:
            log.warning("deleted backups early, to leave the store room", count=deleted, kept=kept)
        # A deletion stops below the negligible size, by up to one backup.
        is_limited = kept < self._keep and 2 * kept_bytes > NEGLIGIBLE_BYTES
        return kept if is_limited else 0

    def _shares_disk(self) -> bool:
        if not isinstance(self._place, LocalDirectory):
            return False
        data_dir = Path(self._replica.settings.data_dir)
        return shares_space(data_dir, Path(self._place.path()))
