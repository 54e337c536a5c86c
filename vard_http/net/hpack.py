"""HPACK, the compression of HTTP/2's header fields (RFC 7541).

A block changes the table that later blocks refer to, so every block that arrives has to be decoded,
and in order. Fields are pairs of bytes, the name in lower case.
"""

import functools
from collections.abc import Iterable, Sequence
from typing import Final

Field = tuple[bytes, bytes]

DEFAULT_TABLE_BYTES: Final = 4096
"""What a dynamic table may hold unless the other side says otherwise (RFC 9113 6.5.2)."""

_ENTRY_OVERHEAD_BYTES: Final = 32

_STATIC_TABLE: Final[tuple[Field, ...]] = (
    (b":authority", b""),
    (b":method", b"GET"),
    (b":method", b"POST"),
    (b":path", b"/"),
    (b":path", b"/index.html"),
    (b":scheme", b"http"),
    (b":scheme", b"https"),
    *((b":status", b"%d" % status) for status in (200, 204, 206, 304, 400, 404, 500)),
    (b"accept-charset", b""),
    (b"accept-encoding", b"gzip, deflate"),
    *(
        (name, b"")
        for name in (
            b"accept-language accept-ranges accept access-control-allow-origin age allow "
            b"authorization cache-control content-disposition content-encoding content-language "
            b"content-length content-location content-range content-type cookie date etag expect "
            b"expires from host if-match if-modified-since if-none-match if-range "
            b"if-unmodified-since last-modified link location max-forwards proxy-authenticate "
            b"proxy-authorization range referer refresh retry-after server set-cookie "
            b"strict-transport-security transfer-encoding user-agent vary via www-authenticate"
        ).split()
    ),
)

_CODE_LENGTHS: Final = bytes.fromhex(
    "0d171c1c1c1c1c1c1c181e1c1c1e1c1c1c1c1c1c1c1c1e1c1c1c1c1c1c1c1c1c060a0a0c0d06080b0a0a080b08"
    "0606060505050606060606060607080f060c0a0d06070707070707070707070707070707070707070707070807"
    "080d130d0e060f05060506050606060507070606060506070605050607070707070f0b0e0d1c14161414161616"
    "171617171717171817181816171817171717151617161717181615141616171715171616181516171715151615"
    "1716171714161616171616171a1a1413161716191a1a1a1b1b1a181913151a1b1b1a1b1815151a1a1c1b1b1b14"
    "181415161515171616191918181a171a1b1a1a1b1b1b1b1b1c1b1b1b1b1b1a1e"
)
"""How many bits the Huffman code of each byte has, and at the end that of the end of a string."""


class HpackError(Exception):
    """A block that cannot be decoded: the connection is of no use any more."""


_ONE_BYTE_INDEXES: Final = bytes(range(0x81, 0xFF))
"""What most blocks begin with: fields that are in the tables whole, a byte each."""

_INDEXED: Final = 0x80
_NEWEST_POSITION: Final = _INDEXED + len(_STATIC_TABLE) + 1
_MAX_CACHED_TAIL_BYTES: Final = 32
"""Bytes of a block's end that are worth remembering, such as a deadline."""

_END_OF_STRING: Final = 256


def _huffman_tree() -> tuple[list[list[int]], frozenset[int]]:
    """The code as a tree, and the nodes where a string may end.

    A node has what follows on a 0 and on a 1: an inner node, or -1 - the symbol. The code is
    canonical: shorter codes come first, those of equal length in the order of their symbols. Node 0
    is the root. A string is padded with ones, seven at most.
    """
    tree: list[list[int]] = [[0, 0]]
    code = length = 0
    for bits, symbol in sorted((bits, symbol) for symbol, bits in enumerate(_CODE_LENGTHS)):
        code <<= bits - length
        length = bits
        node = 0
        for shift in range(bits - 1, 0, -1):
            bit = code >> shift & 1
            if not tree[node][bit]:
                tree.append([0, 0])
                tree[node][bit] = len(tree) - 1
            node = tree[node][bit]
        tree[node][code & 1] = -1 - symbol
        code += 1
    ends, node = {0}, 0
    for _ in range(7):
        node = tree[node][1]
        ends.add(node)
    return tree, frozenset(ends)


_TREE, _PADDING_NODES = _huffman_tree()


@functools.cache
def _decode_huffman_byte(node: int, byte: int) -> tuple[int, bytes]:
    """Where eight more bits lead from a node, and what they complete; there are 65,536 steps."""
    found = b""
    for shift in range(7, -1, -1):
        node = _TREE[node][byte >> shift & 1]
        if node == -1 - _END_OF_STRING:
            raise HpackError("a string in no Huffman code")
        if node < 0:
            found += bytes((-1 - node,))
            node = 0
    return node, found


def decode_huffman(data: bytes) -> bytes:
    """Raises HpackError."""
    node, out = 0, []
    for byte in data:
        node, found = _decode_huffman_byte(node, byte)
        out.append(found)
    if node not in _PADDING_NODES:
        raise HpackError("a string in no Huffman code")
    return b"".join(out)


class Decoder:
    """Reads the blocks of one connection; `changes` counts what was added to the table."""

    def __init__(self, max_list: int) -> None:
        """`max_list`: bytes of a decoded list, counted as in RFC 9113 6.5.2."""
        self.changes = 0
        self._max_list = max_list
        self._table: list[Field] = [*[(b"", b"")] * (_INDEXED + 1), *_STATIC_TABLE]
        """Both tables, each field at its index plus _INDEXED: that is the byte that names it."""
        self._size = 0
        self._limit = DEFAULT_TABLE_BYTES

    def decode(self, block: bytes) -> list[Field]:
        """The fields of a block. Raises HpackError."""
        table, rest = self._table, block.lstrip(_ONE_BYTE_INDEXES)
        try:
            fields = [*map(table.__getitem__, block.removesuffix(rest))]
            for index, name, value, added in (
                _parse_instructions_cached
                if len(rest) <= _MAX_CACHED_TAIL_BYTES
                else _parse_instructions
            )(rest):
                if value is not None:
                    fields.append((table[_INDEXED + index][0] if index else name, value))
                    if added:
                        self._add(fields[-1])
                elif index > 0:
                    fields.append(table[_INDEXED + index])
                elif fields or -index > DEFAULT_TABLE_BYTES:
                    raise HpackError("a change of the table's size behind a field, or too large")
                else:
                    self._limit = -index
                    self._evict()
        except IndexError:
            raise HpackError("a block that ends early, or an index beyond the table") from None
        # An entry of the table is no larger than all of it, and other text little more than coded.
        if len(fields) * DEFAULT_TABLE_BYTES + 2 * len(block) > self._max_list:
            size = sum(len(name) + len(value) + _ENTRY_OVERHEAD_BYTES for name, value in fields)
            if size > self._max_list:
                raise HpackError("too many header fields")
        return fields

    def _add(self, field: Field) -> None:
        self._table.insert(_NEWEST_POSITION, field)
        self._size += len(field[0]) + len(field[1]) + _ENTRY_OVERHEAD_BYTES
        self._evict()

    def _evict(self) -> None:
        self.changes += 1
        while self._size > self._limit:
            name, value = self._table.pop()
            self._size -= len(name) + len(value) + _ENTRY_OVERHEAD_BYTES


def _parse_instructions(block: bytes) -> Sequence[tuple[int, bytes, bytes | None, bool]]:
    """What a block says whatever the table holds. Raises HpackError, IndexError.

    | index | name | value | added | means |
    | --- | --- | --- | --- | --- |
    | n > 0 | | None | | field n |
    | -n <= 0 | | None | | the table has n bytes from now on |
    | n, or 0 | if n is 0 | bytes | whether to the table | a field with this name, or field n's |
    """
    found, position = [], 0
    while position < len(block):
        first, name, value = block[position], b"", None
        if first == _INDEXED:
            raise HpackError("an index beyond the table")
        if first & _INDEXED:
            index, position = _read_integer(block, position, 7)
        elif first & 0xE0 == 0x20:
            size, position = _read_integer(block, position, 5)
            index = -size
        else:
            index, position = _read_integer(block, position, 6 if first & 0x40 else 4)
            if not index:
                name, position = _read_string(block, position)
            value, position = _read_string(block, position)
        found.append((index, name, value, bool(first & 0x40)))
    return found


_parse_instructions_cached: Final = functools.lru_cache(maxsize=4096)(_parse_instructions)


def _read_integer(block: bytes, position: int, prefix: int) -> tuple[int, int]:
    """A number whose first `prefix` bits are in the byte at `position`, and where it ends."""
    most = (1 << prefix) - 1
    number = block[position] & most
    position += 1
    if number < most:
        return number, position
    for shift in range(0, 28, 7):
        byte = block[position]
        position += 1
        number += (byte & 0x7F) << shift
        if byte < 0x80:
            return number, position
    raise HpackError("too large a number")


def _read_string(block: bytes, position: int) -> tuple[bytes, int]:
    first = block[position]
    coded, size = first & 0x80, first & 0x7F
    position += 1
    if size == 0x7F:
        size, position = _read_integer(block, position - 1, 7)
    end = position + size
    if end > len(block):
        raise HpackError("a block that ends early")
    text = block[position:end]
    return decode_huffman(text) if coded else text, end


class Encoder:
    """Writes blocks. What comes in every answer is put into the other side's table once.

    `common` are such fields; together they must be far smaller than its table.
    """

    def __init__(self, common: Iterable[Field]) -> None:
        self._common = frozenset(common).difference(_STATIC_TABLE)
        self._added: dict[Field, int] = {}
        self._limited = False
        self.cached_blocks: dict[tuple[Field, ...], bytes] = {}
        """Blocks of common fields that are all in the other side's table: these change nothing."""

    def limit_table_size(self, size: int) -> None:
        """Follow the other side's SETTINGS_HEADER_TABLE_SIZE: a smaller table is not used."""
        if size < DEFAULT_TABLE_BYTES:
            self._limited = True
            self.cached_blocks.clear()

    def encode(self, fields: tuple[Field, ...]) -> bytes:
        """The block to be sent next; no other one may be sent between."""
        if (block := self.cached_blocks.get(fields)) is not None:
            return block
        out = bytearray()
        if self._limited and self._common:
            # The other side has to be told that its table is empty from now on.
            self._common = frozenset()
            self._added.clear()
            out += b"\x20"
        known = not out
        for field in fields:
            if field in _STATIC_INDEX:
                out.append(0x80 | _STATIC_INDEX[field])
            elif field in self._added:
                out.append(0x80 | len(_STATIC_TABLE) + len(self._added) - self._added[field])
            else:
                known = False
                common = field in self._common
                if common:
                    self._added[field] = len(self._added)
                out += (
                    (b"\x40" if common else b"\x00")
                    + _encode_string(field[0])
                    + _encode_string(field[1])
                )
        if len(self._added) == len(self._common) and known:
            self.cached_blocks[fields] = bytes(out)
        return bytes(out)


_STATIC_INDEX: Final = {field: index for index, field in enumerate(_STATIC_TABLE, 1)}


def _encode_string(text: bytes) -> bytes:
    """A string in plain."""
    size = len(text)
    if size < 0x7F:
        return bytes((size,)) + text
    out = bytearray(b"\x7f")
    size -= 0x7F
    while size > 0x7F:
        out.append(size & 0x7F | 0x80)
        size >>= 7
    out.append(size)
    return bytes(out) + text
