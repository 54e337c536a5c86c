"""Converts a KeyValue from protobuf to JSON by hand, in half the time of the general encoder.

A large Range or a replay of events through the JSON gateway spends most of its time here.
"""

from binascii import b2a_base64
from typing import Final

from vard_http._protobuf.protobuf import DecodeError, read_varint
from vard_http._protobuf.tags import (
    KV_CREATE_REVISION,
    KV_KEY,
    KV_MOD_REVISION,
    KV_VALUE,
    KV_VERSION,
)

_TAGS: Final = tuple(KV_KEY + KV_CREATE_REVISION + KV_MOD_REVISION + KV_VERSION)
_VALUE_TAG: Final = ord(KV_VALUE)
_INT64_MAX: Final = (1 << 63) - 1

_WITHOUT_VALUE: Final = b'{"key":"%b","create_revision":"%d","mod_revision":"%d","version":"%d"}'
_WITH_VALUE: Final = _WITHOUT_VALUE.removesuffix(b"}") + b',"value":"%b"}'


def key_value_to_json(kv: bytes) -> bytes | None:
    """Returns the JSON of a put without a lease, or None for anything else."""
    try:
        # Each `+ 1` skips a tag.
        key_size, key_start = read_varint(kv, 1)
        at_created = key_start + key_size
        created, at_modified = read_varint(kv, at_created + 1)
        modified, at_version = read_varint(kv, at_modified + 1)
        version, at_value = read_varint(kv, at_version + 1)
        has_value = at_value < len(kv)
        value_size, value_start = read_varint(kv, at_value + 1) if has_value else (0, at_value)
    except IndexError, DecodeError:
        return None
    if (
        (kv[0], kv[at_created], kv[at_modified], kv[at_version]) != _TAGS
        or not (key_size and created and modified and version)  # JSON omits default values.
        or created | modified | version > _INT64_MAX
        or value_start + value_size != len(kv)
    ):
        return None
    key = b2a_base64(kv[key_start:at_created], newline=False)
    if not has_value:
        return _WITHOUT_VALUE % (key, created, modified, version)
    if kv[at_value] != _VALUE_TAG or not value_size:
        return None
    value = b2a_base64(kv[value_start:], newline=False)
    return _WITH_VALUE % (key, created, modified, version, value)
