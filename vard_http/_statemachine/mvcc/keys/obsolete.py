"""Decides when the rows that later writes have made obsolete are dropped.

A row is obsolete once a later row of its key exists. The row of a deletion is obsolete from the
start. Each obsolete row passes two boundaries, and stays where it is on disk until the second:

| the row is | until | it counts toward | it is read by |
| --- | --- | --- | --- |
| readable | a compaction passes it | the quota | Range and Watch |
| retained | the key history exceeds its size or age | --history-bytes | the key history |

The last value of a deleted key and the row of its deletion are *protected* for a day: they have
limits of their own (deletions.py). Then they are retained like the others.

A row whose history is excluded or purged is dropped right after the first boundary. All of this
works on queues in memory, without reading any row.

A dropped row takes all older rows of its key with it, even protected ones. So what remains of a key
has no gaps, and a deletion is never dropped first, which would bring the key back after a restart.

A row is the stored form of one change of one v3 key (rows.py).
"""

from collections import deque
from collections.abc import Iterator, Sequence
from heapq import heappop, heappush
from itertools import chain, takewhile
from operator import attrgetter
from typing import Final

from vard_http._statemachine.key_history import DeletionLimits, HistoryRules, Purge
from vard_http._statemachine.mvcc.keys.deletion_gaps import DeletionGaps
from vard_http._statemachine.mvcc.keys.deletions import (
    DELETED_KEY_MEMORY_BYTES,
    DeletedRow,
    DeletionBudget,
    ProtectedRows,
)
from vard_http._statemachine.mvcc.keys.key_index import Item
from vard_http._statemachine.mvcc.keys.row_queue import ObsoleteRow as ObsoleteRow
from vard_http._statemachine.mvcc.keys.row_queue import RowQueue, obsolete_row
from vard_http._statemachine.mvcc.keys.stamps import (
    DELETION,
    REVISION_SHIFT,
    SIZE_BITS,
    SIZE_SHIFT,
    size_of,
    total_size,
)

ROW_OVERHEAD_BYTES: Final = 200
"""A retained row counts with this much more than its size, for the memory that its index takes."""

_RUN_ROWS: Final = 64
"""This many rows enter the history before the oldest ones are dropped to make room for them."""

_RETAINED_RUN_ROWS: Final = 1000

_stamp_of: Final = attrgetter("stamp")


def _memory_of(rows: Sequence[ObsoleteRow]) -> int:
    """Assumes the worst case, that each value is a deleted key's, and counts for both its rows."""
    key_sizes = [len(row.item.key) for row in rows if not row.stamp & DELETION]
    return DELETED_KEY_MEMORY_BYTES * len(key_sizes) + sum(key_sizes)


def _as_obsolete(row: DeletedRow) -> ObsoleteRow:
    return ObsoleteRow(row.revision, row.item, row.stamp)


def _is_deleted_value(row: ObsoleteRow) -> bool:
    return not row.stamp & DELETION and row.belongs_to_deletion


class _Deletions:
    """Counts rows of deletions, each of which keeps its key in the index."""

    def __init__(self) -> None:
        self.count = 0
        self.size = 0

    def add(self, rows: Sequence[ObsoleteRow], sign: int = 1) -> None:
        stamps = [row.stamp for row in rows if row.stamp & DELETION]
        self.count += sign * len(stamps)
        self.size += sign * total_size(stamps)


class ObsoleteRows:
    """Holds all obsolete rows, ordered by the revision at which a compaction passes them."""

    def __init__(self) -> None:
        self._readable = RowQueue()
        self._next_revision = RowQueue()
        """These rows of the write in progress are needed by a watch that starts at its revision."""
        self.readable_bytes = 0
        """The size of the rows in those two queues."""
        # The part of those rows that are deletions, not values.
        self.deletion_bytes = 0
        self.deletion_count = 0
        self.deleted_value_count = 0
        """This many of the other rows are values that a deletion has removed."""
        # These count what deletions have removed since the load, and never fall.
        self.total_deleted_bytes = 0
        self.total_deleted_count = 0
        self.total_deleted_key_bytes = 0
        self._unchecked = RowQueue()
        """These are retained, but may turn out to be excluded or purged."""
        self._unchecked_bytes = 0
        self._unchecked_deletions = _Deletions()
        self._last_deletions = _Deletions()
        """The deletions of the last write that had any."""
        self._last_deletions_freed_at = 0
        self.unswept_memory_bytes = 0
        """The memory of the rows that compactions have freed, and the sweep has yet to reach."""
        # The part of those rows that are deletions, each of which keeps its key in the index.
        self.unswept_deletion_count = 0
        self.unswept_deletion_bytes = 0
        self._overwritten: deque[ObsoleteRow] = deque()
        self.deletion_budget = DeletionBudget()
        self._protected = ProtectedRows()
        self._deleted: list[DeletedRow] = []
        """A heap of the rows that belong to deletions, but are not protected any more."""
        self._checked_purges: Sequence[Purge] = ()
        self._retained_bytes = 0
        self._history_start = 0
        self.deletion_gaps = DeletionGaps()
        self.has_expired = False
        """True once a row has been dropped because of the history's limits."""

    @property
    def history_start(self) -> int:
        """The rows show every state from this revision on, except for excluded or purged keys."""
        return self._history_start

    @history_start.setter
    def history_start(self, revision: int) -> None:
        self._history_start = revision
        self.deletion_gaps = DeletionGaps(revision)

    @property
    def retained_bytes(self) -> int:
        """Returns the size of the key history that the rows hold."""
        count = self._unprotected_count + len(self._protected)
        return self._retained_bytes + count * ROW_OVERHEAD_BYTES

    @property
    def protected_bytes(self) -> int:
        """Returns what counts toward --history-deleted-bytes."""
        return self._protected.value_bytes

    @property
    def unprotected_bytes(self) -> int:
        """Returns the part of `retained_bytes` that counts toward --history-bytes."""
        size = self._retained_bytes - self._protected.row_bytes
        return size + self._unprotected_count * ROW_OVERHEAD_BYTES

    @property
    def _unprotected_count(self) -> int:
        return len(self._unchecked) + len(self._overwritten) + len(self._deleted)

    @property
    def protected_memory_bytes(self) -> int:
        return self._protected.memory_bytes

    @property
    def unchecked_deletions(self) -> tuple[int, int]:
        """Returns the number and size of the compacted deletions that await the sweep.

        Unlike `unswept_deletion_count`, it includes those that a start has loaded.
        """
        return self._unchecked_deletions.count, self._unchecked_deletions.size

    def compactable_deletions(self, revision: int) -> tuple[int, int]:
        """Returns the number and size of the deletions that a compaction would free.

        `revision` must be the current one. No compaction frees the deletions of that revision.
        """
        last = self._last_deletions if self._last_deletions_freed_at > revision else _Deletions()
        return self.deletion_count - last.count, self.deletion_bytes - last.size

    @property
    def readable_count(self) -> int:
        return len(self._readable)

    def readable(self) -> Iterator[ObsoleteRow]:
        """Yields the rows in the order in which compactions free them."""
        return iter(self._readable)

    def latest_deletions(self) -> Iterator[tuple[Item, int]]:
        """Yields the items and stamps of the readable deletions, newest first."""
        rows = zip(reversed(self._readable.items), reversed(self._readable.stamps), strict=True)
        return ((item, stamp) for item, stamp in rows if stamp & DELETION)

    def after_compaction(
        self, rules: HistoryRules, unprotected: int
    ) -> Iterator[ObsoleteRow | None]:
        """Yields the rows that would be unprotected if all were compacted, without changing any.

        It works on copies, and yields None for a step without a row, so the caller can pause.
        """
        protected = self._protected.copy()
        limits = self.deletion_budget.apply_to(rules.deletions)
        upcoming = chain(self._unchecked.copy(), self._readable.copy())

        def excess() -> Iterator[ObsoleteRow]:
            while (row := protected.pop_excess(limits, unprotected)) is not None:
                yield _as_obsolete(row)

        yield from chain(self._overwritten.copy(), map(_as_obsolete, self._deleted.copy()))
        yield from excess()
        for row in upcoming:
            if row.belongs_to_deletion and not rules.hides(row.item.key, row.changed_at):
                protected.add(row.as_deleted())
                yield None
                yield from excess()
            else:
                yield row

    def bytes_after(self, compacted: int) -> int:
        """Returns what a compaction at this revision would leave of `readable_bytes`."""
        rows = takewhile(lambda row: row.revision > compacted, reversed(self._readable))
        return total_size(row.stamp for row in rows)

    def load(self, rows: Sequence[ObsoleteRow]) -> None:
        """Appends the rows of completed writes, which must be in order."""
        self._readable.extend(rows)
        self._count_readable(rows, 1)

    def reopen_write(self, revision: int) -> None:
        """Lets further rows of `revision` follow the loaded ones, which must end with it."""
        later = [*takewhile(lambda row: row.revision > revision, reversed(self._readable))]
        for _ in later:
            self._readable.pop()
        self._next_revision.extend(later[::-1])
        self._last_deletions = _Deletions()
        self._last_deletions.add(later)
        self._last_deletions_freed_at = revision + 1

    def _count_readable(self, rows: Sequence[ObsoleteRow], sign: int) -> int:
        """Adds rows to the sums of the readable ones, or subtracts them. Returns their size."""
        size = total_size(map(_stamp_of, rows))
        deletions = [row.stamp for row in rows if row.stamp & DELETION]
        self.readable_bytes += sign * size
        self.deletion_bytes += sign * total_size(deletions)
        self.deletion_count += sign * len(deletions)
        if sign > 0 or self.deleted_value_count:
            self.deleted_value_count += sign * sum(map(_is_deleted_value, rows))
        return size

    def forget(self, limit: int) -> bool:
        """Frees up to `limit` rows of a discarded store, and returns whether it found any."""
        queue = self._deleted or self._overwritten or self._unchecked or self._readable
        count = min(limit, len(queue or self._protected))
        for _ in range(count):
            if queue:
                queue.pop()
            else:
                self._protected.pop_excess(DeletionLimits(), 0)
        return count > 0

    def supersede(self, item: Item, revision: int) -> None:
        """Records that a row of `revision` is about to follow the last row of a live key."""
        stamp = item.last
        self.readable_bytes += (stamp & SIZE_BITS) >> SIZE_SHIFT  # Saves each put a call.
        queue = self._next_revision if stamp >> REVISION_SHIFT == revision else self._readable
        queue.items.append(item)
        queue.stamps.append(stamp)

    def add_deletion(self, item: Item, next_revision: int) -> None:
        """Records that the last row of `item` is a deletion of the write before `next_revision`."""
        size = size_of(item.last)
        self.readable_bytes += size
        self.deletion_bytes += size
        self.deletion_count += 1
        if next_revision != self._last_deletions_freed_at:
            self._last_deletions_freed_at = next_revision
            self._last_deletions.count = self._last_deletions.size = 0
        self._last_deletions.count += 1
        self._last_deletions.size += size
        if not (value := item.before(item.last)) & DELETION:
            self.deleted_value_count += 1
            self.total_deleted_bytes += size_of(value)
        self.total_deleted_count += 1
        self.total_deleted_key_bytes += len(item.key)
        self._next_revision.items.append(item)
        self._next_revision.stamps.append(item.last)

    def end_write(self) -> None:
        """Must be called between the rows of two revisions."""
        if self._next_revision.stamps:
            self._readable.take_all(self._next_revision)

    def has_readable(self, compacted: int) -> bool:
        """Returns whether `retain` has work left for a compaction at this revision."""
        return self._readable.has_freed(compacted)

    def retain(self, compacted: int, limit: int) -> int:
        """Moves up to `limit` rows past the first boundary, and returns their total size."""
        total = 0
        # A start moves all rows at once, and has no memory for a list of them.
        while run := self._readable.pop_freed(compacted, min(limit, _RETAINED_RUN_ROWS)):
            limit -= len(run)
            total += self._count_readable(run, -1)
            self._unchecked.extend(run)
            self._count_unswept(run, 1)
        self._retained_bytes += total
        self._unchecked_bytes += total
        return total

    def _count_unswept(self, rows: Sequence[ObsoleteRow], sign: int) -> None:
        """Updates the sums, which lack the rows that are checked again after a load or a purge."""
        deletions = [row.stamp for row in rows if row.stamp & DELETION]
        self._unchecked_deletions.add(rows, sign)
        self.unswept_memory_bytes = max(0, self.unswept_memory_bytes + sign * _memory_of(rows))
        self.unswept_deletion_count = max(0, self.unswept_deletion_count + sign * len(deletions))
        size = sign * total_size(deletions)
        self.unswept_deletion_bytes = max(0, self.unswept_deletion_bytes + size)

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
        self.deletion_budget.forget(unprotected)
        limits = self.deletion_budget.apply_to(rules.deletions)
        droppable: list[ObsoleteRow] = []
        while limit > 0:
            run = min(_RUN_ROWS, (limit + 1) // 2)  # Each row may push another one out.
            steps = (
                self._trim_protected(limits, unprotected, run)
                or self._expire_run(rules, boundary, expired, limit, droppable)
                or self._check_run(rules, boundary, run, droppable)
            )
            if not steps:
                return droppable, False
            limit -= steps
        return droppable, True

    def _check_run(
        self, rules: HistoryRules, boundary: int, limit: int, droppable: list[ObsoleteRow]
    ) -> int:
        """Moves up to `limit` rows to the history or to `droppable`, and returns their number."""
        run = self._unchecked.pop_freed(boundary, limit)
        for row in run:
            if rules.hides(row.item.key, row.changed_at):
                self._retained_bytes -= size_of(row.stamp)
                droppable.append(row)
            elif not row.belongs_to_deletion:
                self._overwritten.append(row)
            elif rules.deletions.max_bytes:
                self._protected.add(row.as_deleted())
            else:
                heappush(self._deleted, row.as_deleted())
        self._unchecked_bytes -= total_size(map(_stamp_of, run))
        self._count_unswept(run, -1)
        return len(run)

    def _trim_protected(self, limits: DeletionLimits, unprotected: int, limit: int) -> int:
        """Makes up to `limit` excess rows ordinary history, and returns their number."""
        for count in range(limit):
            if (row := self._protected.pop_excess(limits, unprotected)) is None:
                return count
            heappush(self._deleted, row)
        return limit

    def _check_again(self) -> None:
        deleted = map(_as_obsolete, chain(self._deleted, self._protected))
        # A row may have been dropped together with a later one of its key.
        rows = [
            obsolete_row(row.item, row.stamp)
            for row in chain(deleted, self._overwritten)
            if 0 < row.item.oldest <= row.stamp
        ]
        self._unchecked.prepend(sorted(rows, key=attrgetter("revision", "stamp")))
        self._unchecked_bytes += total_size(map(_stamp_of, rows))
        self._unchecked_deletions.add(rows)
        self._retained_bytes = self._unchecked_bytes
        self._overwritten.clear()
        self._deleted.clear()
        self._protected = ProtectedRows()

    def _expire_run(
        self,
        rules: HistoryRules,
        boundary: int,
        expired: int,
        limit: int,
        droppable: list[ObsoleteRow],
    ) -> int:
        """Moves the oldest unprotected rows to `droppable` while the history is beyond a limit.

        Returns their number, which is at most `limit`.
        """
        deleted = self._deleted
        overwritten = self._overwritten
        count = len(deleted) + len(overwritten)
        # An unchecked row may be dropped anyway, so it must not push another one out.
        uncounted = self._protected.row_bytes + self._unchecked_bytes
        moved = 0
        while count and moved < limit:
            is_deleted = deleted and (
                not overwritten or deleted[0].revision <= overwritten[0].revision
            )
            revision = (deleted if is_deleted else overwritten)[0].revision
            size = self._retained_bytes - uncounted + count * ROW_OVERHEAD_BYTES
            if revision > boundary or (revision > expired and rules.holds(size, count)):
                break
            if is_deleted:
                self.deletion_gaps.add(deleted[0].item.key, deleted[0].deleted_at)
                row = _as_obsolete(heappop(deleted))
            else:
                row = overwritten.popleft()
            self._history_start = max(self._history_start, row.changed_at)
            self.has_expired = True
            self._retained_bytes -= size_of(row.stamp)
            droppable.append(row)
            count -= 1
            moved += 1
        return moved
