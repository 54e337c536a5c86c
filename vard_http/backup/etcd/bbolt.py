"""This module reads and writes the bbolt file format of etcd's database (v3 contract 8.4).

    meta     pages 0 and 1; they locate the root and the free list, and the newer valid one wins
    leaf     sorted keys with their values; in the root page the values are buckets
    branch   the first key and the page number of each child

A page starts with its number, its kind, its element count and its number of overflow pages. The
elements precede the keys and values that they point to. All numbers are little-endian.
"""

import struct
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import chain
from typing import BinaryIO, Final

from vard_http.backup.errors import TransferError

PAGE_BYTES: Final = 4096

# These are the flags for the kinds of pages.
_BRANCH: Final = 0x01
_LEAF: Final = 0x02
_META: Final = 0x04
_FREELIST: Final = 0x10

_IS_BUCKET: Final = 1
"""This flag of a leaf element marks its value as a bucket."""

_MAGIC: Final = 0xED0CDAED
_VERSION: Final = 2
_META_PAGES: Final = 2
_CHECKSUM_BYTES: Final = 8

_PageHead: Final = struct.Struct("<QHHI")
"""The fields are the page number, kind, element count and number of overflow pages."""
_LeafElement: Final = struct.Struct("<IIII")
"""The fields are flags, the data's offset from this element, key size and value size."""
_BranchElement: Final = struct.Struct("<IIQ")
"""The fields are the key's offset from this element, key size and child page."""
_Bucket: Final = struct.Struct("<QQ")
"""The fields are the root page (0 if a page follows inline) and a sequence that etcd ignores."""
_Meta: Final = struct.Struct("<IIII QQ QQQ")
"""The fields are magic, version, page size, flags, root bucket (two numbers), free list page, page
count and transaction ID.
"""

_FNV_OFFSET_BASIS: Final = 0xCBF29CE484222325
_FNV_PRIME: Final = 0x100000001B3

_MAX_DEPTH: Final = 32
"""A deeper tree means that the pages of a damaged file form a cycle."""

_PAGE_SIZES: Final = tuple(PAGE_BYTES << shift for shift in range(5))
"""These are the page sizes of the platforms that etcd runs on."""


class DatabaseWriter:
    """A DatabaseWriter streams buckets, one at a time, as the pages after the two meta pages.

    It holds one unfinished page for each level of the tree. The meta pages come first in the file
    but are known last, so streaming takes two passes over the same content. The first, without
    `write`, only computes the layout and the meta pages; the second writes the other pages.
    """

    def __init__(self, write: Callable[[bytes], object] | None = None) -> None:
        self._write = write
        self._next_page = _META_PAGES
        self._buckets: list[tuple[bytes, bytes]] = []
        self._leaf: list[tuple[bytes, bytes]] = []
        self._leaf_bytes = _PageHead.size
        self._branches: list[list[tuple[bytes, int]]] = []
        """Holds the children of each level's unfinished branch page, lowest level first."""
        self._branch_bytes: list[int] = []

    @property
    def size(self) -> int:
        """Returns the size in bytes of all pages so far, including the meta pages."""
        return self._next_page * PAGE_BYTES

    def put(self, pairs: Iterable[tuple[bytes, bytes]]) -> None:
        """Appends key-value pairs, which must be sorted, to the current bucket."""
        for key, value in pairs:
            size = _LeafElement.size + len(key) + len(value)
            if self._leaf and self._leaf_bytes + size > PAGE_BYTES:
                self._end_leaf()
            self._leaf.append((key, value))
            self._leaf_bytes += size

    def end_bucket(self, name: bytes) -> None:
        """Finishes the current bucket and names it `name`."""
        self._end_leaf()
        # Finish the branches from the bottom up, until a level has a single child: the root.
        level = 0
        while level < len(self._branches) - 1 or len(self._branches[level]) > 1:
            self._end_branch(level)
            level += 1
        ((_, root),) = self._branches[level]
        self._branches = []
        self._branch_bytes = []
        self._buckets.append((name, _Bucket.pack(root, 0)))

    def finish(self) -> bytes:
        """Writes the list of buckets, and returns the two meta pages that start the file."""
        root = self._leaf_page(sorted(self._buckets), _IS_BUCKET)
        free = self._page(_FREELIST, 0, ())
        pages = []
        for number in range(_META_PAGES):
            meta = _Meta.pack(
                _MAGIC, _VERSION, PAGE_BYTES, 0, root, 0, free, self._next_page, number
            )
            checksum = _fnv(meta).to_bytes(_CHECKSUM_BYTES, "little")
            page = _PageHead.pack(number, _META, 0, 0) + meta + checksum
            pages.append(page + bytes(PAGE_BYTES - len(page)))
        return b"".join(pages)

    def _end_leaf(self) -> None:
        pairs = self._leaf
        self._leaf = []
        self._leaf_bytes = _PageHead.size
        self._add_child(0, pairs[0][0] if pairs else b"", self._leaf_page(pairs))

    def _add_child(self, level: int, key: bytes, page: int) -> None:
        """Adds a page to the unfinished branch of `level`.

        A full branch passes its last child on to the next branch, because bbolt panics when it
        rebalances below a branch that has a single child.
        """
        if level == len(self._branches):
            self._branches.append([])
            self._branch_bytes.append(_PageHead.size)
        size = _BranchElement.size + len(key)
        if self._branch_bytes[level] + size > PAGE_BYTES and len(self._branches[level]) > 2:
            last = self._branches[level].pop()
            self._end_branch(level)
            self._add_child(level, *last)
        self._branches[level].append((key, page))
        self._branch_bytes[level] += size

    def _end_branch(self, level: int) -> None:
        children = self._branches[level]
        self._branches[level] = []
        self._branch_bytes[level] = _PageHead.size
        elements = []
        # Each position is relative to its own element, and the data follows all elements.
        position = len(children) * _BranchElement.size
        for key, page in children:
            elements.append(_BranchElement.pack(position, len(key), page))
            position += len(key) - _BranchElement.size
        keys = [key for key, _ in children]
        self._add_child(level + 1, keys[0], self._page(_BRANCH, len(children), elements + keys))

    def _leaf_page(self, pairs: Sequence[tuple[bytes, bytes]], flags: int = 0) -> int:
        elements = []
        # Each position is relative to its own element, and the data follows all elements.
        position = len(pairs) * _LeafElement.size
        for key, value in pairs:
            elements.append(_LeafElement.pack(flags, position, len(key), len(value)))
            position += len(key) + len(value) - _LeafElement.size
        return self._page(_LEAF, len(pairs), [*chain(elements, *pairs)])

    def _page(self, kind: int, count: int, body: Sequence[bytes]) -> int:
        """Writes a page with as many overflow pages as `body` needs, and returns its number."""
        number = self._next_page
        size = _PageHead.size + sum(map(len, body))
        pages = -(-size // PAGE_BYTES)  # rounded up
        self._next_page += pages
        if self._write is not None:
            head = _PageHead.pack(number, kind, count, pages - 1)
            self._write(b"".join([head, *body, bytes(pages * PAGE_BYTES - size)]))
        return number


class DatabaseReader:
    """A DatabaseReader reads an untrusted bbolt file, and validates every offset and size in it."""

    def __init__(self, file: BinaryIO, name: str) -> None:
        """Raises TransferError if `file` is not a database. Error messages call the file `name`."""
        self._file = file
        self._name = name
        # The offset of the second meta page depends on the page size, which is not known yet.
        metas = [meta for at in (0, *_PAGE_SIZES) if (meta := self._meta(at)) is not None]
        if not metas:
            raise TransferError(f"{name} is not an etcd database")
        _, self._page_size, root = max(metas)  # the one with the latest transaction
        self.buckets = dict(self._walk(root, 0))

    def bucket(self, name: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Yields a bucket's keys and values in order, or nothing if the bucket does not exist.

        Raises TransferError when it reaches a damaged page.
        """
        head = self.buckets.get(name)
        if head is None:
            return
        if len(head) < _Bucket.size:
            raise self._damaged("a bucket has no root")
        root, _ = _Bucket.unpack_from(head)
        if root:
            yield from self._walk(root, 0)
        else:  # a small bucket stores its only page inline
            yield from self._elements(head[_Bucket.size :])

    def _meta(self, at: int) -> tuple[int, int, int] | None:
        """Returns the transaction, page size and root page of the meta page at `at`, if valid."""
        self._file.seek(at + _PageHead.size)
        meta = self._file.read(_Meta.size + _CHECKSUM_BYTES)
        if len(meta) < _Meta.size + _CHECKSUM_BYTES:
            return None
        magic, version, size, _, root, _, _, _, transaction = _Meta.unpack_from(meta)
        checksum_matches = int.from_bytes(meta[_Meta.size :], "little") == _fnv(meta[: _Meta.size])
        if (
            (magic, version) != (_MAGIC, _VERSION)
            or size not in _PAGE_SIZES
            or not checksum_matches
        ):
            return None
        return transaction, size, root

    def _walk(self, number: int, depth: int) -> Iterator[tuple[bytes, bytes]]:
        """Yields the keys and values of the subtree whose root is page `number`."""
        page = self._page(number)
        _, kind, count, _ = _PageHead.unpack_from(page)
        if kind == _LEAF:
            yield from self._elements(page)
            return
        if kind != _BRANCH or depth == _MAX_DEPTH:
            raise self._damaged(f"page {number} is not part of a tree")
        end = _PageHead.size + count * _BranchElement.size
        if end > len(page):
            raise self._damaged(f"page {number} is truncated")
        for _, _, child in _BranchElement.iter_unpack(page[_PageHead.size : end]):
            yield from self._walk(child, depth + 1)

    def _page(self, number: int) -> bytes:
        self._file.seek(number * self._page_size)
        page = self._file.read(self._page_size)
        if len(page) < _PageHead.size:
            raise self._damaged(f"page {number} is missing")
        stored_number, _, _, overflow = _PageHead.unpack_from(page)
        if stored_number != number:
            raise self._damaged(f"page {number} has the ID of page {stored_number}")
        return page + self._file.read(overflow * self._page_size) if overflow else page

    def _elements(self, page: bytes) -> Iterator[tuple[bytes, bytes]]:
        _, _, count, _ = _PageHead.unpack_from(page.ljust(_PageHead.size, b"\0"))
        if _PageHead.size + count * _LeafElement.size > len(page):
            raise self._damaged("a page is truncated")
        for number in range(count):
            at = _PageHead.size + number * _LeafElement.size
            _, position, key_size, value_size = _LeafElement.unpack_from(page, at)
            value_start = at + position + key_size
            if value_start + value_size > len(page):
                raise self._damaged("a value is truncated")
            yield page[at + position : value_start], page[value_start : value_start + value_size]

    def _damaged(self, what: str) -> TransferError:
        return TransferError(f"{self._name} is damaged: {what}")


def _fnv(data: bytes) -> int:
    """Returns the 64-bit FNV-1a hash, which is the checksum of a meta page."""
    value = _FNV_OFFSET_BASIS
    for byte in data:
        value = (value ^ byte) * _FNV_PRIME & 0xFFFF_FFFF_FFFF_FFFF
    return value
