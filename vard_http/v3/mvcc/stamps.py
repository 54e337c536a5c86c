"""A stamp is what the index knows of a row, packed into one integer.

| bits | what |
| --- | --- |
| from 96 on | the revision |
| 33 to 95 | the row's number |
| 1 to 32 | the bytes of its KeyValue, so that work can be bounded before anything is read |
| 0 | whether the row is a deletion |

Stamps therefore sort in the order in which their rows were made. They exist in memory only.
"""

from bisect import bisect_right
from collections.abc import Sequence
from itertools import accumulate
from typing import Final

REVISION_SHIFT: Final = 96
NUMBER_SHIFT: Final = 33
_NUMBER_MASK: Final = (1 << 63) - 1
_SIZE_MASK: Final = (1 << 32) - 1

DELETION: Final = 1
"""The bit of a deletion, for loops over all keys, in which a call would show."""

ABSENT: Final = DELETION
"""The stamp of a key without a row: it reads as a deletion, and sorts before all others."""


def stamp_of(revision: int, number: int, size: int = 0, deleted: bool = False) -> int:
    """Pack a stamp. Without a size it is the lowest that the row can have."""
    return revision << REVISION_SHIFT | number << NUMBER_SHIFT | size << 1 | deleted


def start_of(revision: int) -> int:
    """Return a bound above all stamps of earlier revisions, and below those of this one."""
    return revision << REVISION_SHIFT


def revision_of(stamp: int) -> int:
    return stamp >> REVISION_SHIFT


def number_of(stamp: int) -> int:
    return stamp >> NUMBER_SHIFT & _NUMBER_MASK


def size_of(stamp: int) -> int:
    return stamp >> 1 & _SIZE_MASK


def is_deletion(stamp: int) -> int:
    return stamp & DELETION


def count_fitting(sizes: Sequence[int], max_bytes: int) -> int:
    """Count the first of `sizes` that fit into `max_bytes`; one does in any case."""
    return max(1, bisect_right(list(accumulate(sizes)), max_bytes))
