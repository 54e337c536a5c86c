"""Encodes and parses etcd's KeyValue message by hand, for speed.

A KeyValue is encoded once, when its key is written, and is then stored and sent as those bytes.
The parsers read only what this module has encoded, so they can rely on the order of the fields:

    key | create_revision | mod_revision | version | value | lease

An empty value and a zero lease are omitted. A deletion has only the key. Every tag has one byte.
"""

import re
from typing import Final, NamedTuple

from vard_http._protobuf.protobuf import prefixes_of, read_varint, varint
from vard_http._protobuf.tags import (
    KV_CREATE_REVISION,
    KV_KEY,
    KV_LEASE,
    KV_MOD_REVISION,
    KV_VALUE,
    KV_VERSION,
)

_INT64_MAX: Final = (1 << 63) - 1

_KEY: Final = prefixes_of(KV_KEY)
_CREATE_REVISION: Final = prefixes_of(KV_CREATE_REVISION)
_MOD_REVISION: Final = prefixes_of(KV_MOD_REVISION)
_VERSION: Final = prefixes_of(KV_VERSION)
_VALUE: Final = prefixes_of(KV_VALUE)
_LEASE: Final = prefixes_of(KV_LEASE)

_VALUE_TAG: Final = ord(KV_VALUE)

_THREE_NUMBERS: Final = re.compile(rb".[\x80-\xff]*." * 3, re.DOTALL)
"""Matches the two revisions and the version.

Each is a tag and a varint, in which every byte but the last is 0x80 or more.
"""


def encode_kv(
    key: bytes, created: int, modified: int, version: int, value: bytes, lease: int
) -> bytes:
    """Encodes the KeyValue of a put. It copies the value only once."""
    parts = (
        _KEY[len(key)],
        key,
        _CREATE_REVISION[created],
        _MOD_REVISION[modified],
        _VERSION[version],
        _VALUE[len(value)] if value else b"",
        value,
        _LEASE[lease] if lease else b"",
    )
    return b"".join(parts)


def encode_deletion(key: bytes) -> bytes:
    """Encodes the KeyValue of a deletion, which has only the key."""
    return _KEY[len(key)] + key


def key_of(kv: bytes) -> bytes:
    """Returns the key of an encoded KeyValue."""
    # Byte 0 is the key's tag. A length of up to 0x7F takes one byte.
    if kv[1] <= 0x7F:
        return kv[2 : 2 + kv[1]]
    size, start = read_varint(kv, 1)
    return kv[start : start + size]


class Fields(NamedTuple):
    """Holds a KeyValue's fields except the key."""

    created: int
    modified: int
    version: int
    value: bytes
    lease: int


def fields_of(kv: bytes) -> Fields:
    """Parses the KeyValue of a put."""
    # Each `+ 1` skips a tag.
    key_size, position = read_varint(kv, 1)
    created, position = read_varint(kv, position + key_size + 1)
    modified, position = read_varint(kv, position + 1)
    version, position = read_varint(kv, position + 1)
    value = b""
    if kv[position : position + 1] == KV_VALUE:
        value_size, start = read_varint(kv, position + 1)
        position = start + value_size
        value = kv[start:position]
    lease = 0
    if position < len(kv):
        lease, _ = read_varint(kv, position + 1)
        if lease > _INT64_MAX:
            lease -= 1 << 64
    return Fields(created, modified, version, value, lease)


def parse_index_fields(kv: bytes, modified: int) -> tuple[bytes, int, int, int]:
    """Returns the key, create revision, version and lease. The numbers are 0 for a deletion.

    `modified` is the KeyValue's mod revision. Startup calls this for millions of rows, so it avoids
    calls: it reads one-byte varints (0x7F or less) inline and skips fields that it does not need.
    """
    key_size = kv[1]
    position = 2
    if key_size > 0x7F:
        key_size, position = read_varint(kv, 1)
    key = kv[position : position + key_size]
    position += key_size
    if position == len(kv):
        return key, 0, 0, 0

    # Skip the tag of create_revision, and move to the last byte of its varint.
    position += 1
    created_start = position
    while kv[position] > 0x7F:
        position += 1
    # Skip that byte and the tag of mod_revision, and move to the last byte of its varint.
    position += 2
    while kv[position] > 0x7F:
        position += 1
    # Skip that byte and the tag of version.
    position += 2
    version = kv[position]
    if version == 1:
        # This row created the key, so the create revision need not be parsed.
        created = modified
        position += 1
    else:
        created, _ = read_varint(kv, created_start)
        version, position = read_varint(kv, position)

    if position < len(kv) and kv[position] == _VALUE_TAG:
        value_size = kv[position + 1]
        position += 2
        if value_size > 0x7F:
            value_size, position = read_varint(kv, position - 1)
        position += value_size
    if position == len(kv):
        return key, created, version, 0
    lease, _ = read_varint(kv, position + 1)
    if lease > _INT64_MAX:
        lease -= 1 << 64
    return key, created, version, lease


def locate_value(kv: bytes) -> tuple[int, int, int]:
    """Returns where a put's value field starts, and where the value in it starts and ends."""
    key_size, position = read_varint(kv, 1)
    numbers = _THREE_NUMBERS.match(kv, position + key_size)
    assert numbers is not None
    position = numbers.end()
    if position == len(kv) or kv[position] != _VALUE_TAG:
        return position, position, position
    size, start = read_varint(kv, position + 1)
    return position, start, start + size


def with_value(kv: bytes, offset: int, value: bytes) -> bytes:
    """Inserts the value field, which `kv` lacks, at `offset`."""
    return b"".join((kv[:offset], KV_VALUE, varint(len(value)), value, kv[offset:]))
