"""Tests the HPACK codec against the hpack package."""

import random

import hpack
import hpack.table
import pytest

from vard_http._listener.hpack import Decoder, Encoder, HpackError, decode_huffman

COMMON = ((b"content-type", b"application/grpc"), (b"grpc-status", b"0"), (b"grpc-message", b""))


def test_blocks_from_another_encoder_are_decoded_as_its_table_changes() -> None:
    rng = random.Random(1)
    encoder = hpack.Encoder()
    decoder = Decoder(1 << 16)
    for _ in range(3000):
        fields = [
            (bytes(rng.choices(b"abc-x", k=rng.randint(1, 20))), rng.randbytes(9))
            if rng.random() < 0.6
            else rng.choice(hpack.table.HeaderTable.STATIC_TABLE)
            for _ in range(rng.randint(1, 8))
        ]
        if rng.random() < 0.02:
            encoder.header_table_size = rng.choice((0, 100, 2000, 4096))
        assert decoder.decode(encoder.encode(fields, huffman=rng.random() < 0.7)) == fields


@pytest.mark.parametrize("limit_at", [None, 0, 5])
def test_common_fields_are_indexed_after_their_first_use(limit_at: int | None) -> None:
    encoder = Encoder(COMMON)
    decoder = hpack.Decoder()
    sizes = []
    for number in range(10):
        if number == limit_at:
            encoder.limit_table_size(0)
        fields = ((b":status", b"200"), *COMMON, (b"x", b"y" * number * 50))
        block = encoder.encode(fields)
        sizes.append(len(block))
        assert tuple(map(tuple, decoder.decode(block, raw=True))) == fields
    assert (sizes[3] - 150 < 10) == (limit_at != 0)


@pytest.mark.parametrize(
    "block",
    [
        b"\x80",  # Index 0.
        b"\xff\xff\xff\xff\xff\xff",  # An integer that is too large.
        b"\x40",  # A literal without a name.
        b"\x00\x05ab",  # A name that is shorter than announced.
        b"\x82\x20",  # A table size update after a field.
        b"\x3f\xe2\x1f",  # A table size of 4097.
        b"\xbe",  # The first entry of the empty dynamic table.
    ],
)
def test_invalid_blocks_are_rejected(block: bytes) -> None:
    with pytest.raises(HpackError):
        Decoder(1 << 16).decode(block)


def test_a_block_that_expands_beyond_the_limit_is_rejected() -> None:
    decoder = Decoder(10_000)
    # Add a field with a value of 3072 bytes to the table, then refer to it four times.
    decoder.decode(b"\x40\x01a\x7f\x81\x17" + b"x" * 3072)
    with pytest.raises(HpackError, match="too many"):
        decoder.decode(b"\xbe" * 4)


@pytest.mark.parametrize("data", [b"\xff\xff\xff\xff", b"\x00", b"\xff"])
def test_invalid_huffman_strings_are_rejected(data: bytes) -> None:
    with pytest.raises(HpackError):
        decode_huffman(data)
