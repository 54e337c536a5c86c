"""Every key that has a change on record, in byte order.

The keys are in chunks of some hundred, so that an insertion moves little, nothing has to be copied
at once as the index grows, and a count of a large range adds up chunks.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from operator import attrgetter
from typing import Final

import msgspec

from vard_http.v3.mvcc.stamps import ABSENT

MAX_CHUNK_KEYS: Final = 1024
"""A chunk that grows past this is cut in two."""


class Item(msgspec.Struct, gc=False):
    """A key, and what its current life is like; `created` is 0 while the key is deleted.

    It has the stamps of its changes on record (see stamps.py): the `last`, 0 if there is none,
    and those that are `older`, in order. Most keys have one: there are millions of them, so that
    each object for a key costs much, and those that the garbage collector looks at even more.

    `older` may begin with ABSENT, in the place of stamps that were forgotten.
    """

    key: bytes
    last: int = 0
    older: list[int] | tuple[()] = ()
    created: int = 0
    version: int = 0
    lease: int = 0

    def add_stamp(self, stamp: int) -> None:
        """Note the stamp of a change."""
        if self.older:
            self.older.append(self.last)
        elif self.last:
            self.older = [self.last]
        self.last = stamp

    def before(self, end: int) -> int:
        """Return the last stamp below `end`, or ABSENT."""
        if self.last < end:
            return self.last or ABSENT
        at = bisect_left(self.older, end)
        return self.older[at - 1] if at else ABSENT

    @property
    def oldest(self) -> int:
        """The first stamp on record."""
        first = bisect_right(self.older, ABSENT)
        return self.older[first] if first < len(self.older) else self.last

    def forget(self, end: int) -> Sequence[int]:
        """Drop the stamps below `end`, and return them."""
        older = self.older or []
        first = bisect_right(older, ABSENT)
        if self.last < end:
            dropped = [*older[first:], self.last]
            self.last, self.older = 0, ()
            return dropped
        at = max(first, bisect_left(older, end))
        dropped = older[first:at]
        # Deleting from the front moves the whole list, which would make the compaction of a key
        # with many revisions quadratic. So the list is cut only when half of it is forgotten.
        if 2 * at >= len(older):
            self.older = older[at:] or ()
        else:
            older[first:at] = [ABSENT] * len(dropped)
        return dropped


class _Chunk(msgspec.Struct, gc=False):
    """`alive` counts the items that are not deleted."""

    keys: list[bytes]
    items: list[Item]
    live_count: int


def bounds(key: bytes, range_end: bytes) -> tuple[bytes, bytes | None]:
    """The first key of a range, and the first behind it; None if it has no end (contract 3.2)."""
    if not range_end:
        return key, key + b"\0"
    return key, None if range_end == b"\0" else range_end


class KeyIndex:
    def __init__(self, items: Sequence[Item] = ()) -> None:
        """Begin with `items`, which are in order."""
        self._chunks: list[_Chunk] = []
        for start in range(0, len(items), MAX_CHUNK_KEYS // 2):
            part = [*items[start : start + MAX_CHUNK_KEYS // 2]]
            alive = len(part) - [*map(attrgetter("created"), part)].count(0)
            self._chunks.append(_Chunk([*map(attrgetter("key"), part)], part, alive))
        self._firsts = [chunk.keys[0] for chunk in self._chunks]
        """The first key of each chunk; chunks are never empty."""

    def __len__(self) -> int:
        """How many chunks there are."""
        return len(self._chunks)

    def get(self, key: bytes) -> Item | None:
        if number := bisect_right(self._firsts, key):
            chunk = self._chunks[number - 1]
            keys = chunk.keys
            at = bisect_left(keys, key)
            if at < len(keys) and keys[at] == key:
                return chunk.items[at]
        return None

    def add(self, item: Item) -> None:
        """Take in a deleted item whose key is new."""
        if not self._chunks:
            self._firsts.append(item.key)
            self._chunks.append(_Chunk([item.key], [item], 0))
            return
        number = max(0, bisect_right(self._firsts, item.key) - 1)
        chunk = self._chunks[number]
        at = bisect_left(chunk.keys, item.key)
        chunk.keys.insert(at, item.key)
        chunk.items.insert(at, item)
        self._firsts[number] = chunk.keys[0]
        if len(chunk.keys) > MAX_CHUNK_KEYS:
            self._split(number)

    def remove(self, key: bytes) -> None:
        """Forget a deleted key."""
        number = bisect_right(self._firsts, key) - 1
        chunk = self._chunks[number]
        at = bisect_left(chunk.keys, key)
        del chunk.keys[at], chunk.items[at]
        if chunk.keys:
            self._firsts[number] = chunk.keys[0]
        else:
            del self._chunks[number], self._firsts[number]

    def adjust_live_count(self, key: bytes, by: int) -> None:
        """Note that `key` was deleted (-1), or lives again (1)."""
        self._chunks[bisect_right(self._firsts, key) - 1].live_count += by

    def mark_deleted(self, items: Sequence[Item]) -> None:
        """Note that `items`, which are in order, were deleted."""
        number = 0
        while number < len(items):
            at = bisect_right(self._firsts, items[number].key)
            end = len(items)
            if at < len(self._firsts):
                end = bisect_left(items, self._firsts[at], number, key=lambda item: item.key)
            self._chunks[at - 1].live_count -= end - number
            number = end

    def between(self, first: bytes, end: bytes | None) -> Iterator[Item]:
        """The items with first <= key < end. Not to be used across changes of the index."""
        for chunk, begin, stop in self._chunk_slices(first, end):
            yield from chunk.items[begin:stop]

    def live_between(self, first: bytes, end: bytes | None) -> Iterator[Item]:
        """Those of `between` that are not deleted."""
        for chunk, begin, stop in self._chunk_slices(first, end):
            if chunk.live_count:
                yield from (item for item in chunk.items[begin:stop] if item.created)

    def count_live(self, first: bytes, end: bytes | None) -> int:
        """How many items `living` would give."""
        return sum(
            chunk.live_count
            if stop - begin == len(chunk.keys)
            else sum(1 for item in chunk.items[begin:stop] if item.created)
            for chunk, begin, stop in self._chunk_slices(first, end)
        )

    def _chunk_slices(self, first: bytes, end: bytes | None) -> Iterator[tuple[_Chunk, int, int]]:
        """The chunks that have a part of a range, and where in them that begins and stops."""
        number = max(0, bisect_right(self._firsts, first) - 1)
        behind = len(self._chunks) if end is None else bisect_left(self._firsts, end)
        for chunk in self._chunks[number:behind]:
            begin = bisect_left(chunk.keys, first)
            stop = len(chunk.keys) if end is None else bisect_left(chunk.keys, end)
            yield chunk, begin, stop

    def _split(self, number: int) -> None:
        chunk = self._chunks[number]
        half = len(chunk.keys) // 2
        items = chunk.items[half:]
        alive = sum(1 for item in items if item.created)
        upper = _Chunk(chunk.keys[half:], items, alive)
        del chunk.keys[half:], chunk.items[half:]
        chunk.live_count -= alive
        self._chunks.insert(number + 1, upper)
        self._firsts.insert(number + 1, upper.keys[0])
