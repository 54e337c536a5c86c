"""Decodes the same HPACK header blocks with our decoder and with the `hpack` package."""

import hpack
from hypothesis import strategies as st

from tests.simulated.fuzz.mutations import Edit, edited, edits
from tests.simulated.fuzz.target import Target, Wire
from vard_http._listener.hpack import DEFAULT_TABLE_BYTES, Decoder, Encoder, Field, HpackError

MAX_LIST_BYTES = 2 * DEFAULT_TABLE_BYTES
"""A short block can exceed this, by referring to a large entry of the table."""

_SEPARATOR = b"\x80\x80\x80\x80\x80"
"""Separates the blocks of one input. No valid block needs these bytes: 0x80 is the index 0."""

_COMMON_FIELDS = ((b"content-type", b"application/grpc"), (b"grpc-status", b"0"))


def check_blocks(data: bytes) -> None:
    """Checks that both decoders return the same fields or reject the same block.

    The fields then go through our encoder, whose output the other decoder must understand.
    """
    ours = Decoder(MAX_LIST_BYTES)
    theirs = hpack.Decoder(MAX_LIST_BYTES)
    encoder = Encoder(_COMMON_FIELDS)
    client = hpack.Decoder(MAX_LIST_BYTES)
    for block in data.split(_SEPARATOR):
        try:
            expected = theirs.decode(block, raw=True)
        except hpack.HPACKError:
            expected = None
        try:
            fields = ours.decode(block)
        except HpackError as error:
            # RFC 7541 5.1 lets a decoder limit an integer's length, and ours has a lower limit.
            if expected is None or str(error) == "integer too large":
                return
            raise
        assert fields == expected
        assert ours._size <= DEFAULT_TABLE_BYTES
        assert client.decode(encoder.encode(tuple(fields)), raw=True) == fields


def _blocks(lists: list[tuple[list[Field], bool, int | None]], changes: list[Edit]) -> bytes:
    """Encodes lists of fields, each with or without Huffman coding and a new table size."""
    encoder = hpack.Encoder()
    blocks = []
    for fields, huffman, table_bytes in lists:
        if table_bytes is not None:
            encoder.header_table_size = table_bytes
        blocks.append(encoder.encode(fields, huffman))
    return edited(_SEPARATOR.join(blocks), changes)


_fields = st.sampled_from((*_COMMON_FIELDS, (b":method", b"POST"))) | st.tuples(
    st.sampled_from((b":path", b"authorization", b"x", b"")),
    st.binary(max_size=8) | st.sampled_from((b"v" * 127, b"v" * 3000)),
)
_table_sizes = st.none() | st.sampled_from((0, 100, DEFAULT_TABLE_BYTES, DEFAULT_TABLE_BYTES + 1))
_lists = st.lists(st.tuples(st.lists(_fields, max_size=5), st.booleans(), _table_sizes), max_size=4)

_WIRE = Wire(bytes, bytes, ("vard_http._listener.hpack",))
TARGET = Target("hpack", st.builds(_blocks, _lists, edits()), check_blocks, 300, _WIRE)
