"""Converts messages to and from the JSON of etcd's gateway (v3 contract 7.1, 7.2).

A field is accepted under its original name and in lowerCamelCase, and unknown fields are ignored.
64-bit integers are strings in responses, and strings or numbers in requests. Bytes are base64, and
enums are written by name.

Clients see the parse errors, so their texts match those of Go's encoding/json. Emulating Go needs
the hooks of the standard library's `json`, which is why it is used here. protojson.py parses
requests
by the rules of etcd 3.6 and later.
"""

import enum
import functools
import json
import re
from binascii import a2b_base64, b2a_base64
from collections.abc import Callable, Sequence
from typing import Any, Final, NoReturn

from vard_http._gocompat.encoding import json_string
from vard_http._gocompat.gojson import GoJsonError, decode_value, to_go_error, type_mismatch
from vard_http._gocompat.govalues import quote
from vard_http._protobuf.key_value_json import key_value_to_json
from vard_http._protobuf.messages import KeyValue
from vard_http._protobuf.protobuf import (
    MAX_DEPTH,
    UINT32,
    Encoded,
    Field,
    Message,
    decode,
    fields,
    is_message,
)

_WHITESPACE: Final = re.compile(r"[ \t\r\n]*")
SURROGATE: Final = re.compile("[\ud800-\udfff]")
_INTEGER: Final = re.compile(r"-?(0|[1-9][0-9]*)")
_MAX_INTEGER_CHARACTERS: Final = 20
"""No 64-bit integer is longer, so a longer number is rejected without converting it."""
INTEGER_LIMITS: Final = {
    "int64": (-(1 << 63), (1 << 63) - 1),
    "uint64": (0, (1 << 64) - 1),
    "uint32": (0, (1 << 32) - 1),
    "uint8": (0, 255),
    "int32": (-(1 << 31), (1 << 31) - 1),
}


class Number(str):
    """Holds a JSON number exactly as it was written."""


def reject_constant(name: str) -> NoReturn:
    """Rejects NaN and Infinity, which Python accepts but JSON does not."""
    raise ValueError(name)


# The parser is written in C, and lets other threads run only while it calls a Python function.
_decoder: Final = json.JSONDecoder(
    object_hook=lambda members: members,
    parse_int=Number,
    parse_float=Number,
    parse_constant=reject_constant,
    strict=True,
)


def skip_whitespace(text: str, start: int) -> int:
    """Returns the position of the next character that is not whitespace, or the end of the text."""
    match = _WHITESPACE.match(text, start)
    assert match is not None
    return match.end()


def read_value(
    text: str, start: int = 0, decoder: json.JSONDecoder = _decoder
) -> tuple[object, int]:
    """Parses the JSON value at `start`, after any whitespace, and returns it with its end.

    The value is None at the end of the text. Raises GoJsonError.
    """
    start = skip_whitespace(text, start)
    if start == len(text):
        return None, start
    try:
        value, end = decoder.raw_decode(text, start)
    except (RecursionError, ValueError) as error:
        raise to_go_error(error, "unexpected EOF") from None
    return value, end


def parse[M: Message](message: type[M], text: str, start: int = 0) -> tuple[M, int]:
    """Parses the message at `start`, and returns it with its end. Raises GoJsonError.

    An empty text is the default message.
    """
    value, end = read_value(text, start)
    return from_json(message, value), end


def from_json[M: Message](message: type[M], value: object, depth: int = MAX_DEPTH) -> M:
    """Converts a parsed JSON value to a message. null is the default message. Raises GoJsonError.

    The log may hold the request in its protobuf form, which must decode to the same
    message. So `depth` has the protobuf decoder's limit, and a oneof keeps only its last member.
    """
    if not depth:
        raise GoJsonError("exceeded max depth")
    if value is None:
        return message()
    if not isinstance(value, dict):
        raise _mismatch(value, "map[string]json.RawMessage")
    declared, ranks = field_ranks(message)
    given = {
        ranks[name]: item for name, item in value.items() if name in ranks and item is not None
    }
    values: dict[str, Any] = {}
    # As in Go, fields are read in declaration order, and a field's lowerCamelCase name wins.
    for rank in sorted(given):
        field = declared[rank // 2]
        item = given[rank]
        if field.name in values:
            continue
        if values and field.name in message.ONEOF:
            values = {name: other for name, other in values.items() if name not in message.ONEOF}
        if not field.repeated:
            values[field.name] = _read(field.kind, message, item, depth)
        elif isinstance(item, list):
            values[field.name] = [_read(field.kind, message, element, depth) for element in item]
        else:
            raise _mismatch(item, "[]json.RawMessage")
    return message(**values)


@functools.cache
def field_ranks(message: type[Message]) -> tuple[Sequence[Field], dict[str, int]]:
    """Returns a message's fields, and maps each accepted JSON name to its rank in reading order.

    The field at index i has rank 2i under its lowerCamelCase name, and 2i + 1 under its original
    name if that differs.
    """
    declared = fields(message)
    ranks = {}
    for index, field in enumerate(declared):
        first, *rest = field.name.split("_")
        camel_case = first + "".join(part[:1].upper() + part[1:] for part in rest)
        ranks[field.name] = 2 * index + 1
        ranks[camel_case] = 2 * index
    return declared, ranks


_is_message: Final = functools.cache(is_message)


def _read(kind: Any, message: type[Message], value: object, depth: int) -> Any:
    """Converts one JSON value for a field of `message` that has this kind."""
    if _is_message(kind):
        return from_json(kind, value, depth - 1)
    if value is None:
        # null in an array is the zero value of the element type.
        return kind() if kind in (bytes, str) else 0
    if type(value) is str and not value.isascii():
        # Go replaces an unpaired surrogate with U+FFFD.
        value = SURROGATE.sub("\ufffd", value)
    if kind is bytes:
        return _read_bytes(value)
    if kind is str or kind is bool:
        if type(value) is not kind:
            raise _mismatch(value, "string" if kind is str else "bool")
        return value
    if isinstance(kind, enum.EnumType):
        return _read_enum(kind, message, value)
    return _read_integer(value, "int64" if kind is int else kind)


def _read_integer(value: object, kind: str, name: str = "") -> int:
    """Converts a JSON number or string to an integer. `name` overrides the Go type in errors."""
    if type(value) is str and kind != "uint8":
        if _INTEGER.fullmatch(value):
            value = Number(value)
        else:
            # Go parses the content of the string as JSON, so "null" is zero.
            value = decode_value(value, _decoder)
            if value is None:
                return 0
    if not isinstance(value, Number):
        raise _mismatch(value, kind)
    minimum, maximum = INTEGER_LIMITS[kind]
    is_integer = len(value) <= _MAX_INTEGER_CHARACTERS and _INTEGER.fullmatch(value)
    if not is_integer or not minimum <= int(value) <= maximum:
        target = f"Go value of type {name or kind}"
        raise GoJsonError(f"json: cannot unmarshal number {value} into {target}")
    return int(value)


def _read_enum(kind: enum.EnumType, message: type[Message], value: object) -> int:
    """Converts the name or the number of an enum value."""
    name = f"etcdserverpb.{message.__name__}_{kind.__name__}"
    if type(value) is str:
        if value not in kind.__members__:
            raise GoJsonError(f"unknown value {quote(value)} for enum {name}")
        return int(kind.__members__[value])
    if not isinstance(value, Number):
        raise _mismatch(value, name)
    return _read_integer(value, "int32", name)


def _read_bytes(value: object) -> bytes:
    """Converts a base64 string, or an array of byte values, which Go also accepts."""
    if isinstance(value, list):
        return bytes(0 if item is None else _read_integer(item, "uint8") for item in value)
    if type(value) is not str:
        raise _mismatch(value, "[]uint8")
    try:
        return a2b_base64(value, strict_mode=True)
    except ValueError:
        # Go ignores line breaks in base64.
        text = value.replace("\r", "").replace("\n", "")
    try:
        return a2b_base64(text, strict_mode=True)
    except ValueError:
        invalid = re.search(r"[^A-Za-z0-9+/]", text)
        # For bad padding, Go reports the end of the last whole group of four characters.
        position = len(text) // 4 * 4 if invalid is None or invalid[0] == "=" else invalid.start()
        raise GoJsonError(f"illegal base64 data at input byte {position}") from None


def _mismatch(value: object, kind: str) -> GoJsonError:
    """Returns Go's error for a value that cannot be stored in a variable of type `kind`."""
    return type_mismatch(value, f"value of type {kind}")


def to_json(message: Message) -> bytes:
    """Encodes a message as compact JSON. Fields with default values are omitted."""
    return _encoder(type(message))(message)


def encoded_to_json(kind: type[Message], data: bytes) -> bytes:
    """Converts a message from protobuf to JSON. Raises DecodeError."""
    return (kind is KeyValue and key_value_to_json(data)) or to_json(decode(kind, data))


type _Convert = Callable[[Any], bytes] | None
"""This function prepares a value for its template. None means that the value fits as it is."""


@functools.cache
def _encoder(message: type[Message]) -> Callable[[Message], bytes]:
    """Compiles an encoder, which needs no loop over the fields. For a field `key` it reads:

    if value := message.key:
        members.append(TEMPLATE % convert_key(value))
    """
    namespace: dict[str, Any] = {}
    lines = ["def generated(message):", "    members = []"]
    for field in fields(message):
        template, convert = _value_writer(field.kind)
        if field.repeated:
            convert = functools.partial(_join_values, template, convert)
            template = b"[%b]"
        named = b'"%b":%b' % (field.name.encode(), template)
        namespace[f"convert_{field.name}"] = convert
        value = "value" if convert is None else f"convert_{field.name}(value)"
        is_present = " is not None" if field.optional else ""
        lines.append(f"    if (value := message.{field.name}){is_present}:")
        lines.append(f"        members.append({named!r} % {value})")
    lines.append("    return b'{%b}' % b','.join(members)")
    exec("\n".join(lines), namespace)
    encoder: Callable[[Message], bytes] = namespace["generated"]
    return encoder


def _join_values(template: bytes, convert: _Convert, values: Sequence[Any]) -> bytes:
    converted = values if convert is None else map(convert, values)
    return b",".join(map(template.__mod__, converted))


def _value_writer(kind: Any) -> tuple[bytes, _Convert]:
    """Returns the template for the % operator and the conversion of one value of this kind."""
    if isinstance(kind, Encoded):
        return b"%b", functools.partial(encoded_to_json, kind.kind)
    if is_message(kind):
        return b"%b", to_json
    if kind is bytes:
        return b'"%b"', lambda data: b2a_base64(data, newline=False)
    if kind is str:
        return b"%b", lambda text: json_string(text.encode("utf-8", "surrogateescape"))
    if kind is bool:
        return b"%b", lambda value: b"true" if value else b"false"
    if isinstance(kind, enum.EnumType):
        names = {int(member): b'"%b"' % member.name.encode() for member in kind}  # type: ignore[var-annotated]
        return b"%b", lambda number: names.get(number) or b"%d" % number
    if kind == UINT32:
        return b"%d", None
    # 64-bit integers are quoted, because JavaScript numbers cannot hold them.
    return b'"%d"', None
