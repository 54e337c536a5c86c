"""Merges sorted segments (rows.py) into the key index when a store is loaded.

A key with a single row costs almost no bytecode here. Nothing is sorted as a whole either: sorting
millions of keys would hold the GIL for seconds, during which no probe is answered.

Until the merge, every row takes the memory of a key. So after many deletions, the remaining rows
are indexed one by one: a store must not need more memory to start than it did to run.
"""

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from itertools import compress, count, islice, repeat
from operator import attrgetter, eq, not_
from typing import Final, NamedTuple

from vard_http._statemachine.mvcc.keys.key_index import Item
from vard_http._statemachine.mvcc.keys.obsolete import ObsoleteRow
from vard_http._statemachine.mvcc.keys.rows import Segment
from vard_http._statemachine.mvcc.keys.stamps import revision_of, stamps_of

# Every n-th key is a sample, and every m-th of the sorted samples ends a part. A part therefore has
# about 32,000 rows. n is prime, so that each segment is sampled at other positions.
ROWS_PER_SAMPLE: Final = 251
SAMPLES_PER_PART: Final = 128

_REVISIONS_PER_GROUP: Final = 4096

MAX_DELETION_BYTES = 16 << 20
"""The merge takes segments until their deletions need this much memory, some 70,000 of them."""
_ROW_MEMORY_BYTES: Final = 200

_key_of: Final = attrgetter("key")
_created_of: Final = attrgetter("created")


type IndexEntry = tuple[int, int, int, bytes, int, int, int]
"""A row's number, revision, size, key, create revision (0 for a deletion), version and lease."""


class _Run(NamedTuple):
    """Has an item for each row of a segment, as if that were the only row of its key."""

    keys: Sequence[bytes]
    items: list[Item]


class IndexLoader:
    """Merges stored segments into the items of the key index.

    `obsolete_rows` is complete only after `parts` has been consumed.
    """

    def __init__(self, segments: Iterable[Segment]) -> None:
        self.total_bytes = 0
        self.last_revision = 0
        self._runs: list[_Run] = []
        self._samples: list[bytes] = []
        self._obsolete: defaultdict[int, list[ObsoleteRow]] = defaultdict(list)
        rows = 0
        for segment in segments:
            self.total_bytes += sum(segment.sizes)
            self.last_revision = max(segment.revisions, default=self.last_revision)
            self._runs.append(_Run(segment.keys, _items_of(segment)))
            self._samples += segment.keys[-rows % ROWS_PER_SAMPLE :: ROWS_PER_SAMPLE]
            rows += len(segment.keys)

    def parts(self) -> Iterator[list[Item]]:
        """Yields the items of all keys in order, a range of keys at a time."""
        ends = sorted(self._samples)[SAMPLES_PER_PART::SAMPLES_PER_PART]
        starts = [0] * len(self._runs)
        for end in (*ends, None):
            rows: list[Item] = []
            for number, (keys, items) in enumerate(self._runs):
                start = starts[number]
                starts[number] = len(keys) if end is None else bisect_left(keys, end, start)
                rows += items[start : starts[number]]
            # The sort is stable, so the rows of each key stay in the order of their creation.
            rows.sort(key=_key_of)
            yield self._join_rows_of_each_key(rows)
        while self._runs:
            self._runs.pop()  # Freeing them all in one step would hold the GIL.

    def obsolete_rows(self) -> Iterator[list[ObsoleteRow]]:
        """Yields the obsolete rows by revision, and those of one key in the order of creation."""
        for group in sorted(self._obsolete):
            yield sorted(self._obsolete.pop(group), key=attrgetter("revision"))

    def _join_rows_of_each_key(self, rows: list[Item]) -> list[Item]:
        keys = list(map(_key_of, rows))
        is_repeated = [False, *map(eq, keys, islice(keys, 1, None), strict=False)]
        items = list(compress(rows, map(not_, is_repeated)))
        # The rows before a deletion may have been dropped.
        for item in compress(items, map(not_, map(_created_of, items))):
            self._add_obsolete(item, revision_of(item.last) + 1)
        for position in compress(count(), is_repeated):
            if not is_repeated[position - 1]:
                item = rows[position - 1]
            row = rows[position]
            revision = revision_of(row.last)
            if item.created:
                # As in ObsoleteRows.supersede, a watch needs all rows of its first revision.
                self._add_obsolete(item, max(revision, revision_of(item.last) + 1))
            item.add_stamp(row.last)
            item.created = row.created
            item.version = row.version
            item.lease = row.lease
            if not row.created:
                self._add_obsolete(item, revision + 1)
        return items

    def _add_obsolete(self, item: Item, revision: int) -> None:
        group = self._obsolete[revision // _REVISIONS_PER_GROUP]
        group.append(ObsoleteRow(revision, item, item.last))


def leading_segments(segments: Iterator[Segment]) -> Iterator[Segment]:
    """Yields the segments to merge, and leaves the others in `segments`."""
    size = 0
    for segment in segments:
        yield segment
        deleted = list(compress(segment.keys, map(not_, segment.created)))
        size += len(deleted) * _ROW_MEMORY_BYTES + sum(map(len, deleted))
        if size >= MAX_DELETION_BYTES:
            return


def entries_of(segment: Segment) -> list[IndexEntry]:
    """Returns the rows of a segment in the order of their creation."""
    columns = (segment.keys, segment.created, segment.versions, segment.leases)
    return sorted(zip(segment.numbers, segment.revisions, segment.sizes, *columns, strict=True))


def _items_of(segment: Segment) -> list[Item]:
    stamps = stamps_of(
        segment.revisions, segment.numbers, segment.sizes, map(not_, segment.created)
    )
    # To save memory, the keys that one transaction created share one int object.
    shared: dict[int, int] = {}
    created = map(shared.setdefault, segment.created, segment.created, strict=False)
    columns = (segment.keys, stamps, repeat(()), created, segment.versions, segment.leases)
    return list(map(Item, *columns, strict=False))
