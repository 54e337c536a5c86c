"""Decides whether a write fits onto the disk, into the quota, or into the memory for keys.

A write must fit into all three capacities. A *level* is a share of one. The *live* level counts
what is stored. The *held* level adds the deleted v3 keys that are still in the index, and applies
only to the memory. A write is rejected at its live level. At its held level it has to wait for a
compaction, or is rejected if its API cannot wait.

| capacity and write                                          | live level | held level |
| ----------------------------------------------------------- | ---------- | ---------- |
| the disk's free space, less the reserves of `disk/quota.py` |            |            |
|     any write that adds bytes                               | 1.0        |            |
| the quota, in v2 and in v3's alarm mode                     |            |            |
|     any write that adds bytes; in v3 it raises NOSPACE      | 1.0        |            |
|     disarming that alarm with --auto-disarm-nospace         | 0.9        |            |
| the memory, in v2 and in v3's alarm mode                    |            |            |
|     a new key                                               | 1.0        | 1.125      |
|     a larger v2 value, or a lease                           | 1.1        | 1.15       |
| the quota and the memory, in v3's recover mode              |            |            |
|     a new key or a larger value, in a prefix at fault       | 1.0        | 1.125      |
|     a new key in a prefix that may be at fault              | 1.05       | 1.125      |
|     a new key or a larger value, in any other prefix        | 1.1        | 1.125      |
|     a value that grows by little                            | 1.2        |            |
|     a lease, or a key that looks like a lock                | 1.3        | 1.15       |
| the memory, when applying what other members have accepted  |            | 1.16       |

In the recover mode, the held level stops only new keys and leases, and the quota does not count old
revisions, which are compacted instead. `key_memory` measures the memory, and
`_api/v3/backend/quota_recovery/` finds the prefixes at fault.
"""

import math
from enum import Enum, auto
from typing import Final

RESERVE: Final = 0.1
"""This share of the capacity lies between two live levels, and old values may always take it."""

DISARM_LEVEL: Final = 0.9
"""It is below the level that raises the alarm, so that the alarm does not flap."""

FULL_LEVEL: Final = 1.0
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
    live_level: float = FULL_LEVEL,
    deleted: int = 0,
    held_level: float = HELD_LEVEL,
) -> Verdict:
    """Returns whether a write fits, given the bytes of the `live` and of the `deleted` keys.

    The default `growth` lets a write pass while there is any room at all. The `capacity` of a
    nearly full disk can be negative.
    """
    if deleted and not room_beside_deleted(capacity, live, deleted, held_level):
        return Verdict.NEEDS_COMPACTION
    return Verdict.FULL if live + growth > live_level * capacity else Verdict.FITS


def room_beside_deleted(capacity: int, live: int, deleted: int, held_level: float) -> int:
    """Returns how much new keys may take before deleted ones have to be freed, or 0."""
    room = round(held_level * capacity) - live - deleted
    return max(0, room, math.ceil(MIN_DELETED_SHARE * capacity) - deleted)
