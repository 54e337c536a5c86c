"""Decides when the rows that later writes have made obsolete are dropped.

A row is obsolete once a later row of its key exists. The row of a deletion is obsolete from the
start. Each obsolete row passes two boundaries, and stays where it is on disk until the second:

| the row is | until | it counts toward | it is read by |
| --- | --- | --- | --- |
| readable | a compaction passes it | the quota | Range and Watch |
| retained | the key history exceeds its size or age | --history-bytes | the key history |

A row whose history is excluded or purged is dropped right after the first boundary. All of this
works on queues in memory, without reading any row.

The rows of one key leave every queue in the order of their creation. A deletion is therefore never
dropped before the older rows of its key, which would bring the key back after a restart.

A row is the stored form of one change of one v3 key (rows.py).
"""

from collections import deque
from collections.abc import Iterator, Sequence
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


class ObsoleteRow(msgspec.Struct, gc=False):
    """Identifies a row of `item`. A compaction at `revision` or later makes it unreadable."""

    revision: int
    item: Item
    stamp: int

    @property
    def changed_at(self) -> int:
        """Returns the revision of the change that made the row obsolete."""
        return self.revision - (self.stamp & DELETION)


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
        self._checked: deque[ObsoleteRow] = deque()
        self._checked_purges: Sequence[Purge] = ()
        self._retained_bytes = 0
        self.history_start = 0
        """The rows show every state from this revision on, except for excluded or purged keys."""
        self.has_expired = False
        """True once a row has been dropped because of the history's limits."""

    @property
    def retained_bytes(self) -> int:
        """Returns the size of the key history that the rows hold."""
        count = len(self._unchecked) + len(self._checked)
        return self._retained_bytes + count * ROW_OVERHEAD_BYTES

    @property
    def readable_count(self) -> int:
        return len(self._readable)

    def readable(self) -> Iterator[ObsoleteRow]:
        """Yields the rows in the order in which compactions free them."""
        return iter(self._readable)

    def load(self, rows: Sequence[ObsoleteRow]) -> None:
        """Appends the rows of completed writes, which must be in order."""
        self._readable += rows
        self.readable_bytes += total_size([row.stamp for row in rows])

    def forget(self, limit: int) -> bool:
        """Frees up to `limit` rows of a discarded store, and returns whether it found any."""
        queue = self._readable or self._unchecked or self._checked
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
        self, rules: HistoryRules, boundary: int, expired: int, limit: int
    ) -> tuple[list[ObsoleteRow], bool]:
        """Examines up to `limit` rows. Returns those to drop, and whether more may follow.

        Rows that a compaction at `boundary` would leave are still needed. Those that one at
        `expired` would free are too old for the history.
        """
        if not self.has_checked(rules):
            self._checked_purges = rules.purges
            self._checked += self._unchecked
            self._unchecked = self._checked
            self._checked = deque()
        unchecked = self._unchecked
        checked = self._checked
        droppable: list[ObsoleteRow] = []
        for _ in range(limit):
            if checked and checked[0].revision <= boundary and self._is_over(rules, expired):
                row = checked.popleft()
                self.history_start = max(self.history_start, row.changed_at)
                self.has_expired = True
            elif unchecked and unchecked[0].revision <= boundary:
                row = unchecked.popleft()
                if not rules.hides(row.item.key, row.changed_at):
                    checked.append(row)
                    continue
            else:
                return droppable, False
            self._retained_bytes -= size_of(row.stamp)
            droppable.append(row)
        return droppable, True

    def _is_over(self, rules: HistoryRules, expired: int) -> bool:
        """Returns whether the oldest checked row is beyond a limit of the history."""
        # An unchecked row may be dropped anyway, so it must not push another one out.
        is_too_large = not self._unchecked and self.retained_bytes > rules.max_row_bytes
        return is_too_large or self._checked[0].revision <= expired
