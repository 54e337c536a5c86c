"""This module implements the in-memory index of all keys that have a stored row, in byte order.

The keys are held in sorted chunks of a few hundred. An insertion therefore moves little data, the
index never has to be copied as it grows, and counting a large range only sums per-chunk counts.

A key is live if its last change is a put. A deleted key stays in the index until it is compacted.

A row is the stored form of one change of a key (rows.py). The index refers to a row by its stamp,
an integer that packs the row's revision, number and size (stamps.py).
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from operator import attrgetter
from typing import Final

import msgspec

from vard_http.v3.mvcc.stamps import ABSENT

MAX_CHUNK_KEYS: Final = 1024
"""A chunk that grows beyond this size is split in two."""

_key_of: Final = attrgetter("key")
_created_of: Final = attrgetter("created")


class Item(msgspec.Struct, gc=False):
    """Holds a key's current create revision, version and lease, and the stamps of its rows.

    `created` is 0 while the key is deleted. `last` is the stamp (see stamps.py) of the newest row,
    or 0 if there is none. `older` holds the other stamps in order, and may start with ABSENT in
    place of stamps that were forgotten.

    Most keys have a single row and therefore need no list. That matters with millions of keys,
    where every object per key is costly, especially one that the garbage collector tracks.
    """

    key: bytes
    last: int = 0
    older: list[int] | tuple[()] = ()
    created: int = 0
    version: int = 0
    lease: int = 0

    def add_stamp(self, stamp: int) -> None:
        """Records the stamp of the key's newest row."""
        if self.older:
            self.older.append(self.last)
        elif self.last:
            self.older = [self.last]
        self.last = stamp

    def before(self, end: int) -> int:
        """Returns the last stamp below `end`, or ABSENT if there is none."""
        if self.last < end:
            return self.last or ABSENT
        index = bisect_left(self.older, end)
        return self.older[index - 1] if index else ABSENT

    @property
    def oldest(self) -> int:
        """Returns the first stamp that has not been forgotten."""
        first = bisect_right(self.older, ABSENT)
        return self.older[first] if first < len(self.older) else self.last

    def forget(self, end: int) -> Sequence[int]:
        """Drops the stamps below `end` and returns them."""
        older = self.older or []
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


def bounds(key: bytes, range_end: bytes) -> tuple[bytes, bytes | None]:
    """Converts a request's range to a half-open interval (v3 contract 3.2).

    The end is None if the range has no upper bound.
    """
    if not range_end:
        # Appending a zero byte gives the next key in byte order.
        return key, key + b"\0"
    if range_end == b"\0":
        # In etcd's API, a single zero byte means "all keys from `key` on".
        return key, None
    return key, range_end


class KeyIndex:
    """Maps keys to their items and iterates over key ranges in order."""

    def __init__(self, items: Sequence[Item] = ()) -> None:
        """Builds the index from `items`, which must be sorted by key."""
        self._chunks: list[_Chunk] = []
        # Chunks start half full, so that the first insertions do not split them.
        size = MAX_CHUNK_KEYS // 2
        for start in range(0, len(items), size):
            chunk_items = list(items[start : start + size])
            deleted_count = list(map(_created_of, chunk_items)).count(0)
            keys = list(map(_key_of, chunk_items))
            self._chunks.append(_Chunk(keys, chunk_items, len(chunk_items) - deleted_count))
        self._firsts = [chunk.keys[0] for chunk in self._chunks]
        """This holds the first key of each chunk. Chunks are never empty."""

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
                return chunk.items[index]
        return None

    def add(self, item: Item) -> None:
        """Inserts the item of a new key. It counts as deleted until `adjust_live_count`."""
        if not self._chunks:
            self._firsts.append(item.key)
            self._chunks.append(_Chunk([item.key], [item], 0))
            return
        number = max(0, bisect_right(self._firsts, item.key) - 1)
        chunk = self._chunks[number]
        index = bisect_left(chunk.keys, item.key)
        chunk.keys.insert(index, item.key)
        chunk.items.insert(index, item)
        self._firsts[number] = chunk.keys[0]
        if len(chunk.keys) > MAX_CHUNK_KEYS:
            self._split(number)

    def remove(self, key: bytes) -> None:
        """Removes a deleted key from the index."""
        number = bisect_right(self._firsts, key) - 1
        chunk = self._chunks[number]
        index = bisect_left(chunk.keys, key)
        del chunk.keys[index]
        del chunk.items[index]
        if chunk.keys:
            self._firsts[number] = chunk.keys[0]
        else:
            del self._chunks[number]
            del self._firsts[number]

    def adjust_live_count(self, key: bytes, delta: int) -> None:
        """Records that `key` became live (1) or was deleted (-1)."""
        self._chunks[bisect_right(self._firsts, key) - 1].live_count += delta

    def mark_deleted(self, items: Sequence[Item]) -> None:
        """Subtracts deleted `items`, which must be sorted by key, from the live counts."""
        start = 0
        # Each iteration handles all the items that are in one chunk.
        while start < len(items):
            next_chunk = bisect_right(self._firsts, items[start].key)
            stop = len(items)
            if next_chunk < len(self._firsts):
                stop = bisect_left(items, self._firsts[next_chunk], start, key=_key_of)
            self._chunks[next_chunk - 1].live_count -= stop - start
            start = stop

    def between(self, first: bytes, end: bytes | None) -> Iterator[Item]:
        """Yields the items with first <= key < end. The index must not change meanwhile."""
        for chunk, start, stop in self._chunk_slices(first, end):
            yield from chunk.items[start:stop]

    def live_between(self, first: bytes, end: bytes | None) -> Iterator[Item]:
        """Yields the items of `between` that are live."""
        for chunk, start, stop in self._chunk_slices(first, end):
            if chunk.live_count:
                yield from (item for item in chunk.items[start:stop] if item.created)

    def count_live(self, first: bytes, end: bytes | None) -> int:
        """Returns the number of live keys with first <= key < end."""
        count = 0
        for chunk, start, stop in self._chunk_slices(first, end):
            if stop - start == len(chunk.keys):
                count += chunk.live_count
            else:
                count += sum(1 for item in chunk.items[start:stop] if item.created)
        return count

    def _chunk_slices(self, first: bytes, end: bytes | None) -> Iterator[tuple[_Chunk, int, int]]:
        """Yields each chunk that overlaps a range, with the start and stop of the overlap."""
        first_chunk = max(0, bisect_right(self._firsts, first) - 1)
        end_chunk = len(self._chunks) if end is None else bisect_left(self._firsts, end)
        for chunk in self._chunks[first_chunk:end_chunk]:
            start = bisect_left(chunk.keys, first)
            stop = len(chunk.keys) if end is None else bisect_left(chunk.keys, end)
            yield chunk, start, stop

    def _split(self, number: int) -> None:
        """Moves the upper half of a chunk into a new chunk."""
        chunk = self._chunks[number]
        half = len(chunk.keys) // 2
        items = chunk.items[half:]
        live_count = sum(1 for item in items if item.created)
        upper = _Chunk(chunk.keys[half:], items, live_count)
        del chunk.keys[half:]
        del chunk.items[half:]
        chunk.live_count -= live_count
        self._chunks.insert(number + 1, upper)
        self._firsts.insert(number + 1, upper.keys[0])
