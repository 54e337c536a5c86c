"""Finds the watchers of a changed key without testing every watcher."""

from collections.abc import Iterator
from typing import Final

from vard_http._statemachine.mvcc.keys.key_index import KeyRange, bounds

_MAX_COMMON_PREFIX_BYTES: Final = 256
"""Finding a common prefix takes a step for each byte."""


def is_key_or_prefix(key: bytes, range_end: bytes) -> bool:
    """Returns whether a range is a single key, or all keys that start with `key`."""
    if not range_end:
        return True
    # The range of a prefix ends at the prefix with its last byte incremented.
    last_byte = key[-1]
    return last_byte < 0xFF and range_end == key[:-1] + bytes((last_byte + 1,))


def _prefix_of(key: bytes, range_end: bytes) -> bytes:
    """Returns a prefix of all keys in a range."""
    if is_key_or_prefix(key, range_end):
        return key
    first, end = bounds(key, range_end)
    length = 0
    for low, high in zip(first[:_MAX_COMMON_PREFIX_BYTES], end or b"", strict=False):
        if low != high:
            break
        length += 1
    return first[:length]


class WatcherIndex[W]:
    """Indexes watchers by the key range that they watch (v3 contract 3.2).

    Most watchers watch one key or one prefix. They are found by looking up the changed key, and its
    prefix of each length that is watched. Any other range is listed under the common prefix of its
    bounds, and then compared with the key.

    Dicts whose values are None serve as ordered sets.
    """

    def __init__(self) -> None:
        self._prefixes: dict[int, dict[bytes, dict[W, KeyRange]]] = {}
        """Keyed by the length of the prefix, then by the prefix."""
        self._keys: dict[bytes, dict[W, None]] = {}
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
        if range_end:
            prefix = _prefix_of(key, range_end)
            table = self._prefixes.setdefault(len(prefix), {})
            table.setdefault(prefix, {})[watcher] = bounds(key, range_end)
        else:
            self._keys.setdefault(key, {})[watcher] = None

    def remove(self, watcher: W, key: bytes, range_end: bytes) -> None:
        """Removes a watcher that was added with this range."""
        del self._all[watcher]
        prefix = _prefix_of(key, range_end)
        table = self._prefixes[len(prefix)] if range_end else self._keys
        del table[prefix][watcher]
        if not table[prefix]:
            del table[prefix]
            if range_end and not table:
                # Every prefix length costs a lookup per change, so unused ones are removed.
                del self._prefixes[len(prefix)]

    def watchers_of(self, key: bytes) -> Iterator[W]:
        """Yields the watchers of `key`. The index must not change meanwhile."""
        if key in self._keys:
            yield from self._keys[key]
        for length, table in self._prefixes.items():
            if length <= len(key) and (watchers := table.get(key[:length])) is not None:
                for watcher, (first, end) in watchers.items():
                    if first <= key and (end is None or key < end):
                        yield watcher
