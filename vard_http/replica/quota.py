"""Whether there is room for another write: etcd's NOSPACE."""

import os
from collections.abc import Callable
from typing import Final

import structlog

from vard_http.statemachine import Machine
from vard_http.storage import FreeSpace

log = structlog.get_logger("quota")

RESERVE_BYTES: Final = 32 << 20
"""Bytes that are left to the log, beside those for a snapshot."""

WAL_RESERVE_BYTES: Final = RESERVE_BYTES // 2
"""Of these so many outside the database: SQLite's write-ahead log can't use its free pages.

The database never gives back what it took of the disk, so this must be less than the reserve: else
what is written while the reserve is in use could have writes refused for good.
"""

CREDIT_DIVISOR: Final = 16
"""With a write that fits, a sixteenth of the room left is set aside for the writes after it."""


def free_bytes(directory: str) -> int:
    """What an unprivileged process may still write below `directory`."""
    found = os.statvfs(directory)
    return found.f_bavail * found.f_frsize


class Quota:
    """Decides, before anything is proposed, which writes would not fit.

    There are two limits: `limit` bytes of stored data (0: none), as the machine reckons them, and
    the disk, on which the log must go on and a whole snapshot must fit. A full disk stops all
    writes; one that is refused in time leaves room for deletes. `free` gives the free bytes of the
    disk, `space` what the storage can write without them.
    """

    def __init__(
        self, machine: Machine, limit: int, free: Callable[[], int], space: Callable[[], FreeSpace]
    ) -> None:
        self.limit = limit
        self.low_on_space = False
        """Whether writes will soon be refused for want of disk unless the log gives some back."""
        self.disk_full = False
        """Whether the storage has found no room for a write, and none since."""
        self.free_bytes = free
        self._machine = machine
        self._space = space
        self.snapshot_written = 0
        """Bytes that a snapshot in the making has taken already of what is reserved for it."""
        self._last_rejected_bytes = 0
        self._credit_bytes = 0
        """Bytes that later writes may add without being reckoned one by one."""
        self._rejected_since_refresh = self._warned = False
        self.refresh()

    def refresh(self) -> None:
        """See what room the disk has now; to be called while nothing else uses the storage."""
        pages, log_bytes = self._space()
        self._wal_space_bytes = self.free_bytes() + log_bytes
        self._total_space_bytes = self._wal_space_bytes + pages
        self.low_on_space = (
            self._total_space_bytes - self._machine.snapshot_bytes < 2 * RESERVE_BYTES
        )
        if self._warned and not (self._rejected_since_refresh or self.alarm):
            self._warned = False
            log.info("there is room again: writes are taken", **self._log_fields())
        self._rejected_since_refresh = False
        self._credit_bytes = 0

    def rejects(self, size: int) -> bool:
        """Whether there is no room for a write that adds up to `size` bytes. 0 always fits."""
        if self.disk_full:
            return size > 0
        if size <= self._credit_bytes:
            self._credit_bytes -= size
            return False
        left = self._available_bytes()
        if size <= left:
            self._last_rejected_bytes = 0
            granted = size + (left - size) // CREDIT_DIVISOR
            self._wal_space_bytes -= 2 * granted
            self._total_space_bytes -= 2 * granted
            self._credit_bytes = granted - size
            return False
        self._last_rejected_bytes = size
        self._credit_bytes = 0
        self._rejected_since_refresh = True
        if not self._warned:
            self._warned = True
            log.warning(
                "there is no room: writes are refused, deletes are not", **self._log_fields()
            )
        return True

    @property
    def alarm(self) -> bool:
        """Whether the disk is full, or there still is no room for the last refused write."""
        return self.disk_full or (
            bool(self._last_rejected_bytes) and self._last_rejected_bytes > self._available_bytes()
        )

    @property
    def fits_snapshot(self) -> bool:
        """Whether, by the last `look`, the disk has room for a snapshot of this member's own."""
        return self._total_space_bytes >= self._machine.own_snapshot_bytes

    def _available_bytes(self) -> int:
        """How many bytes a write may add; there is no room if it is 0 or less."""
        snapshot = max(0, self._machine.snapshot_bytes - self.snapshot_written)
        room = min(
            self._wal_space_bytes - WAL_RESERVE_BYTES,
            self._total_space_bytes - RESERVE_BYTES - snapshot,
        )
        room //= 2  # once in the write-ahead log, once in the database
        return min(room, self.limit - self._machine.stored_bytes) if self.limit else room

    def _log_fields(self) -> dict[str, int]:
        return {
            "stored": self._machine.stored_bytes,
            "quota": self.limit,
            "free": self._total_space_bytes,
            "needed": RESERVE_BYTES + self._machine.snapshot_bytes,
        }
