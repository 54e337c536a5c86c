"""How values become columns: unsigned integers, checksums, batches of entries.

A batch is one row of the log: the entries of one append, MessagePack-encoded. A row an entry costs
four times as much for an append of 512 entries, most of it spent holding the GIL once a row.
"""

import struct
from zlib import crc32

import msgspec

from vard_http.raft.messages import Configuration, Entry

_SIGN_BIT = 1 << 63
_pack_two_words = struct.Struct("<QQ").pack

encode = msgspec.msgpack.Encoder().encode
decode_entries = msgspec.msgpack.Decoder(list[Entry]).decode
decode_configuration = msgspec.msgpack.Decoder(Configuration).decode
"""Both raise msgspec.DecodeError, or RecursionError for what is nested too deeply."""


def signed(value: int) -> int:
    """The signed 64-bit integer, which is what SQLite stores, with the bits of unsigned `value`."""
    return value - (1 << 64) if value >= _SIGN_BIT else value


def unsigned(value: int) -> int:
    """The inverse of `signed`."""
    return value + (1 << 64) if value < 0 else value


def checksum(*fields: int | str | bytes | None) -> int:
    """CRC-32 over all the columns of a small row."""
    return crc32(encode(fields))


def blob_checksum(key: int, second: int, data: bytes) -> int:
    """CRC-32 over a large row, which is not copied for it."""
    return crc32(data, crc32(_pack_two_words(key, second)))
