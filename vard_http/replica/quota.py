"""Whether there is room for another write: etcd's NOSPACE."""

import os
from collections.abc import Callable
from typing import Final

import structlog

from vard_http.statemachine import Machine
from vard_http.storage import Space

log = structlog.get_logger("quota")

RESERVE_BYTES: Final = 32 << 20
"""Bytes that are left to the log, beside those for a snapshot."""

WAL_BYTES: Final = RESERVE_BYTES // 2
"""Of these so many outside the database: SQLite's write-ahead log can't use its free pages.

The database never gives back what it took of the disk, so this must be less than the reserve: else
what is written while the reserve is in use could have writes refused for good.
"""

GRANTED_SHARE: Final = 16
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
        self, machine: Machine, limit: int, free: Callable[[], int], space: Callable[[], Space]
    ) -> None:
        self.limit = limit
        self.short = False
        """Whether writes will soon be refused for want of disk unless the log gives some back."""
        self.disk_full = False
        """Whether the storage has found no room for a write, and none since."""
        self.free_bytes = free
        self._machine = machine
        self._space = space
        self.snapshot_written = 0
        """Bytes that a snapshot in the making has taken already of what is reserved for it."""
        self._wanted = 0
        self._granted = 0
        """Bytes that later writes may add without being reckoned one by one."""
        self._refused = self._told = False
        self.look()

    def look(self) -> None:
        """See what room the disk has now; to be called while nothing else uses the storage."""
        pages, log_bytes = self._space()
        self._log_room = self.free_bytes() + log_bytes
        self._room = self._log_room + pages
        self.short = self._room - self._machine.snapshot_bytes < 2 * RESERVE_BYTES
        if self._told and not (self._refused or self.alarm):
            self._told = False
            log.info("there is room again: writes are taken", **self._figures())
        self._refused = False
        self._granted = 0

    def refuses(self, size: int) -> bool:
        """Whether there is no room for a write that adds up to `size` bytes. 0 always fits."""
        if self.disk_full:
            return size > 0
        if size <= self._granted:
            self._granted -= size
            return False
        left = self._left()
        if size <= left:
            self._wanted = 0
            granted = size + (left - size) // GRANTED_SHARE
            self._log_room -= 2 * granted
            self._room -= 2 * granted
            self._granted = granted - size
            return False
        self._wanted = size
        self._granted = 0
        self._refused = True
        if not self._told:
            self._told = True
            log.warning("there is no room: writes are refused, deletes are not", **self._figures())
        return True

    @property
    def alarm(self) -> bool:
        """Whether the disk is full, or there still is no room for the last refused write."""
        return self.disk_full or (bool(self._wanted) and self._wanted > self._left())

    @property
    def fits_snapshot(self) -> bool:
        """Whether, by the last `look`, the disk has room for a snapshot of this member's own."""
        return self._room >= self._machine.own_snapshot_bytes

    def _left(self) -> int:
        """How many bytes a write may add; there is no room if it is 0 or less."""
        snapshot = max(0, self._machine.snapshot_bytes - self.snapshot_written)
        room = min(self._log_room - WAL_BYTES, self._room - RESERVE_BYTES - snapshot)
        room //= 2  # once in the write-ahead log, once in the database
        return min(room, self.limit - self._machine.stored_bytes) if self.limit else room

    def _figures(self) -> dict[str, int]:
        return {
            "stored": self._machine.stored_bytes,
            "quota": self.limit,
            "free": self._room,
            "needed": RESERVE_BYTES + self._machine.snapshot_bytes,
        }
