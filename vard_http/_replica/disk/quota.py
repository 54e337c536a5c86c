"""Rejects writes that would exceed the quota or fill the disk (etcd's NOSPACE)."""

import os
from collections.abc import Callable
from typing import Final

from vard_http._replica.disk.old_backups import OldBackups
from vard_http._replica.write_limits import Verdict, judge_write
from vard_http._statemachine import Machine
from vard_http._storage import FreeSpace
from vard_http._util.logger import Logger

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

DISK_COPIES: Final = 2
"""Every byte is written twice: to the write-ahead log, and then to the database."""


def free_bytes(directory: str) -> int:
    """Returns how many bytes an unprivileged process can still write below `directory`."""
    try:
        stats = os.statvfs(directory)
    except FileNotFoundError, NotADirectoryError:
        # The member outlives the deletion of its directory, so that its data can be saved.
        return free_bytes(os.path.dirname(os.path.abspath(directory)))
    return stats.f_bavail * stats.f_frsize


class Quota:
    """Measures the space, and lets `judge_write` decide on a write before it is proposed.

    There are two limits. The first is `limit` bytes of stored data, as counted by the state
    machine; 0 disables it. The second is the disk, which must keep enough space for the log and for
    a whole snapshot. A full disk stops all writes, so rejecting writes earlier keeps deletes
    possible.

    `free` returns the free bytes of the disk. `space` returns how much the storage can write into
    the files that it already has. `in_flight` returns the size of this member's unapplied writes.
    """

    def __init__(
        self,
        machine: Machine,
        limit: int,
        free: Callable[[], int],
        space: Callable[[], FreeSpace],
        in_flight: Callable[[], int] = lambda: 0,
    ) -> None:
        self.limit = limit
        self.low_on_space = False
        """True if writes will soon be rejected unless compacting the log frees space."""
        self.disk_full = False
        """True from a write that failed on a full disk until the next successful write."""
        self.free_bytes = free
        self.free_page_bytes = 0
        """The database had this much unused space at the last `refresh`."""
        self._machine = machine
        self._space = space
        self._in_flight = in_flight
        self.disk_room_bytes = 0
        """Writes could add this many bytes to the disk when that was last calculated."""
        self.expendable_bytes = 0
        """This much of the state is deleted keys, which the history drops before the disk fills."""
        self.old_backups = OldBackups()
        self._disk_credit_bytes = 0
        """Later writes may add this many bytes without a new calculation of the free space."""
        self._limit_credit_bytes = 0
        self.snapshot_written = 0
        """The snapshot in progress has already used this many of the bytes reserved for it."""
        self._rejected_for_disk_bytes = 0
        self._rejected_for_limit_bytes = 0
        self._rejected_since_refresh = False
        self._warned = False
        self.refresh()

    def refresh(self) -> None:
        """Measures the free space again. Nothing else may use the storage during the call."""
        pages, log_bytes = self._space()
        self.free_page_bytes = pages
        self.measured_free_bytes = self.free_bytes()
        self._wal_space_bytes = self.measured_free_bytes + log_bytes
        self._total_space_bytes = self._wal_space_bytes + pages
        self._accepted_bytes = self._in_flight()
        """The measured space may not reflect this much data yet."""
        self.disk_room_bytes = self._disk_capacity() - self._accepted_bytes
        self.low_on_space = (
            self._total_space_bytes - self._machine.snapshot_bytes < 2 * RESERVE_BYTES
        )
        if self._warned and not (self._rejected_since_refresh or self.alarm):
            self._warned = False
            log.info("space is available again: accepting writes", **self._log_fields())
        self._rejected_since_refresh = False
        self._disk_credit_bytes = 0
        self._limit_credit_bytes = 0

    def rejects(self, size: int) -> bool:
        """Returns whether a write that adds up to `size` bytes must be rejected. 0 always fits."""
        if size <= self._limit_credit_bytes:
            self._limit_credit_bytes -= size
        elif self.limit:
            used = self._machine.stored_bytes + self._in_flight()
            if judge_write(self.limit, used, growth=size) is Verdict.FULL:
                self._limit_credit_bytes = 0
                self._rejected_for_limit_bytes = size
                self._note_rejection()
                return True
            self._rejected_for_limit_bytes = 0
            self._limit_credit_bytes = (self.limit - used - size) // CREDIT_DIVISOR
        return self.rejects_for_disk(size)

    def rejects_for_disk(self, size: int) -> bool:
        """Works like `rejects` for data that `limit` does not count, because it has its own."""
        if self.disk_full:
            return size > 0
        if size <= self._disk_credit_bytes:
            self._disk_credit_bytes -= size
            return False
        self.disk_room_bytes = self._disk_capacity() - self._accepted_bytes
        if self._exceeds_disk(size):
            self._disk_credit_bytes = 0
            self._rejected_for_disk_bytes = size
            self._note_rejection()
            return True
        self._rejected_for_disk_bytes = 0
        self._disk_credit_bytes = (self.disk_room_bytes - size) // CREDIT_DIVISOR
        self._accepted_bytes += size + self._disk_credit_bytes
        return False

    def _note_rejection(self) -> None:
        self._rejected_since_refresh = True
        if not self._warned:
            self._warned = True
            log.warning("out of space: rejecting writes, except deletes", **self._log_fields())

    @property
    def alarm(self) -> bool:
        """Returns whether the disk is full, or the last rejected write still would not fit."""
        size = self._rejected_for_disk_bytes
        return self.disk_full or (size > 0 and self._exceeds_disk(size)) or self.is_at_limit

    @property
    def is_at_limit(self) -> bool:
        """Returns whether `limit`, rather than the disk, is the cause of the alarm."""
        size = self._rejected_for_limit_bytes
        verdict = judge_write(self.limit, self._machine.stored_bytes, growth=size)
        return self.limit > 0 and size > 0 and verdict is Verdict.FULL

    @property
    def fits_snapshot(self) -> bool:
        """Returns whether the disk had space for a local snapshot at the last `refresh`."""
        return self._total_space_bytes >= self._machine.own_snapshot_bytes

    @property
    def snapshot_room_bytes(self) -> int:
        """Returns how much the disk could take of a leader's snapshot, at the last `refresh`."""
        return max(0, self._total_space_bytes - RESERVE_BYTES)

    @property
    def room_beside_expendable_bytes(self) -> int:
        """Returns how many bytes writes may add before the expendable data has to go."""
        snapshot_bytes = self._machine.snapshot_bytes - self.expendable_bytes
        return self._capacity_beside(snapshot_bytes) - self._accepted_bytes

    def _exceeds_disk(self, size: int) -> bool:
        return judge_write(self._disk_capacity(), self._accepted_bytes, growth=size) is Verdict.FULL

    def _disk_capacity(self) -> int:
        """Returns how many bytes writes may add after the last `refresh`. It can be negative.

        Writes can outrun the dropping of expendable data. So that needs no room for a copy, and the
        space that it takes counts as room for a copy of the rest.
        """
        needed = self._machine.snapshot_bytes
        if self.expendable_bytes:
            needed = max(self._machine.own_snapshot_bytes, needed - 2 * self.expendable_bytes)
        return self._capacity_beside(needed)

    def _capacity_beside(self, snapshot_bytes: int) -> int:
        snapshot = max(0, snapshot_bytes - self.snapshot_written)
        available = min(
            self._wal_space_bytes - WAL_RESERVE_BYTES,
            self._total_space_bytes - RESERVE_BYTES - snapshot,
        )
        return available // DISK_COPIES

    def _log_fields(self) -> dict[str, int]:
        return {
            "stored": self._machine.stored_bytes,
            "quota": self.limit,
            "free": self._total_space_bytes,
            "needed": RESERVE_BYTES + self._machine.snapshot_bytes,
        }
