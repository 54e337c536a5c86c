"""Parses JSON requests as the gateway of etcd 3.6 and later does (3.5-3.7 contract 6).

That gateway uses Go's protojson, where earlier ones use jsonpb (see jsonpb.py). It accepts more
spellings of bytes and integers and ignores unknown enum names, but it rejects a field that is given
twice. Its error texts vary between builds, so they are not reproduced.
"""

import enum
import json
import re
from binascii import a2b_base64
from decimal import Decimal
from typing import Any, Final

from vard_http._gocompat.gojson import GoJsonError
from vard_http._protobuf.jsonpb import (
    INTEGER_LIMITS,
    SURROGATE,
    Number,
    field_ranks,
    read_value,
    reject_constant,
    skip_whitespace,
)
from vard_http._protobuf.protobuf import MAX_DEPTH, Field, Message, is_message

_NUMBER: Final = re.compile(r"-?(0|[1-9][0-9]{0,39})(\.[0-9]{1,40})?([eE][+-]?[0-9]{1,3})?")
"""Matches a JSON number. The digits are limited, so that converting it is cheap."""

_TO_STANDARD_BASE64: Final = str.maketrans("-_", "+/", "\r\n")
"""Translates the alphabet for URLs, and drops the line breaks that Go ignores."""

_BASE64_GROUP_CHARACTERS: Final = 4


class _Object(tuple[tuple[str, object], ...]):
    """Holds the names and values of a JSON object, including repeated names."""


def _make_object(members: list[tuple[str, object]]) -> _Object:
    """Wraps the members of a parsed JSON object in an `_Object`.

    Unlike the class, a Python function lets other threads run during a long parse.
    """
    return _Object(members)


_decoder: Final = json.JSONDecoder(
    object_pairs_hook=_make_object,
    parse_int=Number,
    parse_float=Number,
    parse_constant=reject_constant,
)


def parse[M: Message](message: type[M], text: str, start: int = 0) -> tuple[M, int]:
    """Parses the message at `start`, and returns it with its end. Raises GoJsonError.

    An empty text is the default message.
    """
    if skip_whitespace(text, start) == len(text):
        return message(), len(text)
    value, end = read_value(text, start, _decoder)
    return _read_message(message, value, MAX_DEPTH), end


def _read_message[M: Message](message: type[M], value: object, depth: int) -> M:
    if not depth:
        raise GoJsonError("proto: exceeded max recursion depth")
    if not isinstance(value, _Object):
        raise GoJsonError(f"proto: {message.__name__} must be an object")
    declared, ranks = field_ranks(message)
    seen = set()
    values: dict[str, Any] = {}
    for name, item in value:
        if name not in ranks:
            continue
        field = declared[ranks[name] // 2]  # Each field has two spellings, with adjacent ranks.
        if field.name in seen:
            raise GoJsonError(f'proto: duplicate field "{name}"')
        seen.add(field.name)
        if item is None:
            continue
        if field.name in message.ONEOF and not message.ONEOF.isdisjoint(values):
            raise GoJsonError(f'proto: error parsing "{name}", its oneof is already set')
        converted = _read_list(field, item, depth) if field.repeated else _read(field, item, depth)
        if converted is not None:
            values[field.name] = converted
    return message(**values)


def _read_list(field: Field, value: object, depth: int) -> list[Any]:
    if not isinstance(value, list):
        raise _invalid(field)
    elements = []
    # A comprehension would add a stack frame for each level of nesting.
    for item in value:
        element = _read(field, item, depth)
        if element is not None:
            elements.append(element)
    return elements


def _read(field: Field, value: object, depth: int) -> Any:
    """Converts one value of `field`. Returns None for an unknown enum name, which is ignored."""
    kind = field.kind
    if is_message(kind):
        return _read_message(kind, value, depth - 1)
    if isinstance(kind, enum.EnumType):
        if type(value) is not str:
            return _read_integer(field, value, "int32")
        return int(kind.__members__[value]) if value in kind.__members__ else None
    if kind is bool and type(value) is bool:
        return value
    if kind is str and type(value) is str:
        return SURROGATE.sub("\ufffd", value)  # An unpaired surrogate cannot be encoded.
    if kind is bytes and type(value) is str:
        return _read_bytes(field, value)
    if kind in (bool, str, bytes):
        raise _invalid(field)
    return _read_integer(field, value, "int64" if kind is int else kind)


def _read_integer(field: Field, value: object, kind: str) -> int:
    """Converts a number, quoted or not. It may have a fraction or an exponent if it is whole."""
    if not isinstance(value, str) or not _NUMBER.fullmatch(value):
        raise _invalid(field)
    number = Decimal(value)
    minimum, maximum = INTEGER_LIMITS[kind]
    if not minimum <= number <= maximum or number != int(number):
        raise _invalid(field)
    return int(number)


def _read_bytes(field: Field, text: str) -> bytes:
    """Decodes base64 in either alphabet, with or without padding."""
    text = text.translate(_TO_STANDARD_BASE64)
    if not text.endswith("="):
        text += "=" * (-len(text) % _BASE64_GROUP_CHARACTERS)
    try:
        return a2b_base64(text, strict_mode=True)
    except ValueError:
        raise _invalid(field) from None


def _invalid(field: Field) -> GoJsonError:
    return GoJsonError(f"proto: invalid value for field {field.name}")
