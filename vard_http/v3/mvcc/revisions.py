"""This module is the MVCC core: it keeps every change of a key until that is compacted.

A write that changes anything creates one revision, however many keys it changes (v3 contract 3.1).
Each change is a `Row`, which holds the encoded KeyValue exactly as it is sent to clients. Rows are
numbered in the order of their creation and stored by a `Rows`, on disk or in memory. The key index
holds only the stamps of each key's rows; a stamp is a row's reference, packed into an integer (see
stamps.py).

A compaction takes effect immediately for new reads (v3 contract 3.7). `sweep` later walks the
compacted rows in slices and drops those that were superseded. It stops at the revision of the
oldest open reader.

| a row that is | is read | is dropped |
| --- | --- | --- |
| the newest of its key, and not a deletion | yes | never |
| of revision `compacted` or later | by past reads and watches | after a later compaction |
| older, and superseded at or before `compacted` | never | by `sweep` |
| older, and a deletion | never | by `sweep` |
"""

import hashlib
from bisect import bisect_left
from collections.abc import Iterator, Sequence
from itertools import islice
from operator import attrgetter
from typing import Final

from vard_http.v3.mvcc.errors import COMPACTED, FUTURE_REVISION
from vard_http.v3.mvcc.key_index import Item, KeyIndex, bounds
from vard_http.v3.mvcc.keyvalue import (
    encode_deletion,
    encode_kv,
    encode_kv_suffix,
    parse_index_fields,
)
from vard_http.v3.mvcc.readers import Readers
from vard_http.v3.mvcc.rows import Busy, Row, Rows
from vard_http.v3.mvcc.stamps import (
    ABSENT,
    DELETION,
    is_deletion,
    number_of,
    revision_of,
    stamp_of,
    start_of,
)

FIRST_REVISION: Final = 1
"""This is the revision of an empty store."""

NEVER_COMPACTED: Final = -1

SWEEP_SLICE_BYTES: Final = 1 << 20
"""One call of `sweep` stops after reading about this many bytes."""

# One slice of a fingerprint covers at most this many keys and bytes.
_HASH_SLICE_KEYS: Final = 500
_HASH_SLICE_BYTES: Final = 1 << 20

_ROW_COST_BYTES: Final = 2 << 10
"""Reading a row takes as long as hashing this many bytes, so it is added to each row's size."""


def mod_revision_of(item: Item) -> int:
    """Returns the revision of a key's last change."""
    return revision_of(item.last)


def _readable_stamps(item: Item, compacted: int, end: int) -> list[int]:
    """Returns the stamps below `end`. Of those below `compacted`, only a final put is included."""
    stamps = [*item.older, item.last]
    later = stamps[bisect_left(stamps, compacted) : bisect_left(stamps, end)]
    survivor = item.before(compacted)
    return later if is_deletion(survivor) else [survivor, *later]


class Revisions:
    """Stores keys and their changes. A write is a series of `put` and `delete`, then `commit`."""

    def __init__(self, rows: Rows) -> None:
        self.rows = rows
        self.revision = FIRST_REVISION
        """This is the last committed revision."""
        self.compacted = NEVER_COMPACTED
        """Revisions before this one can no longer be read."""
        self.readers = Readers()
        self._index = KeyIndex()
        self.next_number = 1
        """The next row gets this number."""
        self._uncommitted: list[Row] = []
        """These are the rows of the write in progress."""
        self.at = 0
        """New rows record this as the time of their request, in nanoseconds since 1970."""
        self.by = ""
        """New rows record this as their client."""
        self._sweep_cursor = 1
        """`sweep` continues at this row number."""
        self._revisit: Row | None = None
        """This is the first row that `sweep` kept for watchers. The next sweep starts there."""
        self.swept_to = NEVER_COMPACTED
        """Every row that a compaction at this revision frees has been dropped."""

    @property
    def is_writing(self) -> bool:
        """Returns whether a write is in progress. Between its slices, reads need a revision."""
        return bool(self._uncommitted)

    @property
    def current(self) -> int:
        """Returns the revision that reads report. It includes a write that has changed a key."""
        return self.revision + bool(self._uncommitted)

    @property
    def end(self) -> int:
        """Returns a bound above the stamps of all existing rows and below those of future rows."""
        return stamp_of(self.current, self.next_number)

    def state(self) -> tuple[int, int, int]:
        """Returns the arguments for `load`, as of the last committed write."""
        return self.revision, self.compacted, self.next_number - len(self._uncommitted)

    def load(self, revision: int, compacted: int, next_number: int) -> list[Item]:
        """Rebuilds the index from the stored rows. Returns the keys that have a lease."""
        self.revision = revision
        self.compacted = compacted
        self.next_number = next_number
        self._sweep_cursor = next_number
        self.swept_to = NEVER_COMPACTED
        self.rows.truncate(next_number)
        items: dict[bytes, Item] = {}
        leased: dict[bytes, Item] = {}
        created = 0
        for row in self.rows.read(0):
            key, row_created, version, lease = parse_index_fields(row.kv, row.revision)
            # To save memory, the keys that one transaction created share one int object.
            if row_created != created:
                created = row_created
            new = Item(key, row.stamp, (), created, version, lease)
            item = items.setdefault(key, new)
            if item is not new:
                item.add_stamp(new.last)
                item.created = created
                item.version = version
                item.lease = lease
            if (item is not new or row.deleted) and row.number < self._sweep_cursor:
                # Earlier rows free nothing, so they need not be swept again after every start.
                self._sweep_cursor = row.number
            if lease:
                leased[key] = item
        self._index = KeyIndex(sorted(items.values(), key=attrgetter("key")))
        return [item for item in leased.values() if item.lease]

    @property
    def chunks(self) -> int:
        """Returns the number of chunks in the index, each of which has a few hundred keys."""
        return len(self._index)

    # Reading.

    def get_live(self, key: bytes) -> Item | None:
        """Returns the item of a key that currently exists, or None."""
        item = self._index.get(key)
        return item if item is not None and item.created else None

    def first_live(self, key: bytes, range_end: bytes, limit: int) -> list[Item]:
        """Returns the first `limit` items of `live_in_range`."""
        return list(islice(self._index.live_between(*bounds(key, range_end)), limit))

    def live_in_range(self, key: bytes, range_end: bytes) -> list[Item]:
        """Returns the items of the keys in a range that currently exist, in key order."""
        if not range_end:
            item = self.get_live(key)
            return [] if item is None else [item]
        return list(self._index.live_between(*bounds(key, range_end)))

    def kv(self, stamp: int) -> bytes:
        """Returns the encoded KeyValue of a change."""
        return self.rows.kv(number_of(stamp))

    def kvs(self, stamps: Sequence[int]) -> list[bytes] | None:
        """Returns the encoded KeyValues of several changes, or None if the storage is busy."""
        try:
            return [*map(self.kv, stamps)]
        except Busy:
            return None

    def newest(self, item: Item) -> bytes:
        """Returns the current encoded KeyValue of a live key."""
        return self.rows.kv(number_of(item.last))

    def check(self, revision: int) -> None:
        """Raises StatusError if `revision` cannot be read. Zero or less means the latest."""
        if revision > self.revision:
            raise FUTURE_REVISION.error()
        if 0 < revision < self.compacted:
            raise COMPACTED.error()

    def stamps_at(
        self, first: bytes, end: bytes | None, revision: int, limit: int
    ) -> tuple[list[int], bytes | None]:
        """Visits up to `limit` keys and returns the stamps of those that existed at `revision`.

        It also returns the key to continue from, or None at the end of the range.
        """
        return self.stamps_below(first, end, start_of(revision + 1), limit)

    def stamps_below(
        self, first: bytes, end: bytes | None, bound: int, limit: int
    ) -> tuple[list[int], bytes | None]:
        """Works like `stamps_at`, but sees exactly the rows whose stamps are below `bound`."""
        index = self._index
        # A read of the current state can skip deleted keys. A read of the past cannot.
        between = index.live_between if bound >= self.end else index.between
        items = list(islice(between(first, end), limit))
        stamps = []
        for item in items:
            stamp = item.last
            if stamp >= bound:
                stamp = item.before(bound)
            if not stamp & DELETION:
                stamps.append(stamp)
        if len(items) < limit:
            return stamps, None
        # Appending a zero byte gives the next key in byte order.
        return stamps, items[-1].key + b"\0"

    def count(self, key: bytes, range_end: bytes) -> int:
        """Returns the number of keys in a range that currently exist."""
        return self._index.count_live(*bounds(key, range_end))

    def exists(self, row: Row, revision: int) -> bool:
        """Returns whether `row` is its key's value at `revision`, which must not precede it."""
        item = self._index.get(row.key)
        assert item is not None
        return not row.deleted and item.before(start_of(revision + 1)) == row.stamp

    def fingerprint(self, into: "hashlib._Hash") -> Iterator[None]:
        """Hashes everything that is readable now, independently of how far `sweep` has come.

        It yields between slices. Writes may happen there, but `sweep` must not run.
        """
        into.update(b"%d %d " % (self.revision, self.compacted))
        compacted = start_of(max(0, self.compacted + 1))
        end = start_of(self.revision + 1)
        next_key = b""
        cost = 0
        while items := list(islice(self._index.between(next_key, None), _HASH_SLICE_KEYS)):
            for item in items:
                for stamp in _readable_stamps(item, compacted, end):
                    # Pause for as long as the storage is busy.
                    while (kvs := self.kvs((stamp,))) is None:
                        yield
                    into.update(b"%d " % revision_of(stamp) + kvs[0])
                    cost += len(kvs[0]) + _ROW_COST_BYTES
                    if cost >= _HASH_SLICE_BYTES:
                        cost = 0
                        yield
            next_key = items[-1].key + b"\0"
            yield

    # Writing.

    def put(self, key: bytes, value: bytes, lease: int, item: Item | None = None) -> None:
        """Sets a key. Lease 0 means no lease. Passing the result of `get_live` saves a lookup."""
        item = item or self._get_or_add_item(key)
        item.lease = lease
        suffix = encode_kv_suffix(value, lease)
        position = len(self._uncommitted)
        # To save memory, all rows of a write share one int object for their revision.
        revision = self._uncommitted[0].revision if position else self.revision + 1
        row = self._put(item, revision, self.next_number, position, suffix)
        self._record((row,))

    def _put(self, item: Item, revision: int, number: int, position: int, suffix: bytes) -> Row:
        """Updates the index for a put and returns its row."""
        if not item.created:
            item.created = revision
            self._index.adjust_live_count(item.key, 1)
        version = item.version + 1
        item.version = version
        kv = encode_kv(item.key, item.created, revision, version, suffix)
        item.add_stamp(stamp_of(revision, number, len(kv)))
        return Row(number, revision, position, False, kv, self.at, self.by)

    def delete(self, items: Sequence[Item]) -> None:
        """Deletes live keys, which must be sorted."""
        self._index.mark_deleted(items)
        revision = self.revision + 1
        first_number = self.next_number - len(self._uncommitted)
        rows = []
        for number, item in enumerate(items, self.next_number):
            item.created = 0
            item.version = 0
            item.lease = 0
            kv = encode_deletion(item.key)
            item.add_stamp(stamp_of(revision, number, len(kv), deleted=True))
            rows.append(Row(number, revision, number - first_number, True, kv, self.at, self.by))
        self._record(rows)

    def _get_or_add_item(self, key: bytes) -> Item:
        item = self._index.get(key)
        if item is None:
            item = Item(key)
            self._index.add(item)
        return item

    def _record(self, rows: Sequence[Row]) -> None:
        self.next_number += len(rows)
        self._uncommitted += rows
        self.rows.add(rows)

    @property
    def changed(self) -> int:
        """Returns the number of changes in the write in progress."""
        return len(self._uncommitted)

    def commit(self) -> list[Row]:
        """Ends a write and returns its rows. The revision advances only if there are any."""
        changes = self._uncommitted
        if changes:
            self.revision += 1
            self._uncommitted = []
        return changes

    # Compaction.

    def compact(self, revision: int) -> None:
        """Makes the revisions before `revision` unreadable. Raises StatusError."""
        if revision <= self.compacted:
            raise COMPACTED.error()
        if revision > self.revision:
            raise FUTURE_REVISION.error()
        self.compacted = revision

    def sweep(self, limit: int) -> bool:
        """Reads at most `limit` compacted rows and drops the rows that they have superseded.

        Returns whether more may remain. Raises Busy before anything has been dropped.
        """
        boundary = self.readers.oldest(self.compacted)
        if boundary <= self.swept_to:
            return False
        if self._revisit is not None and boundary > self._revisit.revision:
            self._sweep_cursor = self._revisit.number
            self._revisit = None
        rows, more = self._next_to_sweep(boundary, limit)
        freed: dict[int, Row] = {}
        for row in rows:
            if row.revision < boundary:
                # A put frees the older rows of its key. A deletion also frees itself.
                drop_below = row.stamp + 1 if row.deleted else row.stamp
            else:
                # A watch may start at the boundary, and then needs all rows of that revision.
                drop_below = start_of(boundary)
                self._revisit = self._revisit or row
            freed.update(dict.fromkeys(self._forget(row.key, drop_below), row))
            self._sweep_cursor = row.number + 1
        self.rows.drop(freed)
        if not more:
            self.swept_to = boundary
        return more

    def _next_to_sweep(self, boundary: int, limit: int) -> tuple[list[Row], bool]:
        """Returns a slice of the rows up to revision `boundary`, and whether more may follow."""
        rows: list[Row] = []
        size = 0
        for row in self.rows.read(self._sweep_cursor):
            if row.revision > boundary:
                break
            rows.append(row)
            size += len(row.kv)
            if len(rows) >= limit or size >= SWEEP_SLICE_BYTES:
                return rows, True
        return rows, False

    def _forget(self, key: bytes, end: int) -> list[int]:
        """Removes a key's stamps below `end` from the index, and returns their row numbers."""
        item = self._index.get(key)
        assert item is not None
        numbers = [*map(number_of, item.forget(end))]
        if not item.last:
            self._index.remove(key)
        return numbers

    # Past changes, for watches and the key history.

    def previous(self, row: Row) -> int:
        """Returns the stamp of the row's key as of the preceding revision, for prev_kv.

        The stamp reads as a deletion if the key did not exist, or if `row` is a put that created
        the key, even after a deletion in the same write. It is ABSENT if that row has been swept.
        """
        if not row.deleted:
            _, created, _, _ = parse_index_fields(row.kv, row.revision)
            if created == row.revision:
                return ABSENT
        item = self._index.get(row.key)
        assert item is not None
        return item.before(start_of(row.revision))

    def before(self, row: Row) -> bytes | None:
        """Returns the KeyValue of `previous`, or None if there is none or it is compacted."""
        if row.revision <= self.compacted:
            return None
        stamp = self.previous(row)
        return None if is_deletion(stamp) else self.kv(stamp)

    def since(self, revision: int) -> Iterator[Row]:
        """Returns the rows of `revision` and later, in order."""
        return self.rows.read(self.rows.first_of(revision))

    def changes(self, key: bytes, before: int) -> Iterator[Row]:
        """Yields a key's stored rows that precede revision `before`, newest first."""
        item = self._index.get(key)
        if item is None:
            return
        stamp = item.before(start_of(min(before, self.revision + 1)))
        while stamp != ABSENT:
            yield self.rows.row(number_of(stamp))
            stamp = item.before(stamp)

    def oldest(self, key: bytes) -> int:
        """Returns the revision of a key's oldest stored row, or 0 if it has none."""
        item = self._index.get(key)
        return 0 if item is None else revision_of(item.oldest)

    def changed_since(self, first: bytes, end: bytes, revision: int) -> Iterator[tuple[bytes, int]]:
        """Yields the keys in a range that changed after `revision`, with their stamps as of it."""
        bound = start_of(revision + 1)
        for item in self._index.between(first, end):
            if item.last >= bound:
                yield item.key, item.before(bound)

    def revision_at(self, at: int) -> int:
        """Returns the latest revision at a time in nanoseconds since 1970, judging by the rows."""
        # This is a binary search for the first row that is later than `at`.
        low = 0
        high = self.next_number
        while low < high:
            middle = (low + high) // 2
            row = next(self.rows.read(middle), None)
            if row is not None and row.at <= at:
                low = row.number + 1
            else:
                high = middle
        row = next(self.rows.read(low), None)
        return self.revision if row is None else row.revision - 1
