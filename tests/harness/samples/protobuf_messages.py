"""Lists our protobuf messages, fills them at random, and declares them for Google's codec."""

import enum
import random
from typing import Any

from google.protobuf import descriptor_pb2, descriptor_pool, message_factory

from vard_http._protobuf import administration, messages
from vard_http._protobuf.protobuf import (
    UINT32,
    UINT64,
    Encoded,
    Field,
    Message,
    encode,
    fields,
    is_message,
)

ALL = [
    kind
    for kind in (vars(messages) | vars(administration)).values()
    if isinstance(kind, type) and issubclass(kind, Message) and kind is not Message
]
_TYPES = descriptor_pb2.FieldDescriptorProto
"""This class has the constants for protobuf's field types and labels."""


def _field(field: Field) -> tuple[int, str]:
    """Returns a field's protobuf type, and its type name if it is a message."""
    kind = field.kind.kind if isinstance(field.kind, Encoded) else field.kind
    if is_message(kind):
        return _TYPES.TYPE_MESSAGE, f".test.{kind.__name__}"
    if isinstance(kind, enum.EnumType):
        return _TYPES.TYPE_INT32, ""
    names = {
        bytes: _TYPES.TYPE_BYTES,
        str: _TYPES.TYPE_STRING,
        int: _TYPES.TYPE_INT64,
        bool: _TYPES.TYPE_BOOL,
        UINT64: _TYPES.TYPE_UINT64,
        UINT32: _TYPES.TYPE_UINT32,
    }
    return names[kind], ""


def _reference_classes() -> dict[str, Any]:
    """Builds the same messages as classes of Google's protobuf package."""
    file = descriptor_pb2.FileDescriptorProto(name="test.proto", package="test", syntax="proto3")
    for kind in ALL:
        declared = file.message_type.add(name=kind.__name__)
        if kind.ONEOF:
            declared.oneof_decl.add(name="one")
        for field in fields(kind):
            number, name = _field(field)
            added = declared.field.add(
                name=field.name,
                number=field.number,
                type=number,
                label=_TYPES.LABEL_REPEATED if field.repeated else _TYPES.LABEL_OPTIONAL,
            )
            if name:
                added.type_name = name
            if field.name in kind.ONEOF:
                added.oneof_index = 0
    pool = descriptor_pool.DescriptorPool()
    pool.Add(file)
    return {
        kind.__name__: message_factory.GetMessageClass(
            pool.FindMessageTypeByName(f"test.{kind.__name__}")
        )
        for kind in ALL
    }


REFERENCE_CLASSES = _reference_classes()


def random_message(kind: type[Message], rng: random.Random, depth: int = 3) -> Message:
    """Returns a message with random content."""
    chosen = [field for field in fields(kind) if rng.random() < 0.6]
    ours = [field for field in chosen if field.name in kind.ONEOF]
    chosen = [field for field in chosen if field not in ours[1:]]
    values = {}
    for field in chosen:
        number = rng.randint(0, 3) if field.repeated else 1
        items = [_value(field.kind, rng, depth) for _ in range(number)]
        if None not in items:
            values[field.name] = items if field.repeated else items[0]
    return kind(**values)


def _value(kind: Any, rng: random.Random, depth: int) -> Any:
    if is_message(kind) or isinstance(kind, Encoded):
        if not depth:
            return None
        if isinstance(kind, Encoded):
            return encode(random_message(kind.kind, rng, depth - 1))
        return random_message(kind, rng, depth - 1)
    if kind is bytes:
        return rng.randbytes(rng.choice((0, 1, 200)))
    if kind is str:
        return rng.choice(("", "a", "é€" * 50))
    if kind is bool:
        return rng.random() < 0.5
    if isinstance(kind, enum.EnumType):
        return rng.choice((0, 1, 9, -1))
    number = rng.choice((0, 1, 127, 128, 1 << 20, 1 << 31, 1 << 62))
    if kind == UINT32:
        return number & 0xFFFFFFFF
    return -number if kind is int else number
