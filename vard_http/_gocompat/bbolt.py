"""The bbolt file format of etcd's database, and its writer (v3 contract 8.4).

    meta     pages 0 and 1; they locate the root and the free list, and the newer valid one wins
    leaf     sorted keys with their values; in the root page the values are buckets
    branch   the first key and the page number of each child

A page starts with its number, its kind, its element count and its number of overflow pages. The
elements precede the keys and values that they point to. All numbers are little-endian.
"""

import struct
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import chain
from typing import Final

PAGE_BYTES: Final = 4096

# These are the flags for the kinds of pages.
BRANCH: Final = 0x01
LEAF: Final = 0x02
_META: Final = 0x04
_FREELIST: Final = 0x10

IS_BUCKET: Final = 1
"""This flag of a leaf element marks its value as a bucket."""

MAGIC: Final = 0xED0CDAED
VERSION: Final = 2
META_PAGES: Final = 2
CHECKSUM_BYTES: Final = 8

PageHead: Final = struct.Struct("<QHHI")
"""The fields are the page number, kind, element count and number of overflow pages."""
LeafElement: Final = struct.Struct("<IIII")
"""The fields are flags, the data's offset from this element, key size and value size."""
BranchElement: Final = struct.Struct("<IIQ")
"""The fields are the key's offset from this element, key size and child page."""
Bucket: Final = struct.Struct("<QQ")
"""The fields are the root page (0 if a page follows inline) and a sequence that etcd ignores."""
Meta: Final = struct.Struct("<IIII QQ QQQ")
"""The fields are magic, version, page size, flags, root bucket (two numbers), free list page, page
count and transaction ID.
"""

_FNV_OFFSET_BASIS: Final = 0xCBF29CE484222325
_FNV_PRIME: Final = 0x100000001B3


class DatabaseWriter:
    """Streams buckets, one at a time, as the pages after the two meta pages.

    It holds one unfinished page for each level of the tree. The meta pages come first in the file
    but are known last, so streaming takes two passes over the same content. The first, without
    `write`, only computes the layout and the meta pages; the second writes the other pages.
    """

    def __init__(self, write: Callable[[bytes], object] | None = None) -> None:
        self._write = write
        self._next_page = META_PAGES
        self._buckets: list[tuple[bytes, bytes]] = []
        self._leaf: list[tuple[bytes, bytes]] = []
        self._leaf_bytes = PageHead.size
        self._branches: list[list[tuple[bytes, int]]] = []
        """Holds the children of each level's unfinished branch page, lowest level first."""
        self._branch_bytes: list[int] = []

    @property
    def size(self) -> int:
        """Returns the size in bytes of all pages so far, including the meta pages."""
        return self._next_page * PAGE_BYTES

    def put(self, pairs: Iterable[tuple[bytes, bytes]]) -> None:
        """Appends key-value pairs, which must be sorted, to the current bucket."""
        for pair in pairs:
            size = LeafElement.size + len(pair[0]) + len(pair[1])
            if self._leaf_bytes + size > PAGE_BYTES and self._leaf:
                self._end_leaf()
            self._leaf.append(pair)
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
        self._buckets.append((name, Bucket.pack(root, 0)))

    def finish(self) -> bytes:
        """Writes the list of buckets, and returns the two meta pages that start the file."""
        size = sum(LeafElement.size + len(name) + len(bucket) for name, bucket in self._buckets)
        body = _leaf_body(sorted(self._buckets), IS_BUCKET)
        root = self._page(LEAF, len(self._buckets), PageHead.size + size, body)
        free = self._page(_FREELIST, 0, PageHead.size, ())
        pages = []
        for number in range(META_PAGES):
            meta = Meta.pack(MAGIC, VERSION, PAGE_BYTES, 0, root, 0, free, self._next_page, number)
            checksum = fnv(meta).to_bytes(CHECKSUM_BYTES, "little")
            page = PageHead.pack(number, _META, 0, 0) + meta + checksum
            pages.append(page + bytes(PAGE_BYTES - len(page)))
        return b"".join(pages)

    def _end_leaf(self) -> None:
        pairs = self._leaf
        page = self._page(LEAF, len(pairs), self._leaf_bytes, _leaf_body(pairs))
        self._leaf = []
        self._leaf_bytes = PageHead.size
        self._add_child(0, pairs[0][0] if pairs else b"", page)

    def _add_child(self, level: int, key: bytes, page: int) -> None:
        """Adds a page to the unfinished branch of `level`.

        A full branch passes its last child on to the next branch, because bbolt panics when it
        rebalances below a branch that has a single child.
        """
        if level == len(self._branches):
            self._branches.append([])
            self._branch_bytes.append(PageHead.size)
        size = BranchElement.size + len(key)
        if self._branch_bytes[level] + size > PAGE_BYTES and len(self._branches[level]) > 2:
            last = self._branches[level].pop()
            self._end_branch(level)
            self._add_child(level, *last)
        self._branches[level].append((key, page))
        self._branch_bytes[level] += size

    def _end_branch(self, level: int) -> None:
        children = self._branches[level]
        self._branches[level] = []
        self._branch_bytes[level] = PageHead.size
        elements = []
        # Each position is relative to its own element, and the data follows all elements.
        position = len(children) * BranchElement.size
        for key, page in children:
            elements.append(BranchElement.pack(position, len(key), page))
            position += len(key) - BranchElement.size
        body = elements + [key for key, _ in children]
        size = PageHead.size + sum(map(len, body))
        self._add_child(level + 1, children[0][0], self._page(BRANCH, len(children), size, body))

    def _page(self, kind: int, count: int, size: int, body: Iterable[bytes]) -> int:
        """Writes a page with as many overflow pages as it needs, and returns its number.

        `size` includes the head. The first pass does not read `body`.
        """
        number = self._next_page
        pages = -(-size // PAGE_BYTES)  # rounded up
        self._next_page += pages
        if self._write is not None:
            head = PageHead.pack(number, kind, count, pages - 1)
            self._write(b"".join([head, *body, bytes(pages * PAGE_BYTES - size)]))
        return number


def _leaf_body(pairs: Sequence[tuple[bytes, bytes]], flags: int = 0) -> Iterator[bytes]:
    """Yields the elements of a leaf page, and then its keys and values."""
    # Each position is relative to its own element, and the data follows all elements.
    position = len(pairs) * LeafElement.size
    for key, value in pairs:
        yield LeafElement.pack(flags, position, len(key), len(value))
        position += len(key) + len(value) - LeafElement.size
    yield b"".join(chain.from_iterable(pairs))


def fnv(data: bytes) -> int:
    """Returns the 64-bit FNV-1a hash, which is the checksum of a meta page."""
    value = _FNV_OFFSET_BASIS
    for byte in data:
        value = (value ^ byte) * _FNV_PRIME & 0xFFFF_FFFF_FFFF_FFFF
    return value
