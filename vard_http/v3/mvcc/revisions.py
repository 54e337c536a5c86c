"""The store of revisions: every change of a key until it is compacted away (contract 3.1, 3.7).

A write that changes something makes one revision, however many keys it changes. Each change is a
`Row`: the KeyValue as it is sent to clients, encoded once. Rows are numbered in the order they were
made, and kept by a `Rows`, on disk or in memory. The index here holds of each key only the stamps
of its rows (stamps.py).

A compaction counts at once for new reads. `sweep` then goes through the compacted rows, in slices,
and drops what they have replaced. It stops at the revision of the oldest open reader.

| a row | is read | is dropped |
| --- | --- | --- |
| the newest of its key, not a deletion | yes | never |
| of revision `compacted` or later | by revision, by watches | after a later compaction |
| an earlier one that was replaced at or before `compacted` | never | by `sweep` |
| an earlier deletion | never | by `sweep` |
"""

import hashlib
from bisect import bisect_left
from collections.abc import Callable, Iterator, Sequence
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
"""The revision of an empty store."""

NEVER_COMPACTED: Final = -1
"""`compacted` of a store that never was."""

SWEEP_SLICE_BYTES: Final = 1 << 20
"""One call of `sweep` reads rows of about so many bytes at most."""

_HASH_SLICE_KEYS: Final = 500
_HASH_SLICE_BYTES: Final = 1 << 20
"""One slice of a fingerprint takes so many keys, or bytes."""

_ROW_COST_BYTES: Final = 2 << 10
"""Reading a row costs about as much time as so many bytes more in it."""


Put = tuple[str, bytes, bytes]
"""Who asked, a key, and what its KeyValue ends with: see keyvalue.encode_end."""


def mod_revision_of(item: Item) -> int:
    """The revision of a key's last change."""
    return revision_of(item.last)


def _readable_stamps(item: Item, compacted: int, end: int) -> list[int]:
    """Return the stamps below `end`; of those below `compacted` only the last, if it is a put."""
    stamps = [*item.older, item.last]
    later = stamps[bisect_left(stamps, compacted) : bisect_left(stamps, end)]
    kept = item.before(compacted)
    return later if is_deletion(kept) else [kept, *later]


class Revisions:
    """Keys and their changes. A write is some calls of `put` and `delete`, and then `commit`."""

    def __init__(self, rows: Rows) -> None:
        self.rows = rows
        self.revision = FIRST_REVISION
        self.compacted = NEVER_COMPACTED
        """Revisions before this one cannot be read any more."""
        self.readers = Readers()
        self._index = KeyIndex()
        self.next_number = 1
        """What the next row gets."""
        self._uncommitted: list[Row] = []
        """The changes of the write that is being made."""
        self.at = 0
        self.by = ""
        """When, and by whom, what is written now was asked for."""
        self._sweep_cursor = 1
        """`sweep` goes on at this row."""
        self._revisit: Row | None = None
        """The first row that `sweep` has kept for watchers: the next compaction begins there."""
        self.swept_to = NEVER_COMPACTED
        """All is dropped that a compaction at this revision frees."""

    @property
    def is_writing(self) -> bool:
        """Whether a write is being made: between its slices nobody may read but by revision."""
        return bool(self._uncommitted)

    @property
    def current(self) -> int:
        """The revision that reads show: within a write, its own once it has changed something."""
        return self.revision + bool(self._uncommitted)

    @property
    def end(self) -> int:
        """A bound above the stamps of all rows so far, and below those of all later ones."""
        return stamp_of(self.current, self.next_number)

    def state(self) -> tuple[int, int, int]:
        """What `load` needs beside the rows."""
        return self.revision, self.compacted, self.next_number - len(self._uncommitted)

    def load(self, revision: int, compacted: int, next_number: int) -> list[Item]:
        """Take over the rows that are kept; the keys that have a lease."""
        self.revision, self.compacted, self.next_number = revision, compacted, next_number
        self._sweep_cursor, self.swept_to = next_number, NEVER_COMPACTED
        self.rows.truncate(next_number)
        items: dict[bytes, Item] = {}
        leased: dict[bytes, Item] = {}
        made = 0
        for row in self.rows.read(0):
            key, created, version, lease = parse_index_fields(row.kv, row.revision)
            if created != made:
                made = created  # else one object serves the keys of a transaction
            new = Item(key, row.stamp, (), made, version, lease)
            if (item := items.setdefault(key, new)) is not new:
                item.add_stamp(new.last)
                item.created, item.version, item.lease = made, version, lease
            if (item is not new or row.deleted) and row.number < self._sweep_cursor:
                # Earlier rows free nothing, so they need not be read again after every start.
                self._sweep_cursor = row.number
            if lease:
                leased[key] = item
        self._index = KeyIndex(sorted(items.values(), key=attrgetter("key")))
        return [item for item in leased.values() if item.lease]

    @property
    def chunks(self) -> int:
        """How many lists of some hundred keys the index has."""
        return len(self._index)

    # Reading.

    def get_live(self, key: bytes) -> Item | None:
        """A key that exists now."""
        item = self._index.get(key)
        return item if item is not None and item.created else None

    def first_live(self, key: bytes, range_end: bytes, limit: int) -> list[Item]:
        """The first of `live_in_range`."""
        return list(islice(self._index.live_between(*bounds(key, range_end)), limit))

    def live_in_range(self, key: bytes, range_end: bytes) -> list[Item]:
        """The keys of a range that exist now, in their order."""
        if not range_end:
            return [] if (item := self.get_live(key)) is None else [item]
        return list(self._index.live_between(*bounds(key, range_end)))

    def kv(self, stamp: int) -> bytes:
        """The encoded KeyValue of a change."""
        return self.rows.kv(number_of(stamp))

    def kvs(self, stamps: Sequence[int]) -> list[bytes] | None:
        """Those of several, unless that is Busy."""
        try:
            return [*map(self.kv, stamps)]
        except Busy:
            return None

    def newest(self, item: Item) -> bytes:
        """The encoded KeyValue of a living key."""
        return self.rows.kv(number_of(item.last))

    def check(self, revision: int) -> None:
        """Raises StatusError if `revision` cannot be read; 0 and less mean the newest."""
        if revision > self.revision:
            raise FUTURE_REVISION.error()
        if 0 < revision < self.compacted:
            raise COMPACTED.error()

    def stamps_at(
        self, first: bytes, end: bytes | None, revision: int, limit: int
    ) -> tuple[list[int], bytes | None]:
        """The stamps of those of the next `limit` keys that existed at `revision`.

        And where to go on from; None if that was all.
        """
        return self.stamps_below(first, end, start_of(revision + 1), limit)

    def stamps_below(
        self, first: bytes, end: bytes | None, bound: int, limit: int
    ) -> tuple[list[int], bytes | None]:
        """Do as `some`, but with only the rows whose stamps are below `bound`."""
        index = self._index
        between = index.live_between if bound >= self.end else index.between
        items = list(islice(between(first, end), limit))
        stamps = []
        for item in items:
            stamp = item.last
            if stamp >= bound:
                stamp = item.before(bound)
            if not stamp & DELETION:
                stamps.append(stamp)
        return stamps, items[-1].key + b"\0" if len(items) == limit else None

    def count(self, key: bytes, range_end: bytes) -> int:
        """How many keys of a range exist now."""
        return self._index.count_live(*bounds(key, range_end))

    def exists(self, row: Row, revision: int) -> bool:
        """Whether a change is what its key has at `revision`, which is not before it."""
        item = self._index.get(row.key)
        assert item is not None
        return not row.deleted and item.before(start_of(revision + 1)) == row.stamp

    def fingerprint(self, into: "hashlib._Hash") -> Iterator[None]:
        """Add all that can be read now, however far compactions have been carried out.

        In slices, between which there may be writes, but no `sweep`.
        """
        into.update(b"%d %d " % (self.revision, self.compacted))
        compacted, end = start_of(max(0, self.compacted + 1)), start_of(self.revision + 1)
        key, cost = b"", 0
        while items := list(islice(self._index.between(key, None), _HASH_SLICE_KEYS)):
            for item in items:
                for stamp in _readable_stamps(item, compacted, end):
                    while (kvs := self.kvs((stamp,))) is None:
                        yield
                    into.update(b"%d " % revision_of(stamp) + kvs[0])
                    cost += len(kvs[0]) + _ROW_COST_BYTES
                    if cost >= _HASH_SLICE_BYTES:
                        cost = 0
                        yield
            key = items[-1].key + b"\0"
            yield

    # Writing.

    def put(self, key: bytes, value: bytes, lease: int, item: Item | None = None) -> None:
        """Set a key; `lease` of 0 is none. `item` is what `living` found, if it was asked."""
        item = item or self._get_or_add_item(key)
        item.lease = lease
        end, position = encode_kv_suffix(value, lease), len(self._uncommitted)
        revision = (
            self._uncommitted[0].revision if position else self.revision + 1
        )  # one object for all
        self._record((self._put(item, revision, self.next_number, position, end),))

    def _put(self, item: Item, revision: int, number: int, position: int, end: bytes) -> Row:
        """Change a key, whose KeyValue will end with `end`; the row of that."""
        if not item.created:
            item.created = revision
            self._index.adjust_live_count(item.key, 1)
        item.version = version = item.version + 1
        kv = encode_kv(item.key, item.created, revision, version, end)
        item.add_stamp(stamp_of(revision, number, len(kv)))
        return Row(number, revision, position, False, kv, self.at, self.by)

    def put_each(self, puts: Sequence[Put], move: Callable[[bytes, int, int], None]) -> list[Row]:
        """Set keys, each in a write of its own; `move` takes them from their leases."""
        revision, number, index, rows = self.revision, self.next_number, self._index, []
        for self.by, key, end in puts:
            revision += 1
            item = index.get(key) or self._get_or_add_item(key)
            if item.lease:
                move(key, item.lease, 0)
                item.lease = 0
            rows.append(self._put(item, revision, number, 0, end))
            number += 1
        self.revision, self.next_number = revision, number
        self.rows.add(rows)
        return rows

    def delete(self, items: Sequence[Item]) -> None:
        """Delete living keys, which are in order."""
        self._index.mark_deleted(items)
        revision, at, by = self.revision + 1, self.at, self.by
        before = self.next_number - len(self._uncommitted)
        rows = []
        for number, item in enumerate(items, self.next_number):
            item.created = item.version = item.lease = 0
            kv = encode_deletion(item.key)
            item.add_stamp(stamp_of(revision, number, len(kv), deleted=True))
            rows.append(Row(number, revision, number - before, True, kv, at, by))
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
        """How many changes the write has so far."""
        return len(self._uncommitted)

    def commit(self) -> list[Row]:
        """End a write; its changes, whose revision is the store's from now on."""
        changes = self._uncommitted
        if changes:
            self.revision += 1
            self._uncommitted = []
        return changes

    # Compaction.

    def compact(self, revision: int) -> None:
        """Let nobody read before `revision` any more. Raises StatusError."""
        if revision <= self.compacted:
            raise COMPACTED.error()
        if revision > self.revision:
            raise FUTURE_REVISION.error()
        self.compacted = revision

    def sweep(self, limit: int) -> bool:
        """Drop what compactions freed, reading `limit` rows at most; whether there may be more.

        Raises Busy, before anything is forgotten.
        """
        boundary = self.readers.oldest(self.compacted)
        if boundary <= self.swept_to:
            return False
        if self._revisit is not None and boundary > self._revisit.revision:
            self._sweep_cursor, self._revisit = self._revisit.number, None
        rows, more = self._next_to_sweep(boundary, limit)
        freed: dict[int, Row] = {}
        for row in rows:
            if row.revision < boundary:
                # A deletion frees itself, too.
                needless = row.stamp + 1 if row.deleted else row.stamp
            else:
                # A watch may begin at the boundary, and then gets all rows of that revision.
                needless = start_of(boundary)
                self._revisit = self._revisit or row
            freed.update(dict.fromkeys(self._forget(row.key, needless), row))
            self._sweep_cursor = row.number + 1
        self.rows.drop(freed)
        if not more:
            self.swept_to = boundary
        return more

    def _next_to_sweep(self, boundary: int, limit: int) -> tuple[list[Row], bool]:
        """Read a slice of the rows up to revision `boundary`; tell whether more may follow."""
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
        """Take the stamps below `end` out of the index; return the numbers of their rows."""
        item = self._index.get(key)
        assert item is not None
        numbers = [*map(number_of, item.forget(end))]
        if not item.last:
            self._index.remove(key)
        return numbers

    # History.

    def previous(self, row: Row) -> int:
        """Return the stamp of what the key of a change was at the revision before, for watches.

        It is that of a deletion if the key did not exist, or if the change is a put that made the
        key, be it after a deletion of the same write. If that row was swept, it is ABSENT.
        """
        if not row.deleted and parse_index_fields(row.kv, row.revision)[1] == row.revision:
            return ABSENT
        item = self._index.get(row.key)
        assert item is not None
        return item.before(start_of(row.revision))

    def before(self, row: Row) -> bytes | None:
        """Read the KeyValue of `previous`; None if there is none, or if it is compacted away."""
        if row.revision <= self.compacted:
            return None
        stamp = self.previous(row)
        return None if is_deletion(stamp) else self.kv(stamp)

    def since(self, revision: int) -> Iterator[Row]:
        """The changes of `revision` and later, in their order."""
        return self.rows.read(self.rows.first_of(revision))

    def changes(self, key: bytes, before: int) -> Iterator[Row]:
        """The changes of one key before revision `before` that are on record, the last first."""
        if (item := self._index.get(key)) is not None:
            stamp = item.before(start_of(min(before, self.revision + 1)))
            while stamp != ABSENT:
                yield self.rows.row(number_of(stamp))
                stamp = item.before(stamp)

    def oldest(self, key: bytes) -> int:
        """The revision of the first change of a key that is on record; 0 if there is none."""
        item = self._index.get(key)
        return 0 if item is None else revision_of(item.oldest)

    def changed_since(self, first: bytes, end: bytes, revision: int) -> Iterator[tuple[bytes, int]]:
        """The keys of a range that were changed after `revision`, with their stamps there."""
        behind = start_of(revision + 1)
        for item in self._index.between(first, end):
            if item.last >= behind:
                yield item.key, item.before(behind)

    def revision_at(self, at: int) -> int:
        """The newest revision at a time, in nanoseconds since 1970, as far as rows tell."""
        low, high = 0, self.next_number
        while low < high:
            middle = (low + high) // 2
            row = next(self.rows.read(middle), None)
            if row is not None and row.at <= at:
                low = row.number + 1
            else:
                high = middle
        row = next(self.rows.read(low), None)
        return self.revision if row is None else row.revision - 1
