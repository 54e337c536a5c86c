"""HPACK, against the hpack package."""

from __future__ import annotations

import random

import hpack
import hpack.table
import pytest

from vard_http.net.hpack import Decoder, Encoder, HpackError, decode_huffman

COMMON = ((b"content-type", b"application/grpc"), (b"grpc-status", b"0"), (b"grpc-message", b""))


def test_blocks_of_another_encoder_are_read_whatever_its_table_does() -> None:
    chance = random.Random(1)
    encoder, decoder = hpack.Encoder(), Decoder(1 << 16)
    for _ in range(3000):
        fields = [
            (bytes(chance.choices(b"abc-x", k=chance.randint(1, 20))), chance.randbytes(9))
            if chance.random() < 0.6
            else chance.choice(hpack.table.HeaderTable.STATIC_TABLE)
            for _ in range(chance.randint(1, 8))
        ]
        if chance.random() < 0.02:
            encoder.header_table_size = chance.choice((0, 100, 2000, 4096))
        assert decoder.decode(encoder.encode(fields, huffman=chance.random() < 0.7)) == fields


@pytest.mark.parametrize("limit_at", [None, 0, 5])
def test_common_fields_are_short_the_second_time(limit_at: int | None) -> None:
    encoder, decoder = Encoder(COMMON), hpack.Decoder()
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
        b"\x80",
        b"\xff\xff\xff\xff\xff\xff",
        b"\x40",
        b"\x00\x05ab",
        b"\x82\x20",
        b"\x3f\xe2\x1f",
        b"\xbe",
    ],
)
def test_blocks_that_cannot_be_are_refused(block: bytes) -> None:
    with pytest.raises(HpackError):
        Decoder(1 << 16).decode(block)


def test_a_list_that_unfolds_beyond_its_limit_is_refused() -> None:
    decoder = Decoder(10_000)
    decoder.decode(b"\x40\x01a\x7f\x81\x17" + b"x" * 3072)
    with pytest.raises(HpackError, match="too many"):
        decoder.decode(b"\xbe" * 4)


@pytest.mark.parametrize("data", [b"\xff\xff\xff\xff", b"\x00", b"\xff"])
def test_strings_in_no_huffman_code_are_refused(data: bytes) -> None:
    with pytest.raises(HpackError):
        decode_huffman(data)
