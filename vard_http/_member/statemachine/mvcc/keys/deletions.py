"""Decides which deleted keys stay for a day, in addition to the rest of the key history.

The budget follows their *peak*, the most bytes that they took at one time while they were live.
So a mass deletion fits, while a queue keeps a few backlogs. A restart finds the peak in the rows.

| deletions | may take | beyond that |
| --- | --- | --- |
| the latest | the peak | The oldest counts as an earlier one. |
| the earlier ones of a directory | twice its own peak | The key that lived shortest leaves. |
| all earlier ones | four times the peak | The key that lived shortest leaves. |

Four peaks hold two directories that use up their budgets, such as a queue's and an accident's.
"""

import copy
from collections import defaultdict
from collections.abc import Iterator, Sequence
from heapq import heappop, heappush
from itertools import chain
from typing import Final, Self

from vard_http._member.statemachine.mvcc.keys.deletion_gaps import directory_of
from vard_http._member.statemachine.mvcc.keys.key_history import DeletionLimits
from vard_http._member.statemachine.mvcc.keys.peak import Peak
from vard_http._member.statemachine.mvcc.keys.ranked_rows import DeletedRow, RankedRows
from vard_http._member.statemachine.mvcc.keys.stamps import (
    DELETION,
    number_of,
    revision_of,
    size_of,
)

DELETED_KEY_MEMORY_BYTES: Final = 500
"""The index takes this much for a deleted key with its two rows, besides the key's name."""

_DIRECTORY_PEAKS: Final = 2
_STORE_PEAKS: Final = 2 * _DIRECTORY_PEAKS


def _rank_of(value: DeletedRow) -> int:
    """Returns the bit length of a key's lifetime, so that similar ones leave in their order.

    It counts the store's changes since the last write, and revisions before that. Revisions alone
    would make keys that a few large transactions have created look as short-lived as a lock.
    """
    changes = number_of(value.item.after(value.stamp) or value.stamp) - number_of(value.stamp)
    return (revision_of(value.stamp) - value.created_at + changes).bit_length()


class ProtectedRows:
    """Holds the rows of recently deleted keys, and gives up those that exceed the budget."""

    def __init__(self) -> None:
        self._latest: list[DeletedRow] = []
        """A heap of the latest deletions."""
        self._ranks: dict[int, int] = {}
        """The highest rank in each of their revisions. It counts for all keys of that request."""
        self._earlier = RankedRows()
        self._grown_directory = 0
        """The last row that `_earlier` has got belongs to this directory."""
        self._peak = Peak()
        self._directory_peaks: defaultdict[int, Peak] = defaultdict(Peak)
        self._unprotected = 0
        self._count = 0
        self._memory_bytes = 0
        self.value_bytes = 0
        self.row_bytes = 0

    def __len__(self) -> int:
        return self._count

    def __iter__(self) -> Iterator[DeletedRow]:
        return chain(self._earlier, self._latest)

    def copy(self) -> Self:
        other = copy.copy(self)
        other._latest = self._latest.copy()
        other._ranks = self._ranks.copy()
        other._earlier = self._earlier.copy()
        other._peak = self._peak.copy()
        peaks = {directory: peak.copy() for directory, peak in self._directory_peaks.items()}
        other._directory_peaks = defaultdict(Peak, peaks)
        return other

    def add(self, row: DeletedRow) -> None:
        """Adds a row. They must come in the order in which compactions free them."""
        heappush(self._latest, row)
        self._account(row, 1)
        if row.deleted_at > self._unprotected and not row.stamp & DELETION:
            self._ranks[row.deleted_at] = max(_rank_of(row), self._ranks.get(row.deleted_at, 0))
            for peak in self._peak, self._directory_peaks[directory_of(row.key)]:
                peak.add(row.created_at, row.deleted_at, size_of(row.stamp))

    def trim(self, limits: DeletionLimits, unprotected: int) -> Sequence[DeletedRow] | None:
        """Takes one small step toward the budget, and returns the rows that leave in it, if any.

        Returns None once all rows fit, and none was deleted up to the revision `unprotected`.
        """
        if unprotected != self._unprotected:
            self._unprotected = unprotected
            self._earlier.expire(unprotected)
            for peak in self._peak, *self._directory_peaks.values():
                peak.forget(unprotected)
        if not self._count:
            return None
        rows = self._earlier.pop_expired() or self._pop_excess(limits)
        for row in rows or ():
            self._account(row, -1)
        return rows

    def _pop_excess(self, limits: DeletionLimits) -> Sequence[DeletedRow] | None:
        earlier = self._earlier
        directory = self._grown_directory
        if earlier.bytes_in(directory) > _DIRECTORY_PEAKS * self._directory_peaks[directory].size:
            return earlier.pop_lowest(directory)
        fits = limits.max_bytes > 0 and limits.holds(self.value_bytes, self._memory_bytes)
        if self._latest and not (fits and self._is_latest(self._latest[0])):
            return self._rank_oldest(has_room=fits)
        if not fits or earlier.value_bytes > _STORE_PEAKS * self._peak.size:
            return earlier.pop_lowest()
        return None

    def _is_latest(self, oldest: DeletedRow) -> bool:
        """Returns whether the first row of the heap stays. That of a deletion follows its value."""
        fits = self.value_bytes - self._earlier.value_bytes <= self._peak.size
        return fits and oldest.deleted_at > self._unprotected and not oldest.stamp & DELETION

    def _rank_oldest(self, has_room: bool) -> Sequence[DeletedRow]:
        """Moves a row from the latest deletions to the earlier ones. Returns those that leave."""
        row = heappop(self._latest)
        rank = self._ranks.get(row.deleted_at, 0)
        if not self._latest or self._latest[0].deleted_at > row.deleted_at:
            self._ranks.pop(row.deleted_at, None)
        if row.deleted_at <= self._unprotected:
            return [row]
        self._grown_directory = directory_of(row.key)
        return self._earlier.add(row, self._grown_directory, rank, keeps_previous=has_room)

    def _account(self, row: DeletedRow, sign: int) -> None:
        """Updates the sums. A value has the memory of both rows, as the other can come later."""
        size = sign * size_of(row.stamp)
        self._count += sign
        self.row_bytes += size
        if not row.stamp & DELETION:
            self.value_bytes += size
            self._memory_bytes += sign * (DELETED_KEY_MEMORY_BYTES + len(row.key))
