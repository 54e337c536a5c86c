"""Mutates valid bytes, which is how the targets get inputs for structured formats."""

import itertools
import struct
from collections.abc import Sequence
from typing import NamedTuple

from hypothesis import strategies as st

TOKENS: Sequence[bytes] = (
    b"\x00",
    b"\xff",
    b"\x7f",
    b"\x80",
    b"\n",
    b"\x00" * 8,
    b"\xff" * 8,
    b"\x7f\xff\xff\xff",
    b"\xdd\xff\xff\xff\xff",  # a MessagePack array that announces 2**32 - 1 elements
    b"\xc6\xff\xff\xff\xff",  # MessagePack binary data of that length
    b"\x91" * 3000,  # nested MessagePack arrays
    b"[" * 3000,
)
"""These tokens exercise the limits of numbers, announced sizes, and nesting."""

Edit = tuple[str, int, int, bytes]
"""An edit consists of its kind, a position, a number of bytes, and the bytes to write."""

IN_PLACE: Sequence[str] = ("replace", "cut", "flip")
KINDS: Sequence[str] = (*IN_PLACE, "insert", "delete", "repeat")


def edits(
    tokens: Sequence[bytes] = TOKENS, max_edits: int = 3, kinds: Sequence[str] = KINDS
) -> st.SearchStrategy[list[Edit]]:
    """Generates lists of edits for `edited`."""
    piece = st.one_of(st.sampled_from(tokens), st.binary(min_size=1, max_size=4))
    position = st.integers(0, 1 << 16)
    edit = st.tuples(st.sampled_from(kinds), position, st.integers(1, 16), piece)
    return st.lists(edit, max_size=max_edits)


def edited(data: bytes, changes: Sequence[Edit]) -> bytes:
    """Returns `data` with the edits applied in order. Positions wrap around at its end."""
    for kind, position, count, piece in changes:
        offset = position % (len(data) + 1)
        match kind:
            case "insert":
                data = data[:offset] + piece + data[offset:]
            case "replace":
                data = data[:offset] + piece + data[offset + len(piece) :]
            case "delete":
                data = data[:offset] + data[offset + count :]
            case "repeat":
                data = data[:offset] + data[offset : offset + count] * 2 + data[offset + count :]
            case "cut":
                data = data[:offset]
            case _:
                flipped = bytes(byte ^ 1 << count % 8 for byte in data[offset : offset + 1])
                data = data[:offset] + flipped + data[offset + 1 :]
    return data


def mutated(
    valid: st.SearchStrategy[bytes], tokens: Sequence[bytes] = TOKENS, max_edits: int = 3
) -> st.SearchStrategy[bytes]:
    """Generates valid bytes with up to `max_edits` edits."""
    return st.builds(edited, valid, edits(tokens, max_edits))


def in_pieces(data: bytes, cuts: Sequence[int]) -> list[bytes]:
    """Splits `data` at these positions, which wrap around. No positions means byte by byte."""
    if not cuts:
        return [data[offset : offset + 1] for offset in range(len(data))]
    offsets = sorted({0, len(data), *(cut % (len(data) + 1) for cut in cuts)})
    return [data[start:end] for start, end in itertools.pairwise(offsets)]


CUTS = st.lists(st.integers(0, 1 << 16), max_size=6)

_ENCODED_CUTS = struct.Struct("3H")
_MAX_BYTEWISE_BYTES = 256
"""Longer data takes a hundred times as long byte by byte, and would slow guided fuzzing down."""


class Stream(NamedTuple):
    """Holds a client's bytes and the offsets that split them. No offsets means byte by byte."""

    data: bytes
    cuts: list[int]

    def encode(self) -> bytes:
        """Returns three of the offsets, followed by the data. Zero stands for no offset."""
        cuts = [cut % (1 << 16) for cut in (*self.cuts, 0, 0, 0)]
        return _ENCODED_CUTS.pack(*cuts[:3]) + self.data

    @classmethod
    def decode(cls, encoded: bytes) -> Stream:
        """Reverses `encode`, and accepts any bytes."""
        cuts = _ENCODED_CUTS.unpack_from(encoded.ljust(_ENCODED_CUTS.size, b"\0"))
        data = encoded[_ENCODED_CUTS.size :]
        is_bytewise = not any(cuts) and len(data) <= _MAX_BYTEWISE_BYTES
        return cls(data, [] if is_bytewise else list(cuts))
