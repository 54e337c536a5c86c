"""Decides when the rows that later writes have made obsolete are dropped.

A row is obsolete once a later row of its key exists. The row of a deletion is obsolete from the
start. Each obsolete row passes two boundaries, and stays where it is on disk until the second:

| the row is | until | it counts toward | it is read by |
| --- | --- | --- | --- |
| readable | a compaction passes it | the quota | Range and Watch |
| retained | the key history exceeds its size or age | --history-bytes | the key history |

The last value of a deleted key and the row of its deletion are *protected* for a day: they have
limits of their own, so that other rows do not push them out. Then they are retained like those.

A row whose history is excluded or purged is dropped right after the first boundary. All of this
works on queues in memory, without reading any row.

A dropped row takes all older rows of its key with it, even protected ones. So what remains of a key
has no gaps, and a deletion is never dropped first, which would bring the key back after a restart.

A row is the stored form of one change of one v3 key (rows.py).
"""

from collections import deque
from collections.abc import Iterator, Sequence
from itertools import chain, takewhile
from operator import attrgetter
from typing import Final

import msgspec

from vard_http.statemachine.mvcc.keys.key_history import HistoryRules, Purge
from vard_http.statemachine.mvcc.keys.key_index import Item
from vard_http.statemachine.mvcc.keys.stamps import (
    DELETION,
    REVISION_SHIFT,
    SIZE_BITS,
    SIZE_SHIFT,
    size_of,
    total_size,
)

ROW_OVERHEAD_BYTES: Final = 200
"""A retained row counts with this much more than its size, for the memory that its index takes."""

_DELETED_KEY_MEMORY_BYTES: Final = 500
"""The index takes this much for a deleted key with its two rows, besides the key's name."""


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

    @property
    def protection_cost(self) -> tuple[int, int]:
        """Returns the bytes on disk and in memory that count toward the DeletionLimits.

        The value pays for both rows. Otherwise the rows of a large deletion, which come last, would
        push out all of its values.
        """
        if self.stamp & DELETION:
            return 0, 0
        return size_of(self.stamp), _DELETED_KEY_MEMORY_BYTES + len(self.item.key)


class ObsoleteRows:
    """Holds all obsolete rows, ordered by the revision at which a compaction passes them."""

    def __init__(self) -> None:
        self._readable: deque[ObsoleteRow] = deque()
        self._next_revision: list[ObsoleteRow] = []
        """These rows of the write in progress are needed by a watch that starts at its revision."""
        self.readable_bytes = 0
        """The size of the rows in those two queues."""
        self._unchecked: deque[ObsoleteRow] = deque()
        """These are retained, but may turn out to be excluded or purged."""
        self._overwritten: deque[ObsoleteRow] = deque()
        self._protected: deque[ObsoleteRow] = deque()
        self._deleted: deque[ObsoleteRow] = deque()
        """These belong to deletions, but are not protected any more."""
        self._retained = (self._deleted, self._protected, self._overwritten, self._unchecked)
        self._checked_purges: Sequence[Purge] = ()
        self._retained_bytes = 0
        self._protected_row_bytes = 0
        self.protected_bytes = 0
        self._protected_memory_bytes = 0
        """These two are the sums of `protection_cost`."""
        self._history_start = 0
        self.deletions_start = 0
        """No key that was deleted after this revision has lost all of its rows to the limits."""
        self.has_expired = False
        """True once a row has been dropped because of the history's limits."""

    @property
    def history_start(self) -> int:
        """The rows show every state from this revision on, except for excluded or purged keys."""
        return self._history_start

    @history_start.setter
    def history_start(self, revision: int) -> None:
        """`deletions_start` is not stored, because 0.9 would drop rows without updating it."""
        self._history_start = revision
        self.deletions_start = revision

    @property
    def retained_bytes(self) -> int:
        """Returns the size of the key history that the rows hold."""
        return self._retained_bytes + sum(map(len, self._retained)) * ROW_OVERHEAD_BYTES

    @property
    def unprotected_bytes(self) -> int:
        """Returns the part of `retained_bytes` that counts toward --history-bytes."""
        size = self._retained_bytes - self._protected_row_bytes
        return size + self._unprotected_count * ROW_OVERHEAD_BYTES

    @property
    def _unprotected_count(self) -> int:
        return len(self._unchecked) + len(self._overwritten) + len(self._deleted)

    @property
    def readable_count(self) -> int:
        return len(self._readable)

    def readable(self) -> Iterator[ObsoleteRow]:
        """Yields the rows in the order in which compactions free them."""
        return iter(self._readable)

    def copy(self) -> list[ObsoleteRow]:
        """Returns all rows, in no particular order."""
        return list(chain(self._readable, *self._retained))

    def bytes_after(self, compacted: int) -> int:
        """Returns what a compaction at this revision would leave of `readable_bytes`."""
        rows = takewhile(lambda row: row.revision > compacted, reversed(self._readable))
        return total_size(row.stamp for row in rows)

    def load(self, rows: Sequence[ObsoleteRow]) -> None:
        """Appends the rows of completed writes, which must be in order."""
        self._readable += rows
        self.readable_bytes += total_size([row.stamp for row in rows])

    def forget(self, limit: int) -> bool:
        """Frees up to `limit` rows of a discarded store, and returns whether it found any."""
        queue = next(filter(None, self._retained), self._readable)
        count = min(limit, len(queue))
        for _ in range(count):
            queue.pop()
        return count > 0

    def supersede(self, item: Item, revision: int) -> None:
        """Records that a row of `revision` is about to follow the last row of a live key."""
        self.readable_bytes += (item.last & SIZE_BITS) >> SIZE_SHIFT  # Saves each put a call.
        if item.last >> REVISION_SHIFT == revision:
            self._next_revision.append(ObsoleteRow(revision + 1, item, item.last))
        else:
            self._readable.append(ObsoleteRow(revision, item, item.last))

    def add_deletion(self, item: Item, next_revision: int) -> None:
        """Records that the last row of `item` is a deletion of the write in progress."""
        self.readable_bytes += size_of(item.last)
        self._next_revision.append(ObsoleteRow(next_revision, item, item.last))

    def end_write(self) -> None:
        """Must be called between the rows of two revisions."""
        if self._next_revision:
            self._readable += self._next_revision
            self._next_revision = []

    def has_readable(self, compacted: int) -> bool:
        """Returns whether `retain` has work left for a compaction at this revision."""
        return bool(self._readable) and self._readable[0].revision <= compacted

    def retain(self, compacted: int, limit: int) -> int:
        """Moves up to `limit` rows past the first boundary, and returns their total size."""
        readable = self._readable
        size = 0
        while limit and readable and readable[0].revision <= compacted:
            row = readable.popleft()
            size += size_of(row.stamp)
            self._unchecked.append(row)
            limit -= 1
        self.readable_bytes -= size
        self._retained_bytes += size
        return size

    def has_checked(self, rules: HistoryRules) -> bool:
        """Returns whether `take_droppable` has begun to look for the rows of the latest purge."""
        return rules.purges == self._checked_purges

    def take_droppable(
        self, rules: HistoryRules, boundary: int, expired: int, limit: int, unprotected: int = 0
    ) -> tuple[list[ObsoleteRow], bool]:
        """Examines up to `limit` rows. Returns those to drop, and whether more may follow.

        Rows that a compaction at `boundary` would leave are still needed. Those that one at
        `expired` would free are too old for the history. Deletions up to the revision
        `unprotected` are too old to be protected.
        """
        if not self.has_checked(rules):
            self._checked_purges = rules.purges
            self._check_again()
        unchecked = self._unchecked
        droppable: list[ObsoleteRow] = []
        for _ in range(limit):
            if self._protected and self._ends_protection(rules, unprotected):
                self._count_protected(self._protected[0], -1)
                self._deleted.append(self._protected.popleft())
                continue
            oldest = self._queue_of_oldest()
            if (
                oldest
                and oldest[0].revision <= boundary
                and self._is_over(oldest[0], rules, expired)
            ):
                row = oldest.popleft()
                self._history_start = max(self._history_start, row.changed_at)
                if oldest is self._deleted:
                    self.deletions_start = max(self.deletions_start, row.changed_at)
                self.has_expired = True
            elif unchecked and unchecked[0].revision <= boundary:
                row = unchecked.popleft()
                if not rules.hides(row.item.key, row.changed_at):
                    self._keep(row, rules)
                    continue
            else:
                return droppable, False
            self._retained_bytes -= size_of(row.stamp)
            droppable.append(row)
        return droppable, True

    def _check_again(self) -> None:
        rows = sorted(chain(*self._retained), key=attrgetter("revision"))
        for queue in self._retained:
            queue.clear()
        self._unchecked.extend(rows)
        self._protected_row_bytes = 0
        self.protected_bytes = 0
        self._protected_memory_bytes = 0

    def _keep(self, row: ObsoleteRow, rules: HistoryRules) -> None:
        if not row.belongs_to_deletion:
            self._overwritten.append(row)
        elif rules.deletions.max_bytes:
            self._protected.append(row)
            self._count_protected(row, 1)
        else:
            self._deleted.append(row)

    def _count_protected(self, row: ObsoleteRow, sign: int) -> None:
        size, memory_bytes = row.protection_cost
        self.protected_bytes += sign * size
        self._protected_memory_bytes += sign * memory_bytes
        self._protected_row_bytes += sign * size_of(row.stamp)

    def _ends_protection(self, rules: HistoryRules, unprotected: int) -> bool:
        """Returns whether the oldest protected row is beyond a limit."""
        limits = rules.deletions
        fits = limits.max_bytes and limits.holds(self.protected_bytes, self._protected_memory_bytes)
        return not fits or self._protected[0].changed_at <= unprotected

    def _queue_of_oldest(self) -> deque[ObsoleteRow]:
        deleted = self._deleted
        overwritten = self._overwritten
        if deleted and overwritten:
            return deleted if deleted[0].revision <= overwritten[0].revision else overwritten
        return deleted or overwritten

    def _is_over(self, oldest: ObsoleteRow, rules: HistoryRules, expired: int) -> bool:
        """Returns whether the oldest unprotected row is beyond a limit of the history."""
        if oldest.revision <= expired:
            return True
        # An unchecked row may be dropped anyway, so it must not push another one out.
        return not (self._unchecked or rules.holds(self.unprotected_bytes, self._unprotected_count))
