"""Decides whether a write fits into the quota, or into the memory for keys.

A *level* is a share of that capacity. The *live* level counts the current keys and leases. The
*held* level adds the deleted v3 keys that are still in the index, and applies only to the memory.
A write is rejected at its live level. At its held level it has to wait for a compaction, or is
rejected if its API cannot wait.

| write                                                       | live level | held level |
| ----------------------------------------------------------- | ---------- | ---------- |
| v2, and the memory in v3's alarm mode                       |            |            |
|     a new key                                               | 1.0        | 1.125      |
|     a larger v2 value, or a lease                           | 1.1        | 1.15       |
| v3 with --quota-mode=recover                                |            |            |
|     a new key or a larger value, in a prefix at fault       | 1.0        | 1.125      |
|     a new key in a prefix that may be at fault              | 1.05       | 1.125      |
|     a new key or a larger value, in any other prefix        | 1.1        | 1.125      |
|     a value that grows by little                            | 1.2        |            |
|     a lease, or a key that looks like a lock                | 1.3        | 1.15       |
| applying what other members have accepted                   |            | 1.16       |

In the recover mode, the held level stops only new keys and leases. `key_memory` measures the
memory, and `_api/v3/backend/quota_recovery/` finds the prefixes at fault. The disk's free space
(`disk/quota.py`) and etcd's NOSPACE alarm have no levels: either a write's bytes fit, or not.
"""

import math
from enum import Enum, auto
from typing import Final

RESERVE: Final = 0.1
"""This share of the capacity lies between two live levels, and old values may always take it."""

AT_FAULT_LEVEL: Final = 1.0
SUSPECT_LEVEL: Final = 1 + RESERVE / 2
RESERVE_LEVEL: Final = 1 + RESERVE
UPDATE_LEVEL: Final = 1 + 2 * RESERVE
LOCK_LEVEL: Final = 1 + 3 * RESERVE

HELD_LEVEL: Final = 1.125
"""It is a little above the level at which --quota-mode=recover compacts a deletion of all keys, so
that only a client which outruns that compaction has to wait."""

HELD_LOCK_LEVEL: Final = 1.15
"""Leases and locks need not wait behind a client whose new keys have reached HELD_LEVEL."""

HELD_APPLY_LEVEL: Final = 1.16
"""It is above the levels at which writes stop, so a member that keeps up rarely reaches it."""

MIN_DELETED_SHARE: Final = 0.05
"""Less than this share in deleted keys stops no write, as freeing them would make little room."""


class Verdict(Enum):
    FITS = auto()
    NEEDS_COMPACTION = auto()
    FULL = auto()


def judge_write(
    capacity: int,
    live: int,
    *,
    growth: int = 1,
    live_level: float = math.inf,
    deleted: int = 0,
    held_level: float = HELD_LEVEL,
) -> Verdict:
    """Returns whether a write fits, given the bytes of the `live` and of the `deleted` keys.

    The default `growth` lets a write pass while there is any room at all.
    """
    if not room_beside_deleted(capacity, live, deleted, held_level):
        return Verdict.NEEDS_COMPACTION
    return Verdict.FULL if (live + growth) / capacity > live_level else Verdict.FITS


def room_beside_deleted(capacity: int, live: int, deleted: int, held_level: float) -> int:
    """Returns how much new keys may take before deleted ones have to be freed, or 0."""
    room = round(held_level * capacity) - live - deleted
    return max(0, room, math.ceil(MIN_DELETED_SHARE * capacity) - deleted)
