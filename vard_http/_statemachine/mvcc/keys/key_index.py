"""The in-memory index of all keys that have a stored row, in byte order.

The keys are held in sorted chunks of a few hundred. An insertion therefore moves little data, the
index never has to be copied as it grows, and counting a large range only sums per-chunk counts.

A key is live if its last change is a put. A deleted key stays in the index until it is compacted.

A row is the stored form of one change of a key (rows.py). The index refers to a row by its stamp,
an integer that packs the row's revision, number and size (stamps.py).
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from itertools import compress
from operator import attrgetter
from typing import Final

import msgspec

from vard_http._statemachine.mvcc.keys.stamps import ABSENT, DELETION

MAX_CHUNK_KEYS: Final = 1024
"""A chunk that would grow beyond this size is split in two."""

_key_of: Final = attrgetter("key")
_created_of: Final = attrgetter("created")
_live_count_of: Final = attrgetter("live_count")
_counted_at_of: Final = attrgetter("counted_at")

KeyRange = tuple[bytes, bytes | None]
"""A KeyRange is a half-open interval. Its end is None if it has no upper bound."""


class Item(msgspec.Struct, gc=False):
    """Holds a key's current create revision, version and lease, and the stamps of its rows.

    `created` is 0 while the key is deleted. `last` is the stamp (see stamps.py) of the newest row,
    or 0 if there is none. `older` holds the other stamps in order, and may start with ABSENT in
    place of stamps that were forgotten.

    Most keys have a single row and therefore need no list. That matters with millions of keys,
    where every object per key is costly, especially one that the garbage collector tracks.
    Nor does deleting such a key need one: `older` is then the stamp of its value. So read
    `older_stamps`, which is always a sequence.
    """

    key: bytes
    last: int = 0
    older: list[int] | tuple[()] | int = ()
    created: int = 0
    version: int = 0
    lease: int = 0

    @property
    def older_stamps(self) -> Sequence[int]:
        older = self.older
        return (older,) if isinstance(older, int) else older

    def add_stamp(self, stamp: int) -> None:
        """Records the stamp of the key's newest row."""
        older = self.older
        if isinstance(older, list):
            older.append(self.last)
        elif older:
            self.older = [*self.older_stamps, self.last]
        elif self.last:
            self.older = self.last if stamp & DELETION else [self.last]
        self.last = stamp

    def before(self, end: int) -> int:
        """Returns the last stamp below `end`, or ABSENT if there is none."""
        if self.last < end:
            return self.last or ABSENT
        older = self.older if isinstance(self.older, list) else self.older_stamps
        index = bisect_left(older, end)
        return older[index - 1] if index else ABSENT

    def after(self, stamp: int) -> int | None:
        """Returns the first stamp above `stamp`, or None if there is none."""
        if self.last <= stamp:
            return None
        older = self.older if isinstance(self.older, list) else self.older_stamps
        index = bisect_right(older, stamp)
        return older[index] if index < len(older) else self.last

    @property
    def oldest(self) -> int:
        """Returns the first stamp that has not been forgotten."""
        older = self.older_stamps
        first = bisect_right(older, ABSENT)
        return older[first] if first < len(older) else self.last

    def forget(self, end: int) -> Sequence[int]:
        """Drops the stamps below `end` and returns them."""
        older = self.older if isinstance(self.older, list) else [*self.older_stamps]
        first = bisect_right(older, ABSENT)
        if self.last < end:
            dropped = [*older[first:], self.last]
            self.last = 0
            self.older = ()
            return dropped
        stop = max(first, bisect_left(older, end))
        dropped = older[first:stop]
        # Deleting from the front moves the whole list, which would make the compaction of a key
        # with many revisions quadratic. So the list is cut only when half of it is forgotten.
        if 2 * stop >= len(older):
            self.older = older[stop:] or ()
        else:
            older[first:stop] = [ABSENT] * len(dropped)
        return dropped


class _Chunk(msgspec.Struct, gc=False):
    """Holds consecutive keys and their items in parallel lists, and counts the live ones."""

    keys: list[bytes]
    items: list[Item]
    live_count: int
    counted_at: int
    """No key of the chunk has been created or deleted after this revision."""


def bounds(key: bytes, range_end: bytes) -> KeyRange:
    """Converts a request's range to a half-open interval (v3 contract 3.2)."""
    if not range_end:
        # Appending a zero byte gives the next key in byte order.
        return key, key + b"\0"
    if range_end == b"\0":
        # In etcd's API, a single zero byte means "all keys from `key` on".
        return key, None
    return key, range_end


def _count_live(items: Sequence[Item]) -> int:
    return len(items) - list(map(_created_of, items)).count(0)


class KeyIndex:
    """Maps keys to their items and iterates over key ranges in order."""

    def __init__(self) -> None:
        self._chunks: list[_Chunk] = []
        self._firsts: list[bytes] = []
        """Holds the first key of each chunk. Chunks are never empty."""
        self._last_found: Item | None = None
        """The latest result of `get`. A Txn usually writes the key that it has just compared."""
        self.live_count = 0
        self.live_key_bytes = 0
        self.deleted_count = 0
        self.deleted_key_bytes = 0

    def extend(self, items: Sequence[Item], revision: int) -> None:
        """Appends `items`, which must be sorted, above all other keys, and as of `revision`."""
        # Chunks start half full, so that the first insertions do not split them.
        size = MAX_CHUNK_KEYS // 2
        for start in range(0, len(items), size):
            chunk_items = list(items[start : start + size])
            keys = list(map(_key_of, chunk_items))
            self._chunks.append(_Chunk(keys, chunk_items, _count_live(chunk_items), revision))
            self._firsts.append(keys[0])
            live_count = self._chunks[-1].live_count
            live_key_bytes = sum(map(len, compress(keys, map(_created_of, chunk_items))))
            self.live_count += live_count
            self.live_key_bytes += live_key_bytes
            self.deleted_count += len(keys) - live_count
            self.deleted_key_bytes += sum(map(len, keys)) - live_key_bytes

    def pieces(self) -> list[object]:
        """Returns objects of bounded size that together keep the index's memory alive."""
        return list(self._chunks)

    def __len__(self) -> int:
        """Returns the number of chunks, not of keys."""
        return len(self._chunks)

    def get(self, key: bytes) -> Item | None:
        """Returns the item of a live or deleted key, or None if the key is not in the index."""
        next_chunk = bisect_right(self._firsts, key)
        if next_chunk:
            chunk = self._chunks[next_chunk - 1]
            keys = chunk.keys
            index = bisect_left(keys, key)
            if index < len(keys) and keys[index] == key:
                item = self._last_found = chunk.items[index]
                return item
        return None

    def get_for_put(self, key: bytes, revision: int) -> Item:
        """Returns the item of a key, which is added if necessary, for a put at `revision`.

        The key counts as live from now on, so the caller must set `created` if that is 0.
        """
        item = self._last_found
        if item is not None and item.key == key and item.created:  # A live key is never removed.
            return item
        if not self._chunks:
            self._firsts.append(key)
            self._chunks.append(_Chunk([], [], 0, 0))
        number = (bisect_right(self._firsts, key) or 1) - 1
        chunk = self._chunks[number]
        keys = chunk.keys
        index = bisect_left(keys, key)
        if index < len(keys) and keys[index] == key:
            item = chunk.items[index]
            if item.created:
                return item
            self.deleted_count -= 1
            self.deleted_key_bytes -= len(key)
        elif len(keys) >= MAX_CHUNK_KEYS:
            self._split(number)
            return self.get_for_put(key, revision)
        else:
            item = Item(key)
            keys.insert(index, key)
            chunk.items.insert(index, item)
            self._firsts[number] = keys[0]
        self.live_count += 1
        self.live_key_bytes += len(key)
        chunk.live_count += 1
        chunk.counted_at = revision
        return item

    def remove(self, key: bytes) -> None:
        """Removes a deleted key from the index."""
        number = bisect_right(self._firsts, key) - 1
        chunk = self._chunks[number]
        index = bisect_left(chunk.keys, key)
        del chunk.keys[index]
        del chunk.items[index]
        self.deleted_count -= 1
        self.deleted_key_bytes -= len(key)
        if chunk.keys:
            self._firsts[number] = chunk.keys[0]
        else:
            del self._chunks[number]
            del self._firsts[number]

    def mark_deleted(self, items: Sequence[Item], revision: int) -> None:
        """Counts live `items`, which must be sorted by key, as deleted."""
        key_bytes = sum(map(len, map(_key_of, items)))
        self.live_count -= len(items)
        self.live_key_bytes -= key_bytes
        self.deleted_count += len(items)
        self.deleted_key_bytes += key_bytes
        start = 0
        # Each iteration handles all the items that are in one chunk.
        while start < len(items):
            next_chunk = bisect_right(self._firsts, items[start].key)
            stop = len(items)
            if next_chunk < len(self._firsts):
                stop = bisect_left(items, self._firsts[next_chunk], start, key=_key_of)
            chunk = self._chunks[next_chunk - 1]
            chunk.live_count -= stop - start
            chunk.counted_at = revision
            start = stop

    def between(self, first: bytes, end: bytes | None) -> Iterator[Item]:
        """Yields the items with first <= key < end. The index must not change meanwhile."""
        for chunk, start, stop in self._chunk_slices(first, end):
            yield from chunk.items[start:stop]

    def live_between(self, first: bytes, end: bytes | None) -> Iterator[Item]:
        """Yields the items of `between` that are live."""
        for chunk, start, stop in self._chunk_slices(first, end):
            if chunk.live_count:
                yield from filter(_created_of, chunk.items[start:stop])

    def count_live(self, first: bytes, end: bytes | None) -> int:
        """Returns the number of live keys with first <= key < end."""
        numbers = self._chunk_numbers(first, end)
        inner = self._chunks[numbers.start + 1 : numbers.stop - 1] if numbers else []
        count: int = sum(map(_live_count_of, inner))
        # Only the first and the last chunk can be partly outside the range.
        for number in {*numbers[:1], *numbers[-1:]}:
            chunk, start, stop = self._overlap(number, first, end)
            is_whole = stop - start == len(chunk.keys)
            count += chunk.live_count if is_whole else _count_live(chunk.items[start:stop])
        return count

    def changed_ranges(self, first: bytes, end: bytes | None, revision: int) -> list[KeyRange]:
        """Returns the parts of a range in which a key may have been created or deleted lately.

        Outside them, the keys that are live now are those that were live before `revision`.
        """
        numbers = self._chunk_numbers(first, end)
        chunks = self._chunks[numbers.start : numbers.stop]
        ranges: list[KeyRange] = []
        if max(map(_counted_at_of, chunks), default=0) >= revision:
            for number, chunk in zip(numbers, chunks, strict=True):
                if chunk.counted_at >= revision:
                    stop = end if number == numbers[-1] else self._firsts[number + 1]
                    ranges.append((max(first, chunk.keys[0]), stop))
        return ranges

    def _chunk_numbers(self, first: bytes, end: bytes | None) -> range:
        """Returns the positions of the chunks that overlap a range."""
        start = max(0, bisect_right(self._firsts, first) - 1)
        return range(start, len(self._chunks) if end is None else bisect_left(self._firsts, end))

    def _overlap(self, number: int, first: bytes, end: bytes | None) -> tuple[_Chunk, int, int]:
        """Returns a chunk, with the start and the stop of its overlap with a range."""
        chunk = self._chunks[number]
        start = bisect_left(chunk.keys, first)
        return chunk, start, len(chunk.keys) if end is None else bisect_left(chunk.keys, end)

    def _chunk_slices(self, first: bytes, end: bytes | None) -> Iterator[tuple[_Chunk, int, int]]:
        """Yields the `_overlap` of each chunk that overlaps a range."""
        for number in self._chunk_numbers(first, end):
            yield self._overlap(number, first, end)

    def _split(self, number: int) -> None:
        """Moves the upper half of a chunk into a new chunk."""
        chunk = self._chunks[number]
        half = len(chunk.keys) // 2
        items = chunk.items[half:]
        live_count = _count_live(items)
        upper = _Chunk(chunk.keys[half:], items, live_count, chunk.counted_at)
        del chunk.keys[half:]
        del chunk.items[half:]
        chunk.live_count -= live_count
        self._chunks.insert(number + 1, upper)
        self._firsts.insert(number + 1, upper.keys[0])
