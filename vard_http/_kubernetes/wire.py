"""Reads and writes protobuf fields by number, without a schema."""

from collections.abc import Iterator
from typing import Final

from vard_http._protobuf.protobuf import DecodeError, read_varint, varint

MAGIC: Final = b"k8s\0"
"""Precedes the envelope, a runtime.Unknown message."""

RAW: Final = 2
"""The envelope's field that holds the object itself."""

# These are wire types, which take the lowest three bits of a tag.
_VARINT: Final = 0
_LENGTH_DELIMITED: Final = 2
_FIXED_BYTES: Final = {1: 8, 5: 4}


def read_fields(message: bytes) -> Iterator[tuple[int, int | bytes]]:
    """Yields the number and the content of each field. Raises ValueError."""
    position = 0
    while position < len(message):
        tag, position = _read_varint(message, position)
        number, wire_type = divmod(tag, 8)
        content: int | bytes
        if wire_type == _VARINT:
            content, position = _read_varint(message, position)
        elif wire_type == _LENGTH_DELIMITED:
            size, start = _read_varint(message, position)
            position = start + size
            content = message[start:position]
        elif wire_type in _FIXED_BYTES:
            start, position = position, position + _FIXED_BYTES[wire_type]
            content = int.from_bytes(message[start:position], "little")
        else:
            raise ValueError(f"its protobuf has the wire type {wire_type}")
        if position > len(message) or not number:
            raise ValueError("its protobuf has a field that is cut off or has no number")
        yield number, content


def _read_varint(message: bytes, position: int) -> tuple[int, int]:
    try:
        return read_varint(message, position)
    except IndexError, DecodeError:
        raise ValueError("its protobuf has an invalid number") from None


def encode_field(number: int, content: int | bytes) -> bytes:
    if isinstance(content, int):
        return varint(number * 8 + _VARINT) + varint(content)
    return varint(number * 8 + _LENGTH_DELIMITED) + varint(len(content)) + content
