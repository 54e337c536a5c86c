"""Reads etcd's database, which may be damaged. _gocompat/bbolt.py describes the format.

Only the meta pages have a checksum, so damage elsewhere shows only in the structure.
"""

import os
from array import array
from collections.abc import Iterator
from typing import BinaryIO, Final, NamedTuple

from vard_http._backup.errors import TransferError
from vard_http._gocompat.bbolt import (
    BRANCH,
    CHECKSUM_BYTES,
    IS_BUCKET,
    LEAF,
    MAGIC,
    META_PAGES,
    PAGE_BYTES,
    VERSION,
    BranchElement,
    Bucket,
    LeafElement,
    Meta,
    PageHead,
    fnv,
)

_MAX_DEPTH: Final = 32
"""A deeper tree means that the pages of a damaged file form a cycle."""

_PAGE_SIZES: Final = tuple(PAGE_BYTES << shift for shift in range(5))
"""The page sizes of the platforms that etcd runs on."""

type Pair = tuple[bytes, bytes]


class _Meta(NamedTuple):
    transaction: int
    page_size: int
    root: int
    page_count: int


class _Subtree(NamedTuple):
    """Locates a page in the tree at `root`. Its keys must be from `low` on, and below `high`."""

    root: int
    number: int
    depth: int = 0
    low: bytes = b""
    high: bytes | None = None


class DatabaseReader:
    """Reads an untrusted bbolt file, and validates its pages and the order of its keys."""

    def __init__(self, file: BinaryIO, name: str) -> None:
        """Reads the list of buckets.

        Raises TransferError if `file` is not a database. Error messages call the file `name`.
        """
        self._file = file
        self._name = name
        # The offset of the second meta page depends on the page size, which is not known yet.
        metas = [meta for at in (0, *_PAGE_SIZES) if (meta := self._meta(at)) is not None]
        if not metas:
            raise TransferError(f"{name} is not an etcd database")
        self.transaction, self._page_size, root, page_count = max(metas)
        self.size = page_count * self._page_size
        """The size of the pages in bytes. The file may be longer."""
        if file.seek(0, os.SEEK_END) < self.size:
            raise self._damaged(f"it is shorter than its {page_count} pages")
        self._roots = array("Q", [0]) * page_count
        """Has the root of the tree in which each page was found, since no two may share one."""
        self.buckets = dict(self._walk(_Subtree(root, root), IS_BUCKET))

    def bucket(self, name: bytes) -> Iterator[Pair]:
        """Yields a bucket's keys and values in order, or nothing if the bucket does not exist.

        Raises TransferError when it reaches a damaged page.
        """
        return self._read_bucket(name, only_last_page=False)

    def last(self, name: bytes) -> Pair | None:
        """Returns the last key of a bucket with its value, if it has any. Raises TransferError."""
        return max(self._read_bucket(name, only_last_page=True), default=None)

    def _read_bucket(self, name: bytes, *, only_last_page: bool) -> Iterator[Pair]:
        head = self.buckets.get(name)
        if head is None:
            return
        if len(head) < Bucket.size:
            raise self._damaged("a bucket has no root")
        root, _ = Bucket.unpack_from(head)
        if root:
            yield from self._walk(_Subtree(root, root), only_last_page=only_last_page)
        else:  # a small bucket stores its only page inline
            yield from self._pairs(head[Bucket.size :], _Subtree(0, 0), 0)

    def _meta(self, at: int) -> _Meta | None:
        """Returns the meta page at `at`, if it is valid."""
        self._file.seek(at + PageHead.size)
        meta = self._file.read(Meta.size + CHECKSUM_BYTES)
        if len(meta) < Meta.size + CHECKSUM_BYTES:
            return None
        magic, version, size, _, root, _, _, page_count, transaction = Meta.unpack_from(meta)
        checksum_matches = int.from_bytes(meta[Meta.size :], "little") == fnv(meta[: Meta.size])
        if (magic, version) != (MAGIC, VERSION) or size not in _PAGE_SIZES or not checksum_matches:
            return None
        return _Meta(transaction, size, root, page_count)

    def _walk(
        self, top: _Subtree, flags: int = 0, *, only_last_page: bool = False
    ) -> Iterator[Pair]:
        """Yields the keys and values of a tree, whose elements must have these `flags`."""
        stack = [top]
        while stack:
            tree = stack.pop()
            page = self._page(tree)
            _, kind, _, _ = PageHead.unpack_from(page)
            if kind == BRANCH and tree.depth < _MAX_DEPTH:
                children = self._children(page, tree)
                stack += children[-1:] if only_last_page else reversed(children)
            else:
                yield from self._pairs(page, tree, flags)

    def _page(self, tree: _Subtree) -> bytes:
        """Returns a page with its overflow pages."""
        number = tree.number
        if not META_PAGES <= number < len(self._roots):
            raise self._damaged(f"page {number} is missing")
        self._file.seek(number * self._page_size)
        page = self._file.read(self._page_size)
        stored_number, _, _, overflow = PageHead.unpack_from(page)
        if stored_number != number:
            raise self._damaged(f"page {number} has the ID of page {stored_number}")
        if number + overflow >= len(self._roots):
            raise self._damaged(f"page {number} is truncated")
        for each in range(number, number + overflow + 1):
            if self._roots[each] not in (0, tree.root):
                raise self._damaged(f"page {each} is part of two buckets")
            self._roots[each] = tree.root
        return page + self._file.read(overflow * self._page_size) if overflow else page

    def _children(self, page: bytes, tree: _Subtree) -> list[_Subtree]:
        keys = []
        numbers = []
        at = PageHead.size
        for position, key_size, number in BranchElement.iter_unpack(self._elements(page, tree)):
            keys.append(page[at + position : at + position + key_size])
            numbers.append(number)
            at += BranchElement.size
        self._check_order(keys, tree)
        return [
            _Subtree(tree.root, number, tree.depth + 1, low, high)
            for number, low, high in zip(numbers, keys, [*keys[1:], tree.high], strict=False)
        ]

    def _pairs(self, page: bytes, tree: _Subtree, flags: int) -> Iterator[Pair]:
        """Returns the keys and values of a leaf."""
        if len(page) < PageHead.size or PageHead.unpack_from(page)[1] != LEAF:
            raise self._damaged(f"page {tree.number} is not part of a tree")
        keys = []
        values = []
        at = PageHead.size
        for element in LeafElement.iter_unpack(self._elements(page, tree)):
            own_flags, position, key_size, value_size = element
            value_start = at + position + key_size
            if value_start + value_size > len(page):
                raise self._damaged(f"a value in page {tree.number} is truncated")
            if own_flags != flags:
                raise self._damaged(f"page {tree.number} mixes up buckets and values")
            keys.append(page[at + position : value_start])
            values.append(page[value_start : value_start + value_size])
            at += LeafElement.size
        self._check_order(keys, tree)
        return zip(keys, values, strict=True)

    def _elements(self, page: bytes, tree: _Subtree) -> bytes:
        """Returns the array of a page's elements, which have one size in leaves and branches."""
        _, kind, count, _ = PageHead.unpack_from(page)
        end = PageHead.size + count * LeafElement.size
        if end > len(page):
            raise self._damaged(f"page {tree.number} is truncated")
        if not count and (tree.depth or kind == BRANCH):
            raise self._damaged(f"page {tree.number} is empty")
        return page[PageHead.size : end]

    def _check_order(self, keys: list[bytes], tree: _Subtree) -> None:
        """Raises TransferError unless the keys ascend within the bounds of their parent page."""
        if keys and not (
            all(map(bytes.__lt__, keys, keys[1:], strict=False))
            and tree.low <= keys[0]
            and (tree.high is None or keys[-1] < tree.high)
        ):
            raise self._damaged(f"the keys of page {tree.number} are out of order")

    def _damaged(self, what: str) -> TransferError:
        return TransferError(f"{self._name} is damaged: {what}")
