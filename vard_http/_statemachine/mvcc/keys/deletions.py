"""Keeps the values of deleted keys for a day, in addition to the rest of the key history.

They may take as much as the live keys took at their peak in that day, plus a margin. That holds for
their bytes and for their memory. So a mass deletion fits. Beyond either limit, the oldest go first.
"""

import copy
from collections.abc import Iterable, Iterator
from heapq import heappop, heappush
from typing import Final, Self

import msgspec

from vard_http._statemachine.key_history import DeletionLimits
from vard_http._statemachine.mvcc.keys.key_index import Item
from vard_http._statemachine.mvcc.keys.peak import Peak
from vard_http._statemachine.mvcc.keys.stamps import DELETION, revision_of, size_of

DELETED_KEY_MEMORY_BYTES: Final = 350
"""A deleted key with its two rows takes this much in the key history, besides the key's name."""

MEMORY_MARGIN_BYTES: Final = 30 << 20
"""Deleted keys may take this much more memory than it takes to keep all keys of the peak."""


class DeletedRow(msgspec.Struct, order=True, gc=False):
    """Is the last value of a deleted key, or its deletion, which sorts right after that."""

    deletion: int
    """The stamp of the deletion."""
    stamp: int
    item: Item

    @property
    def deleted_at(self) -> int:
        return revision_of(self.deletion)

    @property
    def revision(self) -> int:
        """A compaction at this revision has made the row unreadable."""
        return revision_of(self.deletion) + (self.stamp & DELETION)


class DeletionBudget:
    """Derives the limits of deleted keys from the peak of the live keys."""

    def __init__(self) -> None:
        self._bytes = Peak()
        self._memory = Peak()

    def record_live(self, revision: int, size: int, keys: int, key_bytes: int) -> None:
        """Records the bytes of the live rows, their number, and the total length of their keys."""
        self._bytes.record(size, revision)
        self._memory.record(keys * DELETED_KEY_MEMORY_BYTES + key_bytes, revision)

    def estimate(
        self, deletions: Iterable[tuple[Item, int]], size: int, keys: int, key_bytes: int
    ) -> None:
        """Records what may have been live before each of the stored `deletions`, after a start.

        They are items with stamps, newest first. The other arguments describe the keys that are
        live after them, which count as if they had always been.
        """
        values: list[tuple[int, int]] = []  # A heap of negated stamps, with their keys' lengths.
        samples = []
        for item, deletion in deletions:
            if (value := item.before(deletion)) & DELETION:
                continue
            while values and -values[0][0] > deletion:  # That value was written later.
                negated, length = heappop(values)
                size -= size_of(-negated)
                key_bytes -= length
            heappush(values, (-value, len(item.key)))
            size += size_of(value)
            key_bytes += len(item.key)
            samples.append((revision_of(deletion), size, keys + len(values), key_bytes))
        for sample in reversed(samples):
            self.record_live(*sample)

    def forget(self, revision: int) -> None:
        """Forgets what was live up to `revision`."""
        self._bytes.forget(revision)
        self._memory.forget(revision)

    def apply_to(self, limits: DeletionLimits) -> DeletionLimits:
        """Returns `limits`, lowered to what the peak allows if they have a margin."""
        if limits.margin_bytes is None:
            return limits
        return DeletionLimits(
            min(limits.max_bytes, self._bytes.size + limits.margin_bytes),
            min(limits.max_memory_bytes, self._memory.size + MEMORY_MARGIN_BYTES),
        )


class ProtectedRows:
    """Holds the rows of recently deleted keys, and gives up the oldest beyond the limits."""

    def __init__(self) -> None:
        self._rows: list[DeletedRow] = []
        """A heap, because a compaction frees all values of a revision before their deletions."""
        self.memory_bytes = 0
        self.value_bytes = 0
        self.row_bytes = 0

    def __len__(self) -> int:
        return len(self._rows)

    def __iter__(self) -> Iterator[DeletedRow]:
        return iter(self._rows)

    def copy(self) -> Self:
        other = copy.copy(self)
        other._rows = self._rows.copy()
        return other

    def add(self, row: DeletedRow) -> None:
        """Adds a row. A value must come before its deletion."""
        heappush(self._rows, row)
        self._account(row, 1)

    def pop_excess(self, limits: DeletionLimits, unprotected: int) -> DeletedRow | None:
        """Removes and returns the oldest row, unless all may stay.

        Keys that were deleted up to the revision `unprotected` are too old to stay.
        """
        if not self._rows:
            return None
        oldest = self._rows[0]
        # A deletion is the oldest row only once its value has left.
        is_wanted = not oldest.stamp & DELETION and oldest.deleted_at > unprotected
        if is_wanted and limits.holds(self.value_bytes, self.memory_bytes):
            return None
        self._account(oldest, -1)
        return heappop(self._rows)

    def _account(self, row: DeletedRow, sign: int) -> None:
        """Updates the sums. A value has the memory of both rows, as the other can come later."""
        size = sign * size_of(row.stamp)
        self.row_bytes += size
        if not row.stamp & DELETION:
            self.value_bytes += size
            self.memory_bytes += sign * (DELETED_KEY_MEMORY_BYTES + len(row.item.key))
