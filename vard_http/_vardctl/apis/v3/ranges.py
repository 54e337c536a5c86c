"""Reads ranges of v3 keys in pages, and treats the slashes in keys as directories.

v3 itself has only a flat, sorted set of keys. Here the subtree of KEY is that key and all keys that
begin with KEY/. If KEY is empty or ends with a slash, it is a plain prefix.
"""

from collections.abc import Iterator
from dataclasses import replace
from itertools import chain
from typing import Final, NamedTuple

from vard_http.client import v3
from vard_http.client.v3._paging import Pager
from vard_http.client.v3.keys import PAGE_KEYS, prefix_range_end
from vard_http.client.v3.messages import PERMISSION_DENIED, to_base64

_MAX_PAGE_KEYS: Final = 2000
"""Pages of small keys grow to this size, because servers count the whole range for every page."""

_SMALLEST_KEY: Final = b"\0"
"""v3 has no empty key, so the range of all keys starts here."""


class KeyRange(NamedTuple):
    """A KeyRange has the keys from `first` up to `end`, or only `first` if `end` is empty."""

    first: bytes
    end: bytes = b""

    @classmethod
    def of_prefix(cls, prefix: bytes) -> KeyRange:
        """Returns the range of the keys that begin with `prefix`."""
        return cls(prefix or _SMALLEST_KEY, prefix_range_end(prefix))

    def fields(self) -> dict[str, str]:
        """Returns the range as the fields of a request."""
        return {"key": to_base64(self.first), "range_end": to_base64(self.end)}


def directory_of(key: bytes) -> bytes:
    """Returns the prefix of the keys below `key`."""
    return key if not key or key.endswith(b"/") else key + b"/"


def is_in_subtree(key: bytes, root: bytes) -> bool:
    """Returns whether `key` is `root` or below it."""
    return key == root or key.startswith(directory_of(root))


class Snapshot:
    """Reads keys at one revision: the given one, or else that of its first read.

    It holds one page at a time. A read raises Refused if the revision has been compacted.
    """

    def __init__(
        self,
        client: v3.Client,
        revision: int = 0,
        timeout: float | None = None,
        quorum: bool = True,
    ) -> None:
        self._quorum = quorum
        self._timeout = timeout
        self._client = client
        self.revision = revision

    def subtree_ranges(self, root: bytes) -> list[KeyRange]:
        """Returns the ranges that make up the subtree of `root`, in order.

        A user with a permission for /app/* may not read /app itself, which is then left out.
        """
        below = KeyRange.of_prefix(directory_of(root))
        if root == directory_of(root):
            return [below]
        try:
            list(self.keys(KeyRange(root), values=False))
        except v3.Refused as error:
            if error.code != PERMISSION_DENIED:
                raise
            return [below]
        return [KeyRange(root), below]

    def subtree(self, root: bytes, *, values: bool = True) -> Iterator[v3.KeyValue]:
        """Yields the key `root` and the keys below it, in order."""
        return chain.from_iterable(self.subtree_pages(root, values=values))

    def subtree_pages(self, root: bytes, *, values: bool = True) -> Iterator[list[v3.KeyValue]]:
        """Yields the keys of `subtree` in pages, none of which is empty."""
        for key_range in self.subtree_ranges(root):
            yield from self.pages(key_range, values=values)

    def keys(self, key_range: KeyRange, *, values: bool = True) -> Iterator[v3.KeyValue]:
        """Yields the keys of a range, in order."""
        return chain.from_iterable(self.pages(key_range, values=values))

    def pages(self, key_range: KeyRange, *, values: bool = True) -> Iterator[list[v3.KeyValue]]:
        """Yields the keys of a range in pages, none of which is empty."""
        pager = self._pager(key_range, values=values)
        while pager.start is not None:
            if page := self._next_page(pager, is_later=pager.start != key_range.first):
                yield page

    def children(
        self, prefix: bytes, *, values: bool = False
    ) -> Iterator[tuple[bytes, v3.KeyValue | None]]:
        """Yields the names that begin with `prefix`, up to and including the next slash.

        Each name comes with its key, or with None for a directory. At most one page of a directory
        is read, however many keys it has.
        """
        key_range = KeyRange.of_prefix(prefix)
        pager = self._pager(key_range, values=values)
        while pager.start is not None:
            directory = None
            for kv in self._next_page(pager, is_later=pager.start != key_range.first):
                slash = kv.key.find(b"/", len(prefix))
                if slash < 0:
                    directory = None
                    yield kv.key, kv
                elif directory != kv.key[: slash + 1]:
                    directory = kv.key[: slash + 1]
                    yield directory, None
            if pager.start is not None and directory is not None:
                pager.start = prefix_range_end(directory)

    def _pager(self, key_range: KeyRange, *, values: bool) -> Pager:
        limit = PAGE_KEYS if values else _MAX_PAGE_KEYS
        return Pager(
            *key_range, self.revision, limit=limit, max_limit=_MAX_PAGE_KEYS, keys_only=not values
        )

    def _next_page(self, pager: Pager, *, is_later: bool) -> list[v3.KeyValue]:
        """Returns the keys of the next page, or none if a smaller page has to be tried."""
        kvs = []
        call = pager.next_call(serializable=not self._quorum)
        if is_later:  # For a single page, the import would take longer than it saves.
            from vard_http._vardctl.apis.v3.pages import with_fast_decoding

            call = with_fast_decoding(call)
        with pager.shrinking():
            kvs = pager.accept(self._client.call(replace(call, timeout=self._timeout)))
        self.revision = pager.revision
        return kvs
