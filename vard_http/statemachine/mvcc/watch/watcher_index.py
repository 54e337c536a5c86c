"""Finds the watchers of a changed key without testing every watcher."""

from collections.abc import Iterator
from typing import Generic, TypeVar

from vard_http.statemachine.mvcc.keys.key_index import bounds

W = TypeVar("W")


def is_key_or_prefix(key: bytes, range_end: bytes) -> bool:
    """Returns whether a range is a single key, or all keys that start with `key`."""
    if not range_end:
        return True
    # The range of a prefix ends at the prefix with its last byte incremented.
    last_byte = key[-1]
    return last_byte < 0xFF and range_end == key[:-1] + bytes((last_byte + 1,))


class WatcherIndex(Generic[W]):
    """Indexes watchers by the key range that they watch (v3 contract 3.2).

    Most watchers watch one key or one prefix. They are found by looking up the changed key, and its
    prefix of each length that is watched. Only the other ranges are compared one by one.

    Dicts whose values are None serve as ordered sets.
    """

    def __init__(self) -> None:
        self._prefixes: dict[int, dict[bytes, dict[W, None]]] = {}
        """Keyed by the length of the prefix, then by the prefix."""
        self._keys: dict[bytes, dict[W, None]] = {}
        self._ranges: dict[W, tuple[bytes, bytes | None]] = {}
        self._all: dict[W, None] = {}

    def __len__(self) -> int:
        return len(self._all)

    def __iter__(self) -> Iterator[W]:
        return iter(self._all)

    def __contains__(self, watcher: W) -> bool:
        return watcher in self._all

    def add(self, watcher: W, key: bytes, range_end: bytes) -> None:
        """Adds a watcher, unless it is there already."""
        if watcher in self._all:
            return
        self._all[watcher] = None
        table = self._table_for(key, range_end)
        if table is None:
            self._ranges[watcher] = bounds(key, range_end)
        else:
            table.setdefault(key, {})[watcher] = None

    def remove(self, watcher: W, key: bytes, range_end: bytes) -> None:
        """Removes a watcher that was added with this range."""
        del self._all[watcher]
        table = self._table_for(key, range_end)
        if table is None:
            del self._ranges[watcher]
            return
        del table[key][watcher]
        if not table[key]:
            del table[key]
            if range_end and not table:
                # Every prefix length costs a lookup per change, so unused ones are removed.
                del self._prefixes[len(key)]

    def watchers_of(self, key: bytes) -> Iterator[W]:
        """Yields the watchers of `key`. The index must not change meanwhile."""
        if key in self._keys:
            yield from self._keys[key]
        for length, table in self._prefixes.items():
            if length <= len(key) and (watchers := table.get(key[:length])) is not None:
                yield from watchers
        for watcher, (first, end) in self._ranges.items():
            if first <= key and (end is None or key < end):
                yield watcher

    def _table_for(self, key: bytes, range_end: bytes) -> dict[bytes, dict[W, None]] | None:
        """Returns the lookup table for a single key or a prefix, or None for any other range."""
        if not range_end:
            return self._keys
        if is_key_or_prefix(key, range_end):
            return self._prefixes.setdefault(len(key), {})
        return None
