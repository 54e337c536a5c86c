"""etcd's database file: the pages of bbolt, written and read as a stream (contract 8.4).

    page 0, 1   meta: where the root and the free pages are; of the valid ones the newer counts
    leaf        sorted keys with their values; in the root page these are buckets
    branch      the first key of each page below, and the page's number

A page begins with its number, kind, count of elements, and how many pages more it takes. Elements
stand before the keys and values that they point to. All numbers are little-endian.
"""

import struct
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import chain
from typing import BinaryIO, Final

from vard_http.backup.errors import TransferError

PAGE_BYTES: Final = 4096
_BRANCH, _LEAF, _META, _FREELIST = 1, 2, 4, 16
_IS_BUCKET: Final = 1
_MAGIC: Final = 0xED0CDAED
_VERSION: Final = 2

_PageHead: Final = struct.Struct("<QHHI")
"""Number, kind, count, pages that follow."""
_LeafElement: Final = struct.Struct("<IIII")
"""Flags, position from here, size of the key, size of the value."""
_BranchElement: Final = struct.Struct("<IIQ")
"""Position from here, size of the key, page."""
_Bucket: Final = struct.Struct("<QQ")
"""Root page, or 0 if a page follows here; a sequence that etcd does not use."""
_Meta: Final = struct.Struct("<IIII QQ QQQ")
"""Magic, version, size of a page, flags, root bucket, free pages, number of pages, transaction."""

_MAX_DEPTH: Final = 32
_PAGE_SIZES: Final = tuple(PAGE_BYTES << shift for shift in range(5))
"""Those of the machines that etcd runs on."""


class DatabaseWriter:
    """Turns buckets, one after the other, into the pages that follow the two meta pages.

    It keeps one unfinished page for each level of the tree. The meta pages come first in the file
    but are known last, so a file is streamed in two passes: one without `write`, which only lays
    the pages out and yields the meta pages, and one that writes the same content.
    """

    def __init__(self, write: Callable[[bytes], object] | None = None) -> None:
        self._write = write
        self._next = 2
        self._buckets: list[tuple[bytes, bytes]] = []
        self._leaf: list[tuple[bytes, bytes]] = []
        self._leaf_bytes = _PageHead.size
        self._branches: list[list[tuple[bytes, int]]] = []
        """The children of the unfinished branch page of each level, the lowest level first."""
        self._branch_bytes: list[int] = []

    @property
    def size(self) -> int:
        """Bytes of all pages so far, the meta pages included."""
        return self._next * PAGE_BYTES

    def put(self, pairs: Iterable[tuple[bytes, bytes]]) -> None:
        """Add keys with their values to the bucket that is being written, in their order."""
        for key, value in pairs:
            size = _LeafElement.size + len(key) + len(value)
            if self._leaf and self._leaf_bytes + size > PAGE_BYTES:
                self._end_leaf()
            self._leaf.append((key, value))
            self._leaf_bytes += size

    def end_bucket(self, name: bytes) -> None:
        """Make what was put since the last bucket the bucket `name`."""
        self._end_leaf()
        level = 0
        while level < len(self._branches) - 1 or len(self._branches[level]) > 1:
            self._end_branch(level)
            level += 1
        ((_, root),) = self._branches[level]
        self._branches, self._branch_bytes = [], []
        self._buckets.append((name, _Bucket.pack(root, 0)))

    def finish(self) -> bytes:
        """Write the list of buckets; return the two meta pages, with which the file begins."""
        root = self._leaf_page(sorted(self._buckets), _IS_BUCKET)
        free = self._page(_FREELIST, 0, ())
        pages = []
        for number in (0, 1):
            meta = _Meta.pack(_MAGIC, _VERSION, PAGE_BYTES, 0, root, 0, free, self._next, number)
            page = _PageHead.pack(number, _META, 0, 0) + meta + _fnv(meta).to_bytes(8, "little")
            pages.append(page + bytes(PAGE_BYTES - len(page)))
        return b"".join(pages)

    def _end_leaf(self) -> None:
        pairs, self._leaf, self._leaf_bytes = self._leaf, [], _PageHead.size
        self._add_child(0, pairs[0][0] if pairs else b"", self._leaf_page(pairs))

    def _add_child(self, level: int, key: bytes, page: int) -> None:
        """List a page in the branch of `level`.

        A full branch hands its last child on to the next one: bbolt panics when it rebalances below
        a branch with a single child.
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
        self._branches[level], self._branch_bytes[level] = [], _PageHead.size
        elements, position = [], len(children) * _BranchElement.size
        for key, page in children:
            elements.append(_BranchElement.pack(position, len(key), page))
            position += len(key) - _BranchElement.size
        keys = [key for key, _ in children]
        self._add_child(level + 1, keys[0], self._page(_BRANCH, len(children), elements + keys))

    def _leaf_page(self, pairs: Sequence[tuple[bytes, bytes]], flags: int = 0) -> int:
        elements, position = [], len(pairs) * _LeafElement.size
        for key, value in pairs:
            elements.append(_LeafElement.pack(flags, position, len(key), len(value)))
            position += len(key) + len(value) - _LeafElement.size
        return self._page(_LEAF, len(pairs), [*chain(elements, *pairs)])

    def _page(self, kind: int, count: int, body: Sequence[bytes]) -> int:
        """Write a page, with as many overflow pages as `body` needs; return its number."""
        number, size = self._next, _PageHead.size + sum(map(len, body))
        pages = -(-size // PAGE_BYTES)
        self._next += pages
        if self._write is not None:
            head = _PageHead.pack(number, kind, count, pages - 1)
            self._write(b"".join([head, *body, bytes(pages * PAGE_BYTES - size)]))
        return number


class DatabaseReader:
    """Reads a file that somebody else wrote: whatever it says is checked."""

    def __init__(self, file: BinaryIO, name: str) -> None:
        """Raises TransferError if there is no database in `file`, which errors call `name`."""
        self._file = file
        self._name = name
        metas = [meta for at in (0, *_PAGE_SIZES) if (meta := self._meta(at)) is not None]
        if not metas:
            raise TransferError(f"{name} is not a database of etcd")
        _, self._page_size, root = max(metas)
        self.buckets = dict(self._walk(root, 0))

    def bucket(self, name: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Its keys, in their order, with their values; none if there is no such bucket.

        Raises TransferError on the way if the file is damaged.
        """
        head = self.buckets.get(name)
        if head is None:
            return
        if len(head) < _Bucket.size:
            raise self._damaged("a bucket has no root")
        root, _ = _Bucket.unpack_from(head)
        yield from self._walk(root, 0) if root else self._elements(head[_Bucket.size :])

    def _meta(self, at: int) -> tuple[int, int, int] | None:
        """Transaction, size of a page and root page of the meta page that begins at `at`."""
        self._file.seek(at + _PageHead.size)
        meta = self._file.read(_Meta.size + 8)
        if len(meta) < _Meta.size + 8:
            return None
        magic, version, size, _, root, _, _, _, transaction = _Meta.unpack_from(meta)
        whole = int.from_bytes(meta[_Meta.size :], "little") == _fnv(meta[: _Meta.size])
        if (magic, version) != (_MAGIC, _VERSION) or size not in _PAGE_SIZES or not whole:
            return None
        return transaction, size, root

    def _walk(self, number: int, depth: int) -> Iterator[tuple[bytes, bytes]]:
        """What is in a page and below it."""
        page = self._page(number)
        _, kind, count, _ = _PageHead.unpack_from(page)
        if kind == _LEAF:
            yield from self._elements(page)
            return
        if kind != _BRANCH or depth == _MAX_DEPTH:
            raise self._damaged(f"page {number} is not part of a tree")
        end = _PageHead.size + count * _BranchElement.size
        if end > len(page):
            raise self._damaged(f"page {number} is cut off")
        for _, _, child in _BranchElement.iter_unpack(page[_PageHead.size : end]):
            yield from self._walk(child, depth + 1)

    def _page(self, number: int) -> bytes:
        self._file.seek(number * self._page_size)
        page = self._file.read(self._page_size)
        if len(page) < _PageHead.size:
            raise self._damaged(f"page {number} is missing")
        own, _, _, more = _PageHead.unpack_from(page)
        if own != number:
            raise self._damaged(f"page {number} says that it is page {own}")
        return page + self._file.read(more * self._page_size) if more else page

    def _elements(self, page: bytes) -> Iterator[tuple[bytes, bytes]]:
        _, _, count, _ = _PageHead.unpack_from(page.ljust(_PageHead.size, b"\0"))
        if _PageHead.size + count * _LeafElement.size > len(page):
            raise self._damaged("a page is cut off")
        for number in range(count):
            at = _PageHead.size + number * _LeafElement.size
            _, position, key_size, value_size = _LeafElement.unpack_from(page, at)
            middle = at + position + key_size
            if middle + value_size > len(page):
                raise self._damaged("a value is cut off")
            yield page[at + position : middle], page[middle : middle + value_size]

    def _damaged(self, what: str) -> TransferError:
        return TransferError(f"{self._name} is damaged: {what}")


def _fnv(data: bytes) -> int:
    """FNV-1a of 64 bits."""
    value = 0xCBF29CE484222325
    for byte in data:
        value = (value ^ byte) * 0x100000001B3 & 0xFFFF_FFFF_FFFF_FFFF
    return value
