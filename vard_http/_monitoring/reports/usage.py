"""Measures what fills the v3 store, by key prefix.

It reads only the key index, whose stamps have the size of every row. The store may change between
two slices.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import accumulate, compress, count
from operator import add, attrgetter
from typing import Final

from vard_http._monitoring.reports.deleted_keys import DeletedKeyScan
from vard_http._monitoring.reports.messages import UsageQuery
from vard_http._monitoring.reports.usage_tree import Sizes, UsageTree
from vard_http._statemachine.mvcc.keys.key_index import Item, KeyRange
from vard_http._statemachine.mvcc.keys.revisions import Revisions
from vard_http._statemachine.mvcc.keys.stamps import (
    is_deletion,
    sizes_of,
    start_of,
    total_size,
)

SLICE_KEYS: Final = 4096
SLICE_OLD_ROWS: Final = 50_000

_key_of: Final = attrgetter("key")
_last_of: Final = attrgetter("last")
_older_of: Final = attrgetter("older")
_older_stamps_of: Final = attrgetter("older_stamps")
_created_of: Final = attrgetter("created")


def _sizes_of(items: Sequence[Item], compacted: int) -> Sizes:
    is_live = list(map(bool, map(_created_of, items)))
    live_bytes = sizes_of(map(_last_of, items))
    old_bytes = [0] * len(items)
    old_revisions = [0] * len(items)
    history_bytes = [0] * len(items)
    first_readable = start_of(compacted + 1)
    for index in compress(count(), map(_older_of, items)):
        older = items[index].older_stamps
        if older[0] >= first_readable:
            old_revisions[index] = len(older)
            old_bytes[index] = total_size(older)
        else:
            start = _count_history(items[index], compacted)
            old_revisions[index] = len(older) - start
            old_bytes[index] = total_size(older[start:])
            history_bytes[index] = total_size(older[:start])
    if not all(is_live):
        first_readable_deletion = start_of(compacted)
        for index, item in enumerate(items):
            if item.created:
                continue
            if item.last >= first_readable_deletion:
                old_revisions[index] += 1
                old_bytes[index] += live_bytes[index]
            else:
                history_bytes[index] += live_bytes[index]
            live_bytes[index] = 0
    weights = live_bytes
    if any(old_revisions):
        weights = list(map(add, live_bytes, old_bytes, strict=False))
    keys = list(map(_key_of, items))
    return Sizes(keys, weights, is_live, live_bytes, old_revisions, old_bytes, history_bytes)


def _count_history(item: Item, compacted: int) -> int:
    """Returns how many of a key's older stamps a compaction has passed."""
    first_readable = start_of(compacted + 1)
    older = item.older_stamps
    if item.last < first_readable:
        return len(older)
    # The last row up to the compaction is the key's value there, unless it is an earlier deletion.
    survivor = bisect_left(older, first_readable) - 1
    is_freed = is_deletion(older[survivor]) and older[survivor] < start_of(compacted)
    return survivor + 1 if is_freed else survivor


class UsageScan(UsageTree):
    """Computes one report. `tree`, `largest` and `deleted` are complete once `run` has ended."""

    def __init__(self, query: UsageQuery, excluded: tuple[bytes, ...] = ()) -> None:
        """Prepares the report. `excluded` has the prefixes of --history-exclude."""
        super().__init__(query)
        self.deleted = DeletedKeyScan(excluded)

    def run(self, revisions: Callable[[], Revisions], ranges: Iterable[KeyRange]) -> Iterator[None]:
        """Visits `ranges`, and yields after each slice. `revisions` returns the current store."""
        for first, end in ranges:
            while items := _next_items(revisions(), first, end):
                self.add(_sizes_of(items, max(0, revisions().compacted)))
                self.deleted.add(filter(_older_of, items))
                first = items[-1].key + b"\0"  # This is the next key in byte order.
                yield


def _next_items(revisions: Revisions, first: bytes, end: bytes | None) -> list[Item]:
    """Returns the items of the next slice, including those of deleted keys."""
    items, _ = revisions.visit(first, end, 0, SLICE_KEYS)
    old_rows = list(accumulate(map(len, map(_older_stamps_of, items))))
    return items[: max(1, bisect_right(old_rows, SLICE_OLD_ROWS))]
