"""This module rejects writes that would exceed the quota or fill the disk (etcd's NOSPACE)."""

import os
from collections.abc import Callable
from typing import Final

from vard_http.logger import Logger
from vard_http.statemachine import Machine
from vard_http.storage import FreeSpace

log = Logger("quota")

RESERVE_BYTES: Final = 32 << 20
"""This much space is reserved for the Raft log, in addition to the space for a snapshot."""

WAL_RESERVE_BYTES: Final = RESERVE_BYTES // 2
"""This part of the reserve must be outside the database, whose free pages SQLite's WAL cannot use.

It must be smaller than the whole reserve, because the database returns only large amounts of space
to the file system. Otherwise, data written while the reserve is in use could block writes
permanently.
"""

CREDIT_DIVISOR: Final = 16
"""A write that fits sets aside 1/16 of the remaining space as credit for later writes."""

_DISK_COPIES: Final = 2
"""Every byte is written twice: to the write-ahead log, and then to the database."""


def free_bytes(directory: str) -> int:
    """Returns how many bytes an unprivileged process can still write below `directory`."""
    stats = os.statvfs(directory)
    return stats.f_bavail * stats.f_frsize


class Quota:
    """A Quota decides whether a write fits, before the write is proposed.

    There are two limits. The first is `limit` bytes of stored data, as counted by the state
    machine; 0 disables it. The second is the disk, which must keep enough space for the log and for
    a whole snapshot. A full disk stops all writes, so rejecting writes earlier keeps deletes
    possible.

    `free` returns the free bytes of the disk. `space` returns how much the storage can write into
    the files that it already has.
    """

    def __init__(
        self, machine: Machine, limit: int, free: Callable[[], int], space: Callable[[], FreeSpace]
    ) -> None:
        self.limit = limit
        self.low_on_space = False
        """This is true if writes will soon be rejected unless compacting the log frees space."""
        self.disk_full = False
        """This is true from a write that failed on a full disk until the next successful write."""
        self.free_bytes = free
        self.free_page_bytes = 0
        """The database had this much unused space at the last `refresh`."""
        self._machine = machine
        self._space = space
        self.snapshot_written = 0
        """The snapshot in progress has already used this many of the bytes reserved for it."""
        self._last_rejected_bytes = 0
        self._credit_bytes = 0
        """Later writes may add this many bytes without a new calculation of the free space."""
        self._rejected_since_refresh = False
        self._warned = False
        self.refresh()

    def refresh(self) -> None:
        """Measures the free space again. Nothing else may use the storage during the call."""
        pages, log_bytes = self._space()
        self.free_page_bytes = pages
        self._wal_space_bytes = self.free_bytes() + log_bytes
        self._total_space_bytes = self._wal_space_bytes + pages
        self.low_on_space = (
            self._total_space_bytes - self._machine.snapshot_bytes < 2 * RESERVE_BYTES
        )
        if self._warned and not (self._rejected_since_refresh or self.alarm):
            self._warned = False
            log.info("space is available again: accepting writes", **self._log_fields())
        self._rejected_since_refresh = False
        self._credit_bytes = 0

    def rejects(self, size: int) -> bool:
        """Returns whether a write that adds up to `size` bytes must be rejected. 0 always fits."""
        if self.disk_full:
            return size > 0
        if size <= self._credit_bytes:
            self._credit_bytes -= size
            return False
        available = self._available_bytes()
        if size <= available:
            self._last_rejected_bytes = 0
            reserved = size + (available - size) // CREDIT_DIVISOR
            self._wal_space_bytes -= _DISK_COPIES * reserved
            self._total_space_bytes -= _DISK_COPIES * reserved
            self._credit_bytes = reserved - size
            return False
        self._last_rejected_bytes = size
        self._credit_bytes = 0
        self._rejected_since_refresh = True
        if not self._warned:
            self._warned = True
            log.warning("out of space: rejecting writes, except deletes", **self._log_fields())
        return True

    @property
    def alarm(self) -> bool:
        """Returns whether the disk is full, or the last rejected write still would not fit."""
        return self.disk_full or (
            bool(self._last_rejected_bytes) and self._last_rejected_bytes > self._available_bytes()
        )

    @property
    def is_at_limit(self) -> bool:
        """Returns whether `limit`, rather than the disk, is the cause of the alarm."""
        remaining = self.limit - self._machine.stored_bytes
        return self.alarm and self.limit > 0 and self._last_rejected_bytes > max(0, remaining)

    @property
    def fits_snapshot(self) -> bool:
        """Returns whether the disk had space for a local snapshot at the last `refresh`."""
        return self._total_space_bytes >= self._machine.own_snapshot_bytes

    def _available_bytes(self) -> int:
        """Returns how many bytes a write may add. The result can be negative."""
        snapshot = max(0, self._machine.snapshot_bytes - self.snapshot_written)
        available = min(
            self._wal_space_bytes - WAL_RESERVE_BYTES,
            self._total_space_bytes - RESERVE_BYTES - snapshot,
        )
        available //= _DISK_COPIES
        return min(available, self.limit - self._machine.stored_bytes) if self.limit else available

    def _log_fields(self) -> dict[str, int]:
        return {
            "stored": self._machine.stored_bytes,
            "quota": self.limit,
            "free": self._total_space_bytes,
            "needed": RESERVE_BYTES + self._machine.snapshot_bytes,
        }
