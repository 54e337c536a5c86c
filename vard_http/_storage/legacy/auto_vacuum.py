"""Converts a database in place to SQLite's incremental auto-vacuum mode.

Only a file in that mode can return free space without being copied. SQLite itself can convert a
file only by copying it, which takes minutes and twice the disk space. But the mode differs in just
three things, all of which https://www.sqlite.org/fileformat2.html specifies:

- Pointer map pages at fixed positions record the type and the parent of every other page.
- The root pages of all tables and indexes come first.
- Two fields of the header are set.

The conversion moves the pages at those positions, about one in 800, to the end of the file. It
does not write to the database. It puts all changed pages into a new WAL, as one transaction, and
renames that into place. A crash therefore leaves either the old state or the new one. SQLite checks
the result before it merges the WAL.
"""

import os
import sqlite3
import struct
from array import array
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import BinaryIO, Final

from vard_http._storage import btree, files
from vard_http._storage.errors import StorageError, StorageFull, is_full
from vard_http._util.files import fsync_directory

# These are the offsets of 32-bit fields in the file's header.
_PAGE_COUNT: Final = 28
_FIRST_FREELIST_TRUNK: Final = 32
_FREE_PAGE_COUNT: Final = 36
_SCHEMA_COOKIE: Final = 40
_LARGEST_ROOT_PAGE: Final = 52
_IS_INCREMENTAL: Final = 64

_SCHEMA_PAGE: Final = 1
_FIRST_MAP_PAGE: Final = 2
_FIRST_ROOT_PAGE: Final = 3

_LOCK_BYTE_OFFSET: Final = 1 << 30
"""SQLite never uses the page that contains this byte."""

# These are the types of pages in a pointer map.
_ROOT: Final = 1
_FREE: Final = 2
_FIRST_OVERFLOW: Final = 3
_LATER_OVERFLOW: Final = 4
_CHILD: Final = 5

_MAP_ENTRY: Final = struct.Struct(">BI")
"""An entry of a pointer map has a page's type and its parent."""

_WORD: Final = struct.Struct(">I")

_TRUNK_RESERVED_WORDS: Final = 8
"""A trunk page of the freelist has two words of header, and SQLite leaves the last six unused."""


def enable(path: Path, draft: Path) -> None:
    """Converts the database at `path`, which must be intact, closed and without a WAL.

    The WAL is written to `draft` first. Raises StorageFull or StorageError, and then leaves the
    database as it was.
    """
    wal = files.wal_path(path)
    try:
        with path.open("rb", buffering=0) as file:
            conversion = _Conversion(file)
            pages = conversion.changed_pages()
        files.write_wal(draft, pages, conversion.page_count)
        os.rename(draft, wal)
        fsync_directory(path.parent)
    except OSError as error:
        draft.unlink(missing_ok=True)
        error_type = StorageFull if is_full(error) else StorageError
        raise error_type(f"{path} cannot be converted to auto-vacuum: {error}") from error
    problem = _check(path)
    if problem is not None:
        wal.unlink()
        fsync_directory(path.parent)
        raise StorageError(f"{path} was left unchanged, because its conversion failed: {problem}")


def _check(path: Path) -> str | None:
    """Returns SQLite's first complaint about the database and its WAL, without merging them."""
    # Without locks, EXCLUSIVE mode needs no -shm file, which a read-only connection leaves behind.
    uri = f"{path.absolute().as_uri()}?mode=ro&vfs=unix-none"
    try:
        with closing(sqlite3.connect(uri, uri=True)) as connection:
            connection.execute("PRAGMA locking_mode=EXCLUSIVE").fetchall()
            (report,) = connection.execute("PRAGMA quick_check(1)").fetchone()
            (mode,) = connection.execute("PRAGMA auto_vacuum").fetchone()
    except sqlite3.Error as error:
        return str(error)
    if report != "ok":
        return str(report)
    return None if mode else "the mode has not changed"


class _Conversion:
    """Computes the pages that differ between a database and its auto-vacuum form."""

    def __init__(self, file: BinaryIO) -> None:
        self._descriptor = file.fileno()
        self._page_size = files.page_size_of(file.read(btree.FILE_HEADER_BYTES))
        self._lock_page = _LOCK_BYTE_OFFSET // self._page_size + 1
        self._pages_per_map = self._page_size // _MAP_ENTRY.size + 1
        self._changed: dict[int, bytearray] = {}
        """Maps the old number of each page that has been edited to its content."""
        self.page_count: int = _WORD.unpack_from(self._read(_SCHEMA_PAGE), _PAGE_COUNT)[0]
        # These two are indexed by old page numbers.
        self._types = bytearray([_FREE]) * (self.page_count + 1)
        self._parents = array("I", [0]) * (self.page_count + 1)
        self._moves: dict[int, int] = {}
        """Maps old page numbers to new ones."""
        self._last_root = _SCHEMA_PAGE

    def changed_pages(self) -> dict[int, bytes]:
        """Returns the content of all pages that have to be written, by their new numbers."""
        roots = self._move_roots()
        for root in (_SCHEMA_PAGE, *roots):
            self._walk(root)
        types, parents = self._renumbered()
        free = [
            number
            for number in range(_FIRST_ROOT_PAGE, self.page_count + 1)
            if types[number] == _FREE and not self._is_reserved(number)
        ]
        pages = dict(self._freelist(free))
        self._update_header(free)
        pages.update(self._pointer_maps(types, parents))
        for number in self._changed.keys() | self._moves.keys():
            pages[self._moves.get(number, number)] = bytes(self._edit(number))
        return pages

    def _read(self, number: int, size: int = 0) -> bytes:
        """Returns a page of the file as it was, or its first `size` bytes."""
        return os.pread(self._descriptor, size or self._page_size, (number - 1) * self._page_size)

    def _edit(self, number: int) -> bytearray:
        if number not in self._changed:
            self._changed[number] = bytearray(self._read(number))
        return self._changed[number]

    def _map_page_of(self, number: int) -> int:
        """Returns the pointer map page that covers a page."""
        map_page = number - (number - _FIRST_MAP_PAGE) % self._pages_per_map
        return map_page + 1 if map_page == self._lock_page else map_page

    def _is_reserved(self, number: int) -> bool:
        return number in (self._lock_page, self._map_page_of(number))

    def _allocate(self) -> int:
        """Returns a new page at the end of the file."""
        self.page_count += 1
        while self._is_reserved(self.page_count):
            self.page_count += 1
        return self.page_count

    def _move_roots(self) -> list[int]:
        """Assigns the first pages to the roots and updates the schema. Returns the old numbers."""
        fields = sorted(btree.root_page_fields(self._read, _SCHEMA_PAGE))
        self._last_root = _FIRST_ROOT_PAGE + len(fields) - 1
        self.page_count = max(self.page_count, self._last_root)
        for new, (old, page, offset, size) in enumerate(fields, _FIRST_ROOT_PAGE):
            self._moves[old] = new
            # There are so few roots that the new number fits into a field of any width.
            self._edit(page)[offset : offset + size] = new.to_bytes(size)
        return [field.root for field in fields]

    def _walk(self, root: int) -> None:
        """Records the type and the parent of all pages of a b-tree, and moves misplaced ones."""
        self._types[root] = _ROOT
        stack = [root]
        while stack:
            number = stack.pop()
            page = self._read(number)
            for offset, is_overflow in btree.pointers(page, number):
                (target,) = _WORD.unpack_from(page, offset)
                if is_overflow:
                    self._walk_overflow(target, number, offset)
                else:
                    self._visit(target, _CHILD, number, offset)
                    stack.append(target)

    def _walk_overflow(self, number: int, parent: int, offset: int) -> None:
        """Follows a chain of overflow pages, each of which starts with the number of the next."""
        page_type = _FIRST_OVERFLOW
        while number:
            self._visit(number, page_type, parent, offset)
            page_type = _LATER_OVERFLOW
            parent = number
            offset = 0
            (number,) = _WORD.unpack(self._read(number, _WORD.size))

    def _visit(self, number: int, page_type: int, parent: int, offset: int) -> None:
        """Records a page, to which `parent` points at `offset`."""
        self._types[number] = page_type
        self._parents[number] = parent
        if number <= self._last_root or number == self._map_page_of(number):
            self._moves[number] = self._allocate()
            _WORD.pack_into(self._edit(parent), offset, self._moves[number])

    def _renumbered(self) -> tuple[bytearray, array[int]]:
        """Returns the types and the parents of all pages, in terms of new page numbers."""
        types = bytearray([_FREE]) * (self.page_count + 1)
        parents = array("I", [0]) * (self.page_count + 1)
        moves = self._moves
        for old, page_type in enumerate(self._types):
            if page_type != _FREE:
                new = moves.get(old, old)
                parent = self._parents[old]
                types[new] = page_type
                parents[new] = moves.get(parent, parent)
        return types, parents

    def _pointer_maps(self, types: bytearray, parents: array[int]) -> Iterator[tuple[int, bytes]]:
        """Yields all pointer map pages."""
        for start in range(_FIRST_MAP_PAGE, self.page_count + 1, self._pages_per_map):
            map_page = self._map_page_of(start)
            covered = slice(map_page + 1, start + self._pages_per_map)
            entries = b"".join(map(_MAP_ENTRY.pack, types[covered], parents[covered], strict=False))
            yield map_page, entries.ljust(self._page_size, b"\0")

    def _freelist(self, free: list[int]) -> Iterator[tuple[int, bytes]]:
        """Yields the trunk pages of a freelist. Each names the next trunk and some free pages."""
        group_size = self._page_size // _WORD.size - _TRUNK_RESERVED_WORDS + 1
        for start in range(0, len(free), group_size):
            trunk, *leaves = free[start : start + group_size]
            next_trunk = free[start + group_size] if start + group_size < len(free) else 0
            words = b"".join(map(_WORD.pack, (next_trunk, len(leaves), *leaves)))
            yield trunk, words.ljust(self._page_size, b"\0")

    def _update_header(self, free: list[int]) -> None:
        header = self._edit(_SCHEMA_PAGE)
        (cookie,) = _WORD.unpack_from(header, _SCHEMA_COOKIE)
        _WORD.pack_into(header, _PAGE_COUNT, self.page_count)
        _WORD.pack_into(header, _FIRST_FREELIST_TRUNK, free[0] if free else 0)
        _WORD.pack_into(header, _FREE_PAGE_COUNT, len(free))
        _WORD.pack_into(header, _SCHEMA_COOKIE, cookie + 1)
        _WORD.pack_into(header, _LARGEST_ROOT_PAGE, self._last_root)
        _WORD.pack_into(header, _IS_INCREMENTAL, 1)
