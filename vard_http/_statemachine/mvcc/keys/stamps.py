"""Packs what the key index needs to know about a row into one integer, its stamp.

| bits | content |
| --- | --- |
| 96 and up | the revision |
| 33 to 95 | the row's number |
| 1 to 32 | the size of its KeyValue, so that work can be bounded before anything is read |
| 0 | whether the row is a deletion |

Stamps therefore sort in the order in which their rows were created. They exist only in memory.

A row is the stored form of one change of one v3 key (rows.py).
"""

from bisect import bisect_right
from collections.abc import Iterable, Sequence
from itertools import accumulate
from typing import Final

REVISION_SHIFT: Final = 96
NUMBER_SHIFT: Final = 33
SIZE_SHIFT: Final = 1
_NUMBER_MASK: Final = (1 << 63) - 1
_SIZE_MASK: Final = (1 << 32) - 1
SIZE_BITS: Final = _SIZE_MASK << SIZE_SHIFT

DELETION: Final = 1
"""The deletion bit. Hot loops test it directly instead of calling `is_deletion`."""

ABSENT: Final = DELETION
"""The stamp of a key without a row. It reads as a deletion and sorts before all others."""


def stamp_of(revision: int, number: int, size: int = 0, deleted: bool = False) -> int:
    """Packs a stamp. Without a size, the result is the lowest stamp that the row can have."""
    # Joining the low parts first keeps the intermediate integers short.
    return revision << REVISION_SHIFT | (number << NUMBER_SHIFT | (size << SIZE_SHIFT | deleted))


def stamps_of(
    revisions: Iterable[int], numbers: Iterable[int], sizes: Iterable[int], deleted: Iterable[bool]
) -> list[int]:
    """Applies `stamp_of` to many rows, without a call for each."""
    return [
        revision << REVISION_SHIFT | (number << NUMBER_SHIFT | (size << SIZE_SHIFT | is_deleted))
        for revision, number, size, is_deleted in zip(
            revisions, numbers, sizes, deleted, strict=True
        )
    ]


def start_of(revision: int) -> int:
    """Returns a bound above all stamps of earlier revisions and below those of this one."""
    return revision << REVISION_SHIFT


def revision_of(stamp: int) -> int:
    return stamp >> REVISION_SHIFT


def number_of(stamp: int) -> int:
    return stamp >> NUMBER_SHIFT & _NUMBER_MASK


def numbers_of(stamps: Iterable[int]) -> list[int]:
    """Applies `number_of` to many stamps, without a call for each."""
    return [stamp >> NUMBER_SHIFT & _NUMBER_MASK for stamp in stamps]


def size_of(stamp: int) -> int:
    return stamp >> SIZE_SHIFT & _SIZE_MASK


def sizes_of(stamps: Iterable[int]) -> list[int]:
    """Applies `size_of` to many stamps, without a call for each."""
    return [(stamp & SIZE_BITS) >> SIZE_SHIFT for stamp in stamps]


def total_size(stamps: Iterable[int]) -> int:
    """Returns the sum of the stamps' sizes."""
    total = 0
    for stamp in stamps:
        total += stamp & SIZE_BITS
    return total >> SIZE_SHIFT


def is_deletion(stamp: int) -> int:
    return stamp & DELETION


def count_fitting(sizes: Sequence[int], max_bytes: int) -> int:
    """Returns how many leading `sizes` fit into `max_bytes` together, but at least one."""
    return max(1, bisect_right(list(accumulate(sizes)), max_bytes))
