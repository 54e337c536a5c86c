"""etcd's database file: the pages of bbolt, written and read in one pass (contract 8.4).

    page 0, 1   meta: where the root and the free pages are; of the valid ones the newer counts
    leaf        sorted keys with their values; in the root page these are buckets
    branch      the first key of each page below, and the page's number

A page begins with its number, kind, count of elements, and how many pages more it takes. Elements
stand before the keys and values that they point to. All numbers are little-endian.
"""

import struct
from collections.abc import Iterable, Iterator, Sequence
from itertools import chain
from typing import BinaryIO, Final

from vard_http.transfer import TransferError

PAGE: Final = 4096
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
_PAGE_SIZES: Final = tuple(PAGE << shift for shift in range(5))
"""Those of the machines that etcd runs on."""


class DatabaseWriter:
    """Writes buckets one after the other into a file that is empty.

    Of what it wrote it remembers the first key of every page of the bucket.
    """

    def __init__(self, file: BinaryIO) -> None:
        self._file = file
        self._next = 2
        self._buckets: list[tuple[bytes, bytes]] = []
        self._waiting: list[tuple[bytes, bytes]] = []
        self._size = _PageHead.size
        self._pages: list[tuple[bytes, int]] = []
        file.write(bytes(2 * PAGE))

    def put(self, pairs: Iterable[tuple[bytes, bytes]]) -> None:
        """Add keys with their values to the bucket that is being written, in their order."""
        for key, value in pairs:
            size = _LeafElement.size + len(key) + len(value)
            if self._waiting and self._size + size > PAGE:
                self._end_leaf()
            self._waiting.append((key, value))
            self._size += size

    def end_bucket(self, name: bytes) -> None:
        """What was put since the last one is the bucket `name`."""
        self._buckets.append((name, _Bucket.pack(self._end_tree(), 0)))

    def finish(self) -> None:
        """Write the list of buckets, and the meta pages."""
        root = self._write_leaf(sorted(self._buckets), _IS_BUCKET)
        free = self._write(_FREELIST, 0, b"")
        for number in (0, 1):
            meta = _Meta.pack(_MAGIC, _VERSION, PAGE, 0, root, 0, free, self._next, number)
            page = _PageHead.pack(number, _META, 0, 0) + meta + _fnv(meta).to_bytes(8, "little")
            self._file.seek(number * PAGE)
            self._file.write(page)

    def _end_leaf(self) -> None:
        page = self._write_leaf(self._waiting)
        self._pages.append((self._waiting[0][0] if self._waiting else b"", page))
        self._waiting, self._size = [], _PageHead.size

    def _end_tree(self) -> int:
        """Write the branches above the leaves; returns the root's number."""
        if self._waiting or not self._pages:
            self._end_leaf()
        level, self._pages = self._pages, []
        while len(level) > 1:
            groups: list[list[tuple[bytes, int]]] = [[]]
            size = 0
            for key, page in level:
                size += _BranchElement.size + len(key)
                if size > PAGE - _PageHead.size and len(groups[-1]) > 1:
                    groups.append([])
                    size = _BranchElement.size + len(key)
                groups[-1].append((key, page))
            level = [(group[0][0], self._write_branch(group)) for group in groups]
        return level[0][1]

    def _write_leaf(self, pairs: Sequence[tuple[bytes, bytes]], flags: int = 0) -> int:
        elements, position = [], len(pairs) * _LeafElement.size
        for key, value in pairs:
            elements.append(_LeafElement.pack(flags, position, len(key), len(value)))
            position += len(key) + len(value) - _LeafElement.size
        return self._write(_LEAF, len(pairs), b"".join(chain(elements, *pairs)))

    def _write_branch(self, children: Sequence[tuple[bytes, int]]) -> int:
        elements, position = [], len(children) * _BranchElement.size
        for key, page in children:
            elements.append(_BranchElement.pack(position, len(key), page))
            position += len(key) - _BranchElement.size
        keys = [key for key, _ in children]
        return self._write(_BRANCH, len(children), b"".join(elements + keys))

    def _write(self, kind: int, count: int, body: bytes) -> int:
        number = self._next
        pages = -(-(_PageHead.size + len(body)) // PAGE)
        page = _PageHead.pack(number, kind, count, pages - 1) + body
        self._file.write(page.ljust(pages * PAGE, b"\0"))
        self._next += pages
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
