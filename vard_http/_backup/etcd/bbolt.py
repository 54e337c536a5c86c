"""Reads etcd's database, which may be damaged. _gocompat/bbolt.py describes the format."""

from collections.abc import Iterator
from typing import BinaryIO, Final

from vard_http._backup.errors import TransferError
from vard_http._gocompat.bbolt import (
    BRANCH,
    CHECKSUM_BYTES,
    LEAF,
    MAGIC,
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


class DatabaseReader:
    """Reads an untrusted bbolt file, and validates every offset and size in it."""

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
        _, self._page_size, root = max(metas)  # the one with the latest transaction
        self.buckets = dict(self._walk(root, 0))

    def bucket(self, name: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Yields a bucket's keys and values in order, or nothing if the bucket does not exist.

        Raises TransferError when it reaches a damaged page.
        """
        head = self.buckets.get(name)
        if head is None:
            return
        if len(head) < Bucket.size:
            raise self._damaged("a bucket has no root")
        root, _ = Bucket.unpack_from(head)
        if root:
            yield from self._walk(root, 0)
        else:  # a small bucket stores its only page inline
            yield from self._elements(head[Bucket.size :])

    def _meta(self, at: int) -> tuple[int, int, int] | None:
        """Returns the transaction, page size and root page of the meta page at `at`, if valid."""
        self._file.seek(at + PageHead.size)
        meta = self._file.read(Meta.size + CHECKSUM_BYTES)
        if len(meta) < Meta.size + CHECKSUM_BYTES:
            return None
        magic, version, size, _, root, _, _, _, transaction = Meta.unpack_from(meta)
        checksum_matches = int.from_bytes(meta[Meta.size :], "little") == fnv(meta[: Meta.size])
        if (magic, version) != (MAGIC, VERSION) or size not in _PAGE_SIZES or not checksum_matches:
            return None
        return transaction, size, root

    def _walk(self, number: int, depth: int) -> Iterator[tuple[bytes, bytes]]:
        """Yields the keys and values of the subtree whose root is page `number`."""
        page = self._page(number)
        _, kind, count, _ = PageHead.unpack_from(page)
        if kind == LEAF:
            yield from self._elements(page)
            return
        if kind != BRANCH or depth == _MAX_DEPTH:
            raise self._damaged(f"page {number} is not part of a tree")
        end = PageHead.size + count * BranchElement.size
        if end > len(page):
            raise self._damaged(f"page {number} is truncated")
        for _, _, child in BranchElement.iter_unpack(page[PageHead.size : end]):
            yield from self._walk(child, depth + 1)

    def _page(self, number: int) -> bytes:
        self._file.seek(number * self._page_size)
        page = self._file.read(self._page_size)
        if len(page) < PageHead.size:
            raise self._damaged(f"page {number} is missing")
        stored_number, _, _, overflow = PageHead.unpack_from(page)
        if stored_number != number:
            raise self._damaged(f"page {number} has the ID of page {stored_number}")
        return page + self._file.read(overflow * self._page_size) if overflow else page

    def _elements(self, page: bytes) -> Iterator[tuple[bytes, bytes]]:
        _, _, count, _ = PageHead.unpack_from(page.ljust(PageHead.size, b"\0"))
        if PageHead.size + count * LeafElement.size > len(page):
            raise self._damaged("a page is truncated")
        for number in range(count):
            at = PageHead.size + number * LeafElement.size
            _, position, key_size, value_size = LeafElement.unpack_from(page, at)
            value_start = at + position + key_size
            if value_start + value_size > len(page):
                raise self._damaged("a value is truncated")
            yield page[at + position : value_start], page[value_start : value_start + value_size]

    def _damaged(self, what: str) -> TransferError:
        return TransferError(f"{self._name} is damaged: {what}")
