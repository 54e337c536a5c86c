"""A queue of obsolete rows that needs no object for each of them.

Deleting a key makes two rows obsolete. With an object for each, deleting all keys would take much
more memory than the keys did.
"""

from collections import deque
from collections.abc import Iterator, Sequence
from itertools import islice
from typing import Self

import msgspec

from vard_http._statemachine.mvcc.keys.deletions import DeletedRow
from vard_http._statemachine.mvcc.keys.key_index import Item
from vard_http._statemachine.mvcc.keys.stamps import DELETION, REVISION_SHIFT


class ObsoleteRow(msgspec.Struct, gc=False):
    """Identifies a row of `item`. A compaction at `revision` or later makes it unreadable."""

    revision: int
    item: Item
    stamp: int

    @property
    def changed_at(self) -> int:
        """Returns the revision of the change that made the row obsolete."""
        return self.revision - (self.stamp & DELETION)

    @property
    def belongs_to_deletion(self) -> bool:
        """Returns whether this is a deletion, or the value that one has removed."""
        return bool((self.stamp | (self.item.after(self.stamp) or 0)) & DELETION)

    def as_deleted(self) -> DeletedRow:
        deletion = self.stamp if self.stamp & DELETION else self.item.after(self.stamp)
        return DeletedRow(deletion or self.stamp, self.stamp, self.item)


def obsolete_row(item: Item, stamp: int) -> ObsoleteRow:
    """Describes a row that `item` still has, and that is a deletion or has a successor."""
    # A watch needs all rows of its first revision, so no compaction frees one of its own revision.
    revision = (stamp >> REVISION_SHIFT) + 1
    if not stamp & DELETION:
        revision = max(revision, (item.after(stamp) or 0) >> REVISION_SHIFT)
    return ObsoleteRow(revision, item, stamp)


class RowQueue:
    """Holds obsolete rows in the order of their `revision`. None of them may be dropped."""

    def __init__(self) -> None:
        # These are public, so that a put can append to both without a call.
        self.items: deque[Item] = deque()
        self.stamps: deque[int] = deque()

    def __len__(self) -> int:
        return len(self.stamps)

    def __iter__(self) -> Iterator[ObsoleteRow]:
        return map(obsolete_row, self.items, self.stamps, strict=True)

    def __reversed__(self) -> Iterator[ObsoleteRow]:
        return map(obsolete_row, reversed(self.items), reversed(self.stamps), strict=True)

    def copy(self) -> Self:
        other = type(self)()
        other.items += self.items
        other.stamps += self.stamps
        return other

    def extend(self, rows: Sequence[ObsoleteRow]) -> None:
        self.items += [row.item for row in rows]
        self.stamps += [row.stamp for row in rows]

    def prepend(self, rows: Sequence[ObsoleteRow]) -> None:
        self.items.extendleft([row.item for row in reversed(rows)])
        self.stamps.extendleft([row.stamp for row in reversed(rows)])

    def take_all(self, other: RowQueue) -> None:
        """Moves the rows of `other` to the end of this queue, without holding any twice."""
        while other.stamps:
            self.items.append(other.items.popleft())
            self.stamps.append(other.stamps.popleft())

    def has_freed(self, compacted: int) -> bool:
        """Returns whether a compaction at this revision frees the first row."""
        if not self.stamps or self.stamps[0] >> REVISION_SHIFT >= compacted:
            return False
        return obsolete_row(self.items[0], self.stamps[0]).revision <= compacted

    def pop_freed(self, compacted: int, limit: int) -> list[ObsoleteRow]:
        """Removes and returns up to `limit` rows that a compaction at this revision frees."""
        rows = []
        for row in islice(self, limit):
            if row.revision > compacted:
                break
            rows.append(row)
        for _ in rows:
            self.items.popleft()
            self.stamps.popleft()
        return rows

    def pop(self) -> None:
        """Removes the last row."""
        self.items.pop()
        self.stamps.pop()
