"""Decides when a full store compacts. `_replica/write_limits.py` decides which writes it rejects.

Only live data can make a write fail, and only old revisions can cause a compaction. A *level* is
the live data's share of a capacity, so the reserve begins at 1.
"""

from enum import StrEnum
from typing import Final, NamedTuple

from vard_http._replica.write_limits import RESERVE

SMALL_BYTES: Final = 1024
"""A lock has at most this size, and an update of about the same size adds at most this much."""


class Resource(StrEnum):
    QUOTA = "quota"
    MEMORY = "memory"


class Usage(NamedTuple):
    """Holds the bytes of one resource that live data and old values take.

    Deleting a key moves its bytes from the first to the second.
    """

    capacity: int
    live: int
    old: int

    @property
    def level(self) -> float:
        return self.live / self.capacity

    @property
    def needs_backpressure(self) -> bool:
        """Returns whether writes are so far ahead of the compactions that they have to wait."""
        return self.old > self.capacity and self.live + self.old > 2 * self.capacity


class Put(NamedTuple):
    """Describes a put by its key and its stored sizes. `old_size` is 0 for a new key."""

    key: bytes
    old_size: int
    new_size: int
    lease: int = 0


def is_lock(size: int, lease: int) -> bool:
    """Returns whether a key looks like that of a lock or an election."""
    return lease != 0 and size <= SMALL_BYTES


def bytes_to_compact(usage: Usage, baseline: float) -> float:
    """Returns how many bytes of old values to free, or 0 if no compaction is due.

    `baseline` is the live data, plus the keys of a mass deletion that is still readable.
    Old values get a reserve on top of it, or a full store would compact after each write. Half of
    that stays, so a compaction reaches a deletion only once this much has been written after it.
    """
    used = usage.live + usage.old
    reserve = RESERVE * usage.capacity
    baseline = max(usage.live, baseline)
    if used <= max(usage.capacity, baseline + reserve):
        return 0
    return used - max(usage.capacity - reserve, baseline + reserve / 2)
