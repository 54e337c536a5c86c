"""The store of revisions: every change of a key until it is compacted away (contract 3.1, 3.7).

A write that changes something makes one revision, however many keys it changes. Each change is a
`Row`: the KeyValue as it is sent to clients, encoded once. Rows are numbered in the order they were
made, and kept by a `Rows`, on disk or in memory. The index here holds of each key only the stamps
of its rows, one whole number each:

    revision << 64 | the row's number << 1 | whether the row is a deletion

so that stamps sort by revision. A compaction counts at once for whoever reads; the rows it frees
are found by going through those it passes over, and dropped in slices.

| a row                                          | is read | is dropped |
| ---------------------------------------------- | ------- | ---------- |
| the newest of its key, not a deletion          | yes     | never      |
| followed by another one at or before `compacted` | never | by `sweep` |
| a deletion at or before `compacted`            | never   | by `sweep` |
| any other                                      | by revision, by watches | once compacted |
"""

import contextlib
import hashlib
from bisect import bisect_left
from collections.abc import Callable, Iterator, Sequence
from itertools import islice
from operator import attrgetter
from typing import Final

from vard_http.mvcc.errors import COMPACTED, FUTURE_REVISION
from vard_http.mvcc.keys import Item, KeyIndex, bounds
from vard_http.mvcc.keyvalue import encode_deletion, encode_end, encode_kv, fields_of, life_of
from vard_http.mvcc.rows import REVISION_SHIFT, Busy, Row, Rows

FIRST_REVISION: Final = 1
"""The revision of an empty store."""

NEVER: Final = -1
"""`compacted` of a store that never was."""

_NEXT_NUMBER: Final = 1 << 1
_SLICE: Final = 500
_NUMBER_MASK: Final = (1 << 63) - 1


Put = tuple[str, bytes, bytes]
"""Who asked, a key, and what its KeyValue ends with: see keyvalue.encode_end."""


def modified(item: Item) -> int:
    """The revision of a key's last change."""
    return item.last >> REVISION_SHIFT


class Revisions:
    """Keys and their changes. A write is some calls of `put` and `delete`, and then `commit`."""

    def __init__(self, rows: Rows) -> None:
        self.rows = rows
        self.revision = FIRST_REVISION
        self.compacted = NEVER
        """Revisions before this one cannot be read any more."""
        self._index = KeyIndex()
        self.next_number = 1
        """What the next row gets."""
        self._open: list[Row] = []
        """The changes of the write that is being made."""
        self.at = 0
        self.by = ""
        """When, and by whom, what is written now was asked for."""
        self._swept = 1
        """Rows before this number have been looked at by `sweep`."""
        self._swept_to = NEVER
        """For which `compacted` all has been dropped."""

    @property
    def is_writing(self) -> bool:
        """Whether a write is being made: between its slices nobody may read but by revision."""
        return bool(self._open)

    @property
    def current(self) -> int:
        """The revision that reads show: within a write, its own once it has changed something."""
        return self.revision + bool(self._open)

    def state(self) -> tuple[int, int, int]:
        """What `load` needs beside the rows."""
        return self.revision, self.compacted, self.next_number - len(self._open)

    def load(self, revision: int, compacted: int, next_number: int) -> list[Item]:
        """Take over the rows that are kept; the keys that have a lease."""
        self.revision, self.compacted, self.next_number = revision, compacted, next_number
        self._swept, self._swept_to = 1, NEVER
        self.rows.cut(next_number)
        items: dict[bytes, Item] = {}
        leased: dict[bytes, Item] = {}
        made = 0
        for row in self.rows.read(0):
            key, created, version, lease = life_of(row.kv, row.revision)
            if created != made:
                made = created  # else one object serves the keys of a transaction
            new = Item(key, row.stamp, (), made, version, lease)
            if (item := items.setdefault(key, new)) is not new:
                item.change(new.last)
                item.created, item.version, item.lease = made, version, lease
            if lease:
                leased[key] = item
        self._index = KeyIndex(sorted(items.values(), key=attrgetter("key")))
        return [item for item in leased.values() if item.lease]

    @property
    def chunks(self) -> int:
        """How many lists of some hundred keys the index has."""
        return len(self._index)

    # Reading.

    def living(self, key: bytes) -> Item | None:
        """A key that exists now."""
        item = self._index.get(key)
        return item if item is not None and item.created else None

    def some_living(self, key: bytes, range_end: bytes, most: int) -> list[Item]:
        """The first of `living_between`."""
        return list(islice(self._index.living(*bounds(key, range_end)), most))

    def living_between(self, key: bytes, range_end: bytes) -> list[Item]:
        """The keys of a range that exist now, in their order."""
        if not range_end:
            return [] if (item := self.living(key)) is None else [item]
        return list(self._index.living(*bounds(key, range_end)))

    def kv(self, stamp: int) -> bytes:
        """The encoded KeyValue of a change."""
        return self.rows.kv(stamp >> 1 & _NUMBER_MASK)

    def kvs(self, stamps: Sequence[int]) -> list[bytes] | None:
        """Those of several, unless that is Busy."""
        with contextlib.suppress(Busy):
            return [*map(self.kv, stamps)]
        return None

    def newest(self, item: Item) -> bytes:
        """The encoded KeyValue of a living key."""
        return self.rows.kv(item.last >> 1 & _NUMBER_MASK)

    def check(self, revision: int) -> None:
        """Raises StatusError if `revision` cannot be read; 0 and less mean the newest."""
        if revision > self.current:
            raise FUTURE_REVISION.error()
        if 0 < revision < self.compacted:
            raise COMPACTED.error()

    def some(
        self, first: bytes, end: bytes | None, revision: int, most: int
    ) -> tuple[list[int], bytes | None]:
        """The stamps of those of the next `most` keys that existed at `revision`.

        And where to go on from; None if that was all.
        """
        index = self._index
        between = index.living if revision == self.current else index.between
        items = list(islice(between(first, end), most))
        behind = revision + 1 << REVISION_SHIFT
        stamps = []
        for item in items:
            stamp = item.last
            if stamp >= behind:
                stamp = item.before(behind)
            if not stamp & 1:
                stamps.append(stamp)
        return stamps, items[-1].key + b"\0" if len(items) == most else None

    def count(self, key: bytes, range_end: bytes) -> int:
        """How many keys of a range exist now."""
        return self._index.alive(*bounds(key, range_end))

    def exists(self, row: Row, revision: int) -> bool:
        """Whether a change is what its key has at `revision`, which is not before it."""
        item = self._index.get(row.key)
        assert item is not None
        return not row.deleted and item.before(revision + 1 << REVISION_SHIFT) == row.stamp

    def fingerprint(self, into: "hashlib._Hash") -> Iterator[None]:
        """Add all that can be read now, however far compactions have been carried out.

        In slices, between which there may be writes, but no `sweep`.
        """
        into.update(b"%d %d " % (self.revision, self.compacted))
        compacted = max(0, self.compacted + 1) << REVISION_SHIFT
        end = self.revision + 1 << REVISION_SHIFT
        key = b""
        while items := list(islice(self._index.between(key, None), _SLICE)):
            for item in items:
                stamps = [*item.older, item.last]
                first = max(0, bisect_left(stamps, compacted) - 1)
                for stamp in stamps[first : bisect_left(stamps, end)]:
                    if not stamp & 1 or stamp >= compacted:
                        while (kvs := self.kvs((stamp,))) is None:
                            yield
                        into.update(b"%d " % (stamp >> REVISION_SHIFT) + kvs[0])
            key = items[-1].key + b"\0"
            yield

    # Writing.

    def put(self, key: bytes, value: bytes, lease: int, item: Item | None = None) -> None:
        """Set a key; `lease` of 0 is none. `item` is what `living` found, if it was asked."""
        item = item or self._item(key)
        item.lease = lease
        end, position = encode_end(value, lease), len(self._open)
        revision = self._open[0].revision if position else self.revision + 1  # one object for all
        self._record((self._put(item, revision, self.next_number, position, end),))

    def _put(self, item: Item, revision: int, number: int, position: int, end: bytes) -> Row:
        """Change a key, whose KeyValue will end with `end`; the row of that."""
        if not item.created:
            item.created = revision
            self._index.count_alive(item.key, 1)
        item.version = version = item.version + 1
        item.change(revision << REVISION_SHIFT | number << 1)
        kv = encode_kv(item.key, item.created, revision, version, end)
        return Row(number, revision, position, False, kv, self.at, self.by)

    def put_each(self, puts: Sequence[Put], move: Callable[[bytes, int, int], None]) -> list[Row]:
        """Set keys, each in a write of its own; `move` takes them from their leases."""
        revision, number, index, rows = self.revision, self.next_number, self._index, []
        for self.by, key, end in puts:
            revision += 1
            item = index.get(key) or self._item(key)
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
        self._index.count_dead(items)
        revision, at, by = self.revision + 1, self.at, self.by
        before = self.next_number - len(self._open)
        stamp = revision << REVISION_SHIFT | self.next_number << 1 | 1
        rows = []
        for number, item in enumerate(items, self.next_number):
            item.created = item.version = item.lease = 0
            item.change(stamp)
            stamp += _NEXT_NUMBER
            kv = encode_deletion(item.key)
            rows.append(Row(number, revision, number - before, True, kv, at, by))
        self._record(rows)

    def _item(self, key: bytes) -> Item:
        item = self._index.get(key)
        if item is None:
            item = Item(key)
            self._index.add(item)
        return item

    def _record(self, rows: Sequence[Row]) -> None:
        self.next_number += len(rows)
        self._open += rows
        self.rows.add(rows)

    @property
    def changed(self) -> int:
        """How many changes the write has so far."""
        return len(self._open)

    def commit(self) -> list[Row]:
        """End a write; its changes, whose revision is the store's from now on."""
        changes = self._open
        if changes:
            self.revision += 1
            self._open = []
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
        """Drop what compactions freed, looking at `limit` rows; whether there may be more.

        Raises Busy, before anything is forgotten.
        """
        if self._swept_to == self.compacted:
            return False
        self.rows.drop({})
        freed: dict[int, Row] = {}
        looked = 0
        for row in islice(self.rows.read(self._swept), limit):
            if row.revision > self.compacted:
                break
            looked += 1
            self._swept = row.number + 1
            freed.update(dict.fromkeys(self._freed_by(row), row))
        self.rows.drop(freed)
        if looked < limit:
            self._swept_to = self.compacted
        return looked == limit

    def _freed_by(self, row: Row) -> Iterator[int]:
        """Numbers of rows of the same key that nobody can read, as `row` is compacted."""
        item = self._index.get(row.key)
        assert item is not None
        yield from (stamp >> 1 & _NUMBER_MASK for stamp in item.forget(row.stamp + row.deleted))
        if not item.last:
            self._index.remove(item.key)

    # History.

    def before(self, row: Row) -> bytes | None:
        """What the key of a change was at the revision before, as watches tell it.

        None if it did not exist, if that is compacted away, or if the change is a put that made the
        key, be it anew after a deletion of the same write.
        """
        if row.revision <= self.compacted:
            return None
        if not row.deleted and fields_of(row.kv).created == row.revision:
            return None
        item = self._index.get(row.key)
        assert item is not None
        stamp = item.before(row.revision << REVISION_SHIFT)
        return None if stamp & 1 else self.kv(stamp)

    def since(self, revision: int) -> Iterator[Row]:
        """The changes of `revision` and later, in their order."""
        return self.rows.read(self.rows.first_of(revision))

    def changes(self, key: bytes, before: int) -> Iterator[Row]:
        """The changes of one key before revision `before` that are on record, the last first."""
        if (item := self._index.get(key)) is not None:
            stamp = item.before(min(before, self.revision + 1) << REVISION_SHIFT)
            while stamp > 1:
                yield self.rows.row(stamp >> 1 & _NUMBER_MASK)
                stamp = item.before(stamp)

    def oldest(self, key: bytes) -> int:
        """The revision of the first change of a key that is on record; 0 if there is none."""
        item = self._index.get(key)
        return 0 if item is None else next(iter((*item.older, item.last))) >> REVISION_SHIFT

    def changed_since(self, first: bytes, end: bytes, revision: int) -> Iterator[tuple[bytes, int]]:
        """The keys of a range that were changed after `revision`, with their stamps there."""
        behind = revision + 1 << REVISION_SHIFT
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
