"""A KeyValue as it is stored and sent: encoded once, when its key is written.

What only looks at one reads it in place: the fields come in their order, empty ones are missing.
"""

from typing import NamedTuple

from vard_http.v3.pb.protobuf import read_varint, varint

_MASK64 = (1 << 64) - 1
_VALUE = ord("*")
"""The tag of the value's field."""


def encode_kv_suffix(value: bytes, lease: int) -> bytes:
    """What the KeyValue of a key that exists ends with."""
    end = b"*%b%b" % (varint(len(value)), value) if value else b""
    return b"%b0%b" % (end, varint(lease & _MASK64)) if lease else end


def encode_kv(key: bytes, created: int, modified: int, version: int, end: bytes) -> bytes:
    """The KeyValue of a key that exists; `end` is from `encode_kv_suffix`."""
    return b"".join((
        b"\n", varint(len(key)), key,
        b"\x10", varint(created), b"\x18", varint(modified), b" ", varint(version), end,
    ))  # fmt: skip


def encode_deletion(key: bytes) -> bytes:
    """The KeyValue that tells of a deletion: only its key."""
    return b"\n" + varint(len(key)) + key


def key_of(kv: bytes) -> bytes:
    """The key of any encoded KeyValue."""
    size, start = read_varint(kv, 1)
    return kv[start : start + size]


class Fields(NamedTuple):
    """All of a KeyValue but its key; kv[before_value:after_value] is the value's field."""

    created: int
    modified: int
    version: int
    value: bytes
    lease: int
    before_value: int
    after_value: int


def fields_of(kv: bytes) -> Fields:
    """The fields of a key that exists."""
    size, at = read_varint(kv, 1)
    created, at = read_varint(kv, at + size + 1)
    modified, at = read_varint(kv, at + 1)
    version, at = read_varint(kv, at + 1)
    before, value, lease = at, b"", 0
    if kv[at : at + 1] == b"*":
        size, start = read_varint(kv, at + 1)
        at = start + size
        value = kv[start:at]
    if at < len(kv):
        lease, _ = read_varint(kv, at + 1)
        lease -= (lease >> 63) << 64
    return Fields(created, modified, version, value, lease, before, at)


def parse_index_fields(kv: bytes, modified: int) -> tuple[bytes, int, int, int]:
    """The key, and of its fields `created`, `version` and `lease`; a deletion has zeros.

    A start reads millions, so numbers of one byte are read here, and all else is passed over
    where that can be: version 1 was created at the revision at which it was `modified`.
    """
    size, at = kv[1], 2
    if size > 0x7F:
        size, at = read_varint(kv, 1)
    key, at = kv[at : at + size], at + size
    if at == len(kv):
        return key, 0, 0, 0
    first = at = at + 1
    while kv[at] > 0x7F:
        at += 1
    at += 2
    while kv[at] > 0x7F:
        at += 1
    created, version, at = modified, kv[at + 2], at + 3
    if version != 1:
        created, (version, at) = read_varint(kv, first)[0], read_varint(kv, at - 1)
    if at < len(kv) and kv[at] == _VALUE:
        size, at = kv[at + 1], at + 2
        if size > 0x7F:
            size, at = read_varint(kv, at - 1)
        at += size
    if at == len(kv):
        return key, created, version, 0
    lease, _ = read_varint(kv, at + 1)
    return key, created, version, lease - ((lease >> 63) << 64)


def without_value(kv: bytes, fields: Fields) -> bytes:
    """The same with an empty value; `fields` are its own."""
    return kv[: fields.before_value] + kv[fields.after_value :]
