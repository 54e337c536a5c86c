"""Encodes and decodes HPACK, the header compression of HTTP/2 (RFC 7541).

A header block can change the dynamic table that later blocks refer to, so every block must be
decoded, in the order of arrival. A field is a pair of byte strings with a lower-case name.
"""

import functools
from collections.abc import Iterable, Sequence
from typing import Final

Field = tuple[bytes, bytes]

DEFAULT_TABLE_BYTES: Final = 4096
"""The dynamic table has this size unless the peer sets another (RFC 9113 6.5.2)."""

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
"""Lists the length in bits of the Huffman code of each byte, and then of EOS (RFC 7541 B)."""


class HpackError(Exception):
    """Reports a header block that cannot be decoded. The connection must be closed."""


_ONE_BYTE_INDEXES: Final = bytes(range(0x81, 0xFF))
"""Each of these bytes is a whole indexed field. Most blocks begin with a run of them."""

# The high bits of an instruction's first byte select its kind (RFC 7541 6).
_INDEXED: Final = 0x80
_LITERAL_WITH_INDEXING: Final = 0x40
_SIZE_UPDATE: Final = 0x20
_SIZE_UPDATE_MASK: Final = 0xE0
_LITERAL_WITHOUT_INDEXING: Final = 0x00

_NEWEST_POSITION: Final = _INDEXED + len(_STATIC_TABLE) + 1
"""New entries are inserted at this position of `Decoder._table`, after the static table."""
_MAX_CACHED_TAIL_BYTES: Final = 32
"""The rest of a block after that run is parsed through a cache if it is this short. It is typically
just a grpc-timeout.
"""

_END_OF_STRING: Final = 256


def _huffman_tree() -> tuple[list[list[int]], frozenset[int]]:
    """Returns the Huffman code as a tree, and the nodes at which a string may end.

    A node lists its children for the bits 0 and 1. A child is the index of an inner node, or
    `-1 - symbol` for a leaf. Node 0 is the root. The code is canonical: shorter codes come first,
    and codes of equal length are ordered by symbol. A string is padded with up to seven 1 bits.
    """
    tree: list[list[int]] = [[0, 0]]
    code = 0
    length = 0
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
    ends = {0}
    node = 0
    for _ in range(7):
        node = tree[node][1]
        ends.add(node)
    return tree, frozenset(ends)


_TREE, _PADDING_NODES = _huffman_tree()


@functools.cache
def _decode_huffman_byte(node: int, byte: int) -> tuple[int, bytes]:
    """Walks eight bits from `node`, and returns the node reached and the bytes decoded.

    The cache is bounded, because there are only 65,536 pairs of a node and a byte.
    """
    decoded = b""
    for shift in range(7, -1, -1):
        node = _TREE[node][byte >> shift & 1]
        if node == -1 - _END_OF_STRING:
            raise HpackError("invalid Huffman code")
        if node < 0:
            decoded += bytes((-1 - node,))
            node = 0
    return node, decoded


def decode_huffman(data: bytes) -> bytes:
    """Decodes a Huffman-coded string. Raises HpackError."""
    node = 0
    out = []
    for byte in data:
        node, decoded = _decode_huffman_byte(node, byte)
        out.append(decoded)
    if node not in _PADDING_NODES:
        raise HpackError("invalid Huffman code")
    return b"".join(out)


class Decoder:
    """Decodes the header blocks of one connection. `changes` counts changes to its table."""

    def __init__(self, max_list: int) -> None:
        """Starts with an empty dynamic table.

        `max_list` limits the size of a decoded list in bytes, counted as in RFC 9113 6.5.2.
        """
        self.changes = 0
        self._max_list = max_list
        self._table: list[Field] = [*[(b"", b"")] * (_INDEXED + 1), *_STATIC_TABLE]
        """Holds the static and the dynamic table. Entry n is at position _INDEXED + n, so that
        the byte of an indexed field is its position in this list."""
        self._size = 0
        self._limit = DEFAULT_TABLE_BYTES

    def decode(self, block: bytes) -> list[Field]:
        """Returns the fields of a block. Raises HpackError."""
        table = self._table
        rest = block.lstrip(_ONE_BYTE_INDEXES)
        try:
            # Fast path: the leading one-byte indexes are looked up without a Python loop.
            fields = [*map(table.__getitem__, block.removesuffix(rest))]
            is_short = len(rest) <= _MAX_CACHED_TAIL_BYTES
            parse = _parse_instructions_cached if is_short else _parse_instructions
            for index, name, value, added in parse(rest):
                if value is not None:
                    fields.append((table[_INDEXED + index][0] if index else name, value))
                    if added:
                        self._add(fields[-1])
                elif index > 0:
                    fields.append(table[_INDEXED + index])
                elif fields or -index > DEFAULT_TABLE_BYTES:
                    raise HpackError("table size update is too large or follows a field")
                else:
                    self._limit = -index
                    self._evict()
        except IndexError:
            raise HpackError("truncated header block, or index out of range") from None
        # Summing the sizes is slow, so an upper bound is checked first. An entry is at most as
        # large as the table, and Huffman decoding less than doubles a string.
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
    """Parses a block without consulting the table, so that the result can be cached.

    Raises HpackError or IndexError. Each instruction is a tuple (index, name, value, added):

    | index   | value | meaning                                                                |
    | ------- | ----- | ---------------------------------------------------------------------- |
    | n > 0   | None  | the field is entry n of the table                                      |
    | -n <= 0 | None  | the table's size limit becomes n bytes                                 |
    | n > 0   | bytes | the field has entry n's name, and goes into the table if `added`       |
    | 0       | bytes | the field has the name `name`, and goes into the table if `added`      |
    """
    instructions = []
    position = 0
    while position < len(block):
        first = block[position]
        name = b""
        value = None
        if first == _INDEXED:
            # Index 0 does not exist.
            raise HpackError("index out of range")
        if first & _INDEXED:
            index, position = _read_integer(block, position, 7)
        elif first & _SIZE_UPDATE_MASK == _SIZE_UPDATE:
            size, position = _read_integer(block, position, 5)
            index = -size
        else:
            prefix = 6 if first & _LITERAL_WITH_INDEXING else 4
            index, position = _read_integer(block, position, prefix)
            if not index:
                name, position = _read_string(block, position)
            value, position = _read_string(block, position)
        instructions.append((index, name, value, bool(first & _LITERAL_WITH_INDEXING)))
    return instructions


_parse_instructions_cached: Final = functools.lru_cache(maxsize=4096)(_parse_instructions)


def _read_integer(block: bytes, position: int, prefix: int) -> tuple[int, int]:
    """Reads an integer with a prefix of `prefix` bits. Returns it and the next position."""
    prefix_max = (1 << prefix) - 1
    number = block[position] & prefix_max
    position += 1
    if number < prefix_max:
        return number, position
    # Up to four more bytes carry seven bits each. The high bit says that another byte follows.
    for shift in range(0, 28, 7):
        byte = block[position]
        position += 1
        number += (byte & 0x7F) << shift
        if byte < 0x80:
            return number, position
    raise HpackError("integer too large")


def _read_string(block: bytes, position: int) -> tuple[bytes, int]:
    """Reads a string literal. Returns it and the next position."""
    first = block[position]
    # The high bit flags Huffman coding. The low seven bits are the length, or 0x7F if it is longer.
    is_huffman = first & 0x80
    size = first & 0x7F
    position += 1
    if size == 0x7F:
        size, position = _read_integer(block, position - 1, 7)
    end = position + size
    if end > len(block):
        raise HpackError("truncated header block")
    text = block[position:end]
    return decode_huffman(text) if is_huffman else text, end


class Encoder:
    """Encodes header blocks, and adds only the `common` fields to the peer's dynamic table.

    These are the fields that nearly every response has. Together they must be much smaller than the
    table, because the encoder does not track evictions.
    """

    def __init__(self, common: Iterable[Field]) -> None:
        self._common = frozenset(common).difference(_STATIC_TABLE)
        self._added: dict[Field, int] = {}
        self._limited = False
        self._table_disabled = False
        self.cached_blocks: dict[tuple[Field, ...], bytes] = {}
        """Caches the blocks that consist of indexes only, once those can no longer shift."""

    def limit_table_size(self, size: int) -> None:
        """Applies the peer's SETTINGS_HEADER_TABLE_SIZE. A table below the default is not used."""
        if size < DEFAULT_TABLE_BYTES:
            self._limited = True
            self.cached_blocks.clear()

    def encode(self, fields: tuple[Field, ...]) -> bytes:
        """Returns the block for `fields`. Blocks must be sent in the order they are encoded."""
        if (block := self.cached_blocks.get(fields)) is not None:
            return block
        out = bytearray()
        if self._limited and not self._table_disabled:
            # A size update of 0 tells the peer that its table is no longer used.
            self._table_disabled = True
            self._common = frozenset()
            self._added.clear()
            out.append(_SIZE_UPDATE)
        cacheable = not out
        for field in fields:
            if field in _STATIC_INDEX:
                out.append(_INDEXED | _STATIC_INDEX[field])
            elif field in self._added:
                # The newest entry has the lowest index after the static table.
                out.append(_INDEXED | len(_STATIC_TABLE) + len(self._added) - self._added[field])
            else:
                cacheable = False
                common = field in self._common
                if common:
                    self._added[field] = len(self._added)
                out.append(_LITERAL_WITH_INDEXING if common else _LITERAL_WITHOUT_INDEXING)
                out += _encode_string(field[0]) + _encode_string(field[1])
        if len(self._added) == len(self._common) and cacheable:
            self.cached_blocks[fields] = bytes(out)
        return bytes(out)


_STATIC_INDEX: Final = {field: index for index, field in enumerate(_STATIC_TABLE, 1)}


def _encode_string(text: bytes) -> bytes:
    """Encodes a string literal without Huffman coding."""
    size = len(text)
    # The length has a 7-bit prefix. What exceeds it follows in groups of seven bits.
    if size < 0x7F:
        return bytes((size,)) + text
    out = bytearray(b"\x7f")
    size -= 0x7F
    while size > 0x7F:
        out.append(size & 0x7F | 0x80)
        size >>= 7
    out.append(size)
    return bytes(out) + text
