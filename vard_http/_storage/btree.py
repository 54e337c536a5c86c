"""Finds the page numbers inside SQLite's b-tree pages, for auto_vacuum.py.

https://www.sqlite.org/fileformat2.html specifies the format, in sections 1.6, 2.1 and 2.6. The
pages must have passed SQLite's own integrity check, or the caller has to expect IndexError and
struct.error, as salvage/records.py does.
"""

import struct
from collections.abc import Callable, Iterator
from typing import Final, NamedTuple

FILE_HEADER_BYTES: Final = 100
"""The first page starts with the file's header, which the b-tree's own header follows."""

# A page's first byte is its type, which is made of these bits.
_IS_TABLE: Final = 0x01
_IS_LEAF: Final = 0x08

# These are offsets in a page's header. Only an interior page has a right child.
_CELL_COUNT: Final = 3
_RIGHT_CHILD: Final = 8

_POINTER_BYTES: Final = 4

_ROOT_PAGE_COLUMN: Final = 3
"""The columns of sqlite_schema are type, name, tbl_name, rootpage and sql."""

INTEGER_BYTES: Final = {1: 1, 2: 2, 3: 3, 4: 4, 5: 6, 6: 8}
"""Maps the serial types of stored integers to their sizes."""

_EMPTY_TEXT_TYPE: Final = 13
"""The serial type of a text is this plus twice its length."""


class RootPageField(NamedTuple):
    """Says that the schema stores the page number `root` in `size` bytes at `offset` of `page`."""

    root: int
    page: int
    offset: int
    size: int


def pointers(page: bytes, number: int) -> Iterator[tuple[int, bool]]:
    """Yields the offset of each page number in a page, and whether it leads to an overflow page."""
    start = FILE_HEADER_BYTES if number == 1 else 0
    is_table = bool(page[start] & _IS_TABLE)
    is_leaf = bool(page[start] & _IS_LEAF)
    if not is_leaf:
        yield start + _RIGHT_CHILD, False
    for position in cells(page, start):
        if not is_leaf:
            yield position, False
            position += _POINTER_BYTES
            if is_table:
                continue  # The cell has only a row ID, and no payload.
        size, position = read_varint(page, position)
        local = local_bytes(size, len(page), is_table)
        if local < size:
            if is_table:
                _, position = read_varint(page, position)  # This is the row ID.
            yield position + local, True


def root_page_fields(read: Callable[[int], bytes], number: int) -> Iterator[RootPageField]:
    """Yields the root page of each table and index in the part of sqlite_schema below a page."""
    page = read(number)
    start = FILE_HEADER_BYTES if number == 1 else 0
    if not page[start] & _IS_LEAF:
        for offset, _ in pointers(page, number):
            child = int.from_bytes(page[offset : offset + _POINTER_BYTES])
            yield from root_page_fields(read, child)
        return
    for position in cells(page, start):
        _, position = read_varint(page, position)  # This is the size of the payload.
        _, record = read_varint(page, position)  # This is the row ID.
        header_size, position = read_varint(page, record)
        offset = record + header_size
        for _ in range(_ROOT_PAGE_COLUMN):
            serial_type, position = read_varint(page, position)
            offset += (serial_type - _EMPTY_TEXT_TYPE) // 2
        serial_type, _ = read_varint(page, position)
        # A view or a trigger has the root page 0, which takes no bytes.
        if size := INTEGER_BYTES.get(serial_type):
            yield RootPageField(int.from_bytes(page[offset : offset + size]), number, offset, size)


def cells(page: bytes, start: int) -> tuple[int, ...]:
    """Returns the offsets of a page's cells. `start` is the offset of its header."""
    (count,) = struct.unpack_from(">H", page, start + _CELL_COUNT)
    header_bytes = _RIGHT_CHILD if page[start] & _IS_LEAF else _RIGHT_CHILD + _POINTER_BYTES
    return struct.unpack_from(f">{count}H", page, start + header_bytes)


def local_bytes(size: int, page_size: int, is_table: bool) -> int:
    """Returns how much of a payload is in its cell. The formulas are those of section 1.6."""
    most = page_size - 35 if is_table else (page_size - 12) * 64 // 255 - 23
    if size <= most:
        return size
    least = (page_size - 12) * 32 // 255 - 23
    local = least + (size - least) % (page_size - _POINTER_BYTES)
    return local if local <= most else least


def read_varint(page: bytes, position: int) -> tuple[int, int]:
    """Returns a big-endian varint and the position after it.

    Each of the first eight bytes has seven bits (0x7F), and the bit 0x80 if another one follows. A
    ninth byte has eight bits.
    """
    number = 0
    for end in range(position, position + 8):
        number = number << 7 | page[end] & 0x7F
        if page[end] < 0x80:
            return number, end + 1
    return number << 8 | page[position + 8], position + 9
