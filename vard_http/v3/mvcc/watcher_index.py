"""Who watches a key: found without asking every watcher."""

from collections.abc import Iterator
from typing import Generic, TypeVar

from vard_http.v3.mvcc.key_index import bounds

W = TypeVar("W")


def is_key_or_prefix(key: bytes, range_end: bytes) -> bool:
    """Whether a range is one key, or all keys with a prefix."""
    return not range_end or (key[-1] < 0xFF and range_end == key[:-1] + bytes((key[-1] + 1,)))


class WatcherIndex(Generic[W]):
    """Watchers by the range that each of them watches (contract 3.2).

    Most watch one key or all keys with a prefix: these are found by looking up the changed key, and
    its beginnings of the lengths in use. Only other ranges are compared one by one.
    """

    def __init__(self) -> None:
        self._prefixes: dict[int, dict[bytes, dict[W, None]]] = {}
        """By length of a prefix, and the prefix."""
        self._keys: dict[bytes, dict[W, None]] = {}
        self._ranges: dict[W, tuple[bytes, bytes | None]] = {}
        self._all: dict[W, None] = {}

    def __len__(self) -> int:
        return len(self._all)

    def __iter__(self) -> Iterator[W]:
        return iter(self._all)

    def add(self, watcher: W, key: bytes, range_end: bytes) -> None:
        self._all[watcher] = None
        if (places := self._table_for(key, range_end)) is None:
            self._ranges[watcher] = bounds(key, range_end)
        else:
            places.setdefault(key, {})[watcher] = None

    def remove(self, watcher: W, key: bytes, range_end: bytes) -> None:
        """Forget a watcher that was added with this range."""
        del self._all[watcher]
        if (places := self._table_for(key, range_end)) is None:
            del self._ranges[watcher]
            return
        del places[key][watcher]
        if not places[key]:
            del places[key]
            if range_end and not places:
                del self._prefixes[len(key)]

    def watchers_of(self, key: bytes) -> Iterator[W]:
        """Who watches `key`; nobody may come or go meanwhile."""
        if key in self._keys:
            yield from self._keys[key]
        for length, places in self._prefixes.items():
            if length <= len(key) and (found := places.get(key[:length])) is not None:
                yield from found
        for watcher, (first, end) in self._ranges.items():
            if first <= key and (end is None or key < end):
                yield watcher

    def _table_for(self, key: bytes, range_end: bytes) -> dict[bytes, dict[W, None]] | None:
        """Where a range is kept that is one key or a prefix."""
        if not range_end:
            return self._keys
        return self._prefixes.setdefault(len(key), {}) if is_key_or_prefix(key, range_end) else None
