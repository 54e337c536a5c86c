"""Decides which deleted keys stay for a day, in addition to the rest of the key history.

They may take twice as much as they ever took together while they were live. So a mass deletion
fits, while a queue keeps about two backlogs. This depends only on the rows, and survives a restart.
"""

import copy
import math
from array import array
from bisect import bisect_right, insort
from collections import deque
from collections.abc import Iterator
from heapq import heappop, heappush
from itertools import chain
from typing import Final, Self

import msgspec

from vard_http.statemachine.mvcc.keys.key_history import DeletionLimits
from vard_http.statemachine.mvcc.keys.key_index import Item
from vard_http.statemachine.mvcc.keys.stamps import (
    ABSENT,
    DELETION,
    number_of,
    revision_of,
    size_of,
)

DELETED_KEY_MEMORY_BYTES: Final = 500
"""The index takes this much for a deleted key with its two rows, besides the key's name."""

_PEAK_FACTOR: Final = 2
"""Keys that were restored can be deleted again, beside their first deletion."""

_LIFETIME_ROWS: Final = 8
"""A lifetime spans an update or an undo, but not all uses of a name that a queue reuses."""

_TOP_RANK: Final = 1000
"""A deletion's rank is the bit length of its lifetime, which is never this high."""


class DeletedRow(msgspec.Struct, order=True, gc=False):
    """Is the last value of a deleted key, or its deletion, which sorts right after that."""

    deleted_at: int
    key: bytes
    stamp: int
    item: Item

    @property
    def revision(self) -> int:
        """A compaction at this revision has made the row unreadable."""
        return self.deleted_at + (self.stamp & DELETION)


class _Peak:
    """Finds the most bytes that the deleted values took at one time.

    Each value reuses the space that the latest deletions before its write have freed. The space
    that all of them need in this way is their peak, as in the partitioning of intervals.
    """

    def __init__(self) -> None:
        self.size = 0
        self._freed_at = array("q")
        self._freed_bytes = array("q")

    def add(self, written_at: int, deleted_at: int, size: int) -> None:
        """Counts a value. They must come in the order of their deletion."""
        freed_at, freed_bytes = self._freed_at, self._freed_bytes
        missing = size
        start = end = bisect_right(freed_at, written_at)
        while start and freed_bytes[start - 1] <= missing:
            start -= 1
            missing -= freed_bytes[start]
        del freed_at[start:end], freed_bytes[start:end]
        if start:
            freed_bytes[start - 1] -= missing
        else:
            self.size += missing
        if freed_at and freed_at[-1] == deleted_at:
            freed_bytes[-1] += size
        else:
            freed_at.append(deleted_at)
            freed_bytes.append(size)

    def forget(self, revision: int) -> None:
        """Stops counting the values that were deleted up to `revision`."""
        if end := bisect_right(self._freed_at, revision):
            self.size -= sum(self._freed_bytes[:end])
            del self._freed_at[:end], self._freed_bytes[:end]


def _lifetime(value: DeletedRow) -> int:
    """Returns how many changes the store saw during a key's last few rows, up to its deletion."""
    item = value.item
    first = value.stamp
    for _ in range(_LIFETIME_ROWS):
        if (earlier := item.before(first)) == ABSENT:
            break
        first = earlier
    return number_of(item.after(value.stamp) or value.stamp) - number_of(first)


class _OpenDeletion(msgspec.Struct):
    """A deletion that may get further rows."""

    rows: list[DeletedRow] = msgspec.field(default_factory=list)
    size: int = 0
    written_at: float = math.inf
    """The revision of its oldest value."""
    lifetime: int = 0
    """The longest of its keys' lifetimes."""


class ProtectedRows:
    """Holds the rows of recently deleted keys, those of each revision in one heap.

    Beyond the budget, the deletions with the shortest lifetime go first, as those of a queue do.
    The latest *large* one, of half the peak or more, goes last. If it repeats the large one before
    it, as a queue's batches do, that one goes first.
    """

    def __init__(self) -> None:
        self._open: dict[int, _OpenDeletion] = {}
        self._by_rank: dict[int, deque[list[DeletedRow]]] = {}
        """The complete deletions of each rank, in their order."""
        self._rank_of_top = _TOP_RANK
        """The deletion with _TOP_RANK gets this rank when another takes its place."""
        self._oldest: float = math.inf
        """No deletion here has an earlier revision."""
        self._peak = _Peak()
        self._count = 0
        self._memory_bytes = 0
        self.value_bytes = 0
        self.row_bytes = 0

    def __len__(self) -> int:
        return self._count

    def __iter__(self) -> Iterator[DeletedRow]:
        open_rows = (deletion.rows for deletion in self._open.values())
        return chain.from_iterable(chain(*self._by_rank.values(), open_rows))

    def copy(self) -> Self:
        other = copy.copy(self)
        other._open = {
            revision: msgspec.structs.replace(deletion, rows=deletion.rows.copy())
            for revision, deletion in self._open.items()
        }
        other._by_rank = {rank: deque(map(list, heaps)) for rank, heaps in self._by_rank.items()}
        other._peak = copy.deepcopy(self._peak)
        return other

    def add(self, row: DeletedRow) -> None:
        """Adds a row. They must come in the order in which compactions free them."""
        if row.deleted_at not in self._open:
            self.complete(row.revision)
            self._open[row.deleted_at] = _OpenDeletion()
        self._oldest = min(self._oldest, row.deleted_at)
        deletion = self._open[row.deleted_at]
        heappush(deletion.rows, row)
        self._account(row, 1)
        if not row.stamp & DELETION:
            deletion.lifetime = max(deletion.lifetime, _lifetime(row))
            deletion.written_at = min(deletion.written_at, revision_of(row.stamp))
            deletion.size += size_of(row.stamp)
            self._peak.add(revision_of(row.stamp), row.deleted_at, size_of(row.stamp))

    def complete(self, next_revision: float) -> None:
        """Ranks the deletions that are whole, given the `revision` of the next row to come."""
        while self._open and (revision := min(self._open)) + 1 < next_revision:
            deletion = self._open.pop(revision)
            if deletion.rows:
                self._rank(deletion)

    def _rank(self, deletion: _OpenDeletion) -> None:
        rank = deletion.lifetime.bit_length()
        if 2 * deletion.size >= self._peak.size:
            for rows in self._by_rank.pop(_TOP_RANK, ()):
                repeats = rank == self._rank_of_top and rows[0].deleted_at <= deletion.written_at
                both_fit = self.value_bytes <= _PEAK_FACTOR * self._peak.size
                former_rank = 0 if repeats and not both_fit else self._rank_of_top
                insort(self._by_rank.setdefault(former_rank, deque()), rows)
            self._rank_of_top = rank
            rank = _TOP_RANK
        self._by_rank.setdefault(rank, deque()).append(deletion.rows)

    def take_excess(self, limits: DeletionLimits, unprotected: int) -> DeletedRow | None:
        """Removes a row beyond the limits, or one deleted up to the revision `unprotected`."""
        if self._oldest <= unprotected:
            for rank, rows in self._candidates():
                if rows[0].deleted_at <= unprotected:
                    return self._take(rank, rows)
            self._oldest = unprotected + 1
            self._peak.forget(unprotected)
        if not self._count:
            return None
        rank, rows = next(self._candidates())
        ranked_bytes = self.value_bytes - sum(deletion.size for deletion in self._open.values())
        fits = limits.max_bytes and limits.holds(self.value_bytes, self._memory_bytes)
        # The row of a deletion follows its value, because it keeps the key in memory.
        if rows[0].stamp & DELETION or not fits or ranked_bytes > _PEAK_FACTOR * self._peak.size:
            return self._take(rank, rows)
        return None

    def _candidates(self) -> Iterator[tuple[int | None, list[DeletedRow]]]:
        """Yields the oldest deletion of each rank, and the open ones, as they are to leave."""
        for rank in sorted(self._by_rank):
            yield rank, self._by_rank[rank][0]
        yield from ((None, deletion.rows) for deletion in self._open.values() if deletion.rows)

    def _take(self, rank: int | None, rows: list[DeletedRow]) -> DeletedRow:
        row = heappop(rows)
        self._account(row, -1)
        if rank is not None and not rows:
            self._by_rank[rank].popleft()
            if not self._by_rank[rank]:
                del self._by_rank[rank]
        return row

    def _account(self, row: DeletedRow, sign: int) -> None:
        """The value counts for both rows, since those of a large deletion come after all values."""
        size = sign * size_of(row.stamp)
        self._count += sign
        self.row_bytes += size
        if not row.stamp & DELETION:
            self.value_bytes += size
            self._memory_bytes += sign * (DELETED_KEY_MEMORY_BYTES + len(row.key))
