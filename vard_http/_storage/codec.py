"""Converts values to and from SQLite columns: integers, checksums and log batches.

A batch is one row of the log table. It holds the entries of one append, encoded as MessagePack. One
row per entry costs four times as much for an append of 512 entries, mostly for taking the GIL once
per row.
"""

import struct
from zlib import crc32

import msgspec

from vard_http.raft.messages import Configuration, Entry

_SIGN_BIT = 1 << 63
_pack_two_words = struct.Struct("<QQ").pack

encode = msgspec.msgpack.Encoder().encode

# Both decoders raise msgspec.DecodeError, or RecursionError for input that is nested too deeply.
decode_entries = msgspec.msgpack.Decoder(list[Entry]).decode
decode_configuration = msgspec.msgpack.Decoder(Configuration).decode


def signed(value: int) -> int:
    """Reinterprets an unsigned 64-bit integer as a signed one, which is what SQLite can store."""
    return value - (1 << 64) if value >= _SIGN_BIT else value


def unsigned(value: int) -> int:
    """Reverses `signed`."""
    return value + (1 << 64) if value < 0 else value


def checksum(*fields: int | str | bytes | None) -> int:
    """Returns the CRC-32 of the columns of a small row."""
    return crc32(encode(fields))


def blob_checksum(key: int, second: int, data: bytes) -> int:
    """Returns the CRC-32 of a row with two integers and a blob, without copying the blob."""
    return crc32(data, crc32(_pack_two_words(key, second)))
