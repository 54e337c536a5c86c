"""Reads the rows of an SQLite table from pages that may be damaged. SQLite stops at the first.

https://www.sqlite.org/fileformat2.html specifies the format, in sections 1.6, 1.7 and 2.1.
"""

import math
import struct
from collections.abc import Callable, Iterator
from typing import Any, Final, NamedTuple

from vard_http._storage import btree
from vard_http._storage.drafts import PAGE_SIZE

# These are the types of a table's pages.
_INTERIOR: Final = 5
_LEAF: Final = 13

_PAGE_HEADER: Final = struct.Struct(">BHHHBI")
"""It has the type, the first free block, the number of cells, the start of the cells, the number of
fragmented bytes and, only in an interior page, the right child."""

_FREE_BLOCK: Final = struct.Struct(">HH")
"""A free block starts with the offset of the next one, and its own size."""

_PAGE_NUMBER: Final = struct.Struct(">I")

_CONSTANTS: Final = {0: None, 8: 0, 9: 1}
"""These serial types take no bytes."""

_EMPTY_BLOB_TYPE: Final = 12
"""From here on, even serial types are blobs and odd ones texts, of a byte more for every two."""

_MALFORMED: Final = (ValueError, IndexError, struct.error)


class Record(NamedTuple):
    """Holds one row of a table.

    A column that is the table's INTEGER PRIMARY KEY is None, because `rowid` has its value.
    """

    rowid: int
    columns: list[Any]


class _Cell(NamedTuple):
    """Locates one cell in a page of a table's B-tree.

    The bytes from `start` to `end` hold a child's page number, or a payload of `size` bytes.
    """

    rowid: int
    start: int
    end: int
    size: int


class TableScan:
    """Yields a table's records in order, and None wherever some may be missing."""

    def __init__(self, read: Callable[[int], bytes], root: int) -> None:
        self._read_page = read
        self._root = root
        self._visited: set[int] = set()

    def __iter__(self) -> Iterator[Record | None]:
        return self._subtree(self._root, -math.inf, math.inf)

    def _read(self, number: int) -> bytes:
        page = self._read_page(number)
        if len(page) != PAGE_SIZE or number in self._visited:
            raise ValueError(f"page {number} is unreadable, or has two parents")
        self._visited.add(number)
        return page

    def _subtree(self, number: int, above: float, up_to: float) -> Iterator[Record | None]:
        """Yields the records in and below the page `number`, and None for each damaged part.

        The bounds on the row IDs expose a page that belongs elsewhere.
        """
        try:
            page = self._read(number)
            cells, right_child, is_whole = _parse_page(page, number)
        except _MALFORMED:
            yield None
            return
        if not is_whole or (not cells and number != self._root):
            yield None
        for cell in cells:
            if not above < cell.rowid <= up_to:
                yield None
                continue
            if right_child is None:
                yield self._record(page, cell)
            else:
                (child,) = _PAGE_NUMBER.unpack_from(page, cell.start)
                yield from self._subtree(child, above, cell.rowid)
            above = cell.rowid
        if right_child is not None:
            yield from self._subtree(right_child, above, up_to)
        elif not is_whole:
            yield None  # A number of cells that is too low hides the last ones.

    def _record(self, page: bytes, cell: _Cell) -> Record | None:
        local_end = cell.start + btree.local_bytes(cell.size, PAGE_SIZE, is_table=True)
        payload = bytearray(page[cell.start : local_end])
        link = page[local_end : cell.end]
        try:
            while len(payload) < cell.size:
                link = self._read(*_PAGE_NUMBER.unpack_from(link))
                payload += link[_PAGE_NUMBER.size :]
            return Record(cell.rowid, _parse_columns(bytes(payload[: cell.size])))
        except _MALFORMED:
            return None


def _parse_page(page: bytes, number: int) -> tuple[list[_Cell], int | None, bool]:
    """Returns the cells, the right child if any, and whether all bytes are accounted for."""
    header = btree.FILE_HEADER_BYTES if number == 1 else 0
    kind, free_block, _, accounted, fragmented, right_child = _PAGE_HEADER.unpack_from(page, header)
    if kind not in (_INTERIOR, _LEAF):
        raise ValueError(f"page {number} is not part of a table")
    cells = []
    for offset in btree.cells(page, header):
        cell = _parse_leaf_cell(page, offset) if kind == _LEAF else _parse_child_cell(page, offset)
        accounted += cell.end - offset
        cells.append(cell)
    previous = 0
    while previous < free_block <= PAGE_SIZE - _FREE_BLOCK.size:
        previous = free_block
        free_block, size = _FREE_BLOCK.unpack_from(page, free_block)
        accounted += size
    return cells, None if kind == _LEAF else right_child, accounted + fragmented == PAGE_SIZE


def _parse_child_cell(page: bytes, offset: int) -> _Cell:
    rowid, end = btree.read_varint(page, offset + _PAGE_NUMBER.size)
    return _Cell(rowid, offset, end, 0)


def _parse_leaf_cell(page: bytes, offset: int) -> _Cell:
    size, offset = btree.read_varint(page, offset)
    rowid, start = btree.read_varint(page, offset)
    local = btree.local_bytes(size, PAGE_SIZE, is_table=True)
    overflow_link = _PAGE_NUMBER.size if local < size else 0
    return _Cell(rowid, start, start + local + overflow_link, size)


def _parse_columns(payload: bytes) -> list[Any]:
    header_end, position = btree.read_varint(payload, 0)
    start = header_end
    columns: list[Any] = []
    while position < header_end:
        serial_type, position = btree.read_varint(payload, position)
        size = 0
        if serial_type in _CONSTANTS:
            columns.append(_CONSTANTS[serial_type])
        elif serial_type in btree.INTEGER_BYTES:
            size = btree.INTEGER_BYTES[serial_type]
            columns.append(int.from_bytes(payload[start : start + size], signed=True))
        elif serial_type >= _EMPTY_BLOB_TYPE:
            size, is_text = divmod(serial_type - _EMPTY_BLOB_TYPE, 2)
            data = payload[start : start + size]
            columns.append(data.decode() if is_text else data)
        else:
            raise ValueError(f"no table has a column of the serial type {serial_type}")
        start += size
    if not columns or start != len(payload):
        raise ValueError("the columns do not fill the record")
    return columns
