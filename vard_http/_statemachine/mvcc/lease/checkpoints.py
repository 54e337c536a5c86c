"""Encodes the log command that records how much time leases have left.

Its body is a sequence of checkpoints, each two big-endian signed 64-bit integers: the ID of a lease
and its remaining seconds. Zero seconds clear the lease's checkpoint.
"""

import struct
from collections.abc import Iterable
from typing import Final, NamedTuple

KIND_CHECKPOINTS: Final = "checkpoints 0.7.0"

_FORMAT: Final = struct.Struct(">qq")


class Checkpoint(NamedTuple):
    """Says that a lease has at most this many `seconds` left, or its full TTL if 0."""

    lease: int
    seconds: int


def encode_checkpoints(checkpoints: Iterable[Checkpoint]) -> bytes:
    """Returns the body of a KIND_CHECKPOINTS command."""
    return b"".join([_FORMAT.pack(*checkpoint) for checkpoint in checkpoints])


def decode_checkpoints(body: bytes) -> list[Checkpoint]:
    """Returns the checkpoints in the body of a KIND_CHECKPOINTS command. Raises ValueError."""
    if len(body) % _FORMAT.size:
        raise ValueError("a lease checkpoint is truncated")
    checkpoints = [Checkpoint(*fields) for fields in _FORMAT.iter_unpack(body)]
    if any(checkpoint.seconds < 0 for checkpoint in checkpoints):
        raise ValueError("a lease checkpoint is negative")
    return checkpoints
