"""Messages as JSON, in the form of etcd's gateway (contract 7.1, 7.2).

Members are known by their original name and in lowerCamelCase, others are ignored. 64-bit numbers
are strings in answers and either in requests, bytes are base64, enums their names. What is refused
is so in the words of Go's encoding/json, which reach the client.
"""

import enum
import functools
import json
import re
from base64 import b64encode
from binascii import a2b_base64
from collections.abc import Callable, Sequence
from typing import Any, Final, NoReturn, TypeVar

from vard_http.gocompat.gojson import GoJsonError, decode_value, to_go_error, type_mismatch
from vard_http.gocompat.govalues import quote
from vard_http.v2.store import json_string
from vard_http.v3.pb.protobuf import (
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
_SURROGATE: Final = re.compile("[\ud800-\udfff]")
_INTEGER: Final = re.compile(r"-?(0|[1-9][0-9]*)")
_LIMITS: Final = {
    "int64": (-(1 << 63), (1 << 63) - 1),
    "uint64": (0, (1 << 64) - 1),
    "uint32": (0, (1 << 32) - 1),
    "uint8": (0, 255),
    "int32": (-(1 << 31), (1 << 31) - 1),
}


class _Number(str):
    """A JSON number as it was written."""


def _reject_constant(name: str) -> NoReturn:
    raise ValueError(name)


_decoder: Final = json.JSONDecoder(
    parse_int=_Number, parse_float=_Number, parse_constant=_reject_constant, strict=True
)


def skip_whitespace(text: str, start: int) -> int:
    """Where the next value begins, or the text ends."""
    match = _WHITESPACE.match(text, start)
    assert match is not None
    return match.end()


def read_value(text: str, start: int = 0) -> tuple[object, int]:
    """The JSON value that begins at `start`, behind spaces, and where it ends.

    At the end of the text it is None. Raises GoJsonError.
    """
    start = skip_whitespace(text, start)
    if start == len(text):
        return None, start
    try:
        value, end = _decoder.raw_decode(text, start)
    except (RecursionError, ValueError) as error:
        raise to_go_error(error, "unexpected EOF") from None
    return value, end


M = TypeVar("M", bound=Message)


def from_json(message: type[M], value: object, depth: int = MAX_DEPTH) -> M:
    """The message that a JSON value says; null is the default one. Raises GoJsonError.

    Other members decode a request from its protobuf form in the log, and must get the same one.
    So the limit of `depth` is the decoder's, and a oneof keeps only its last member.
    """
    if not depth:
        raise GoJsonError("exceeded max depth")
    if value is None:
        return message()
    if not isinstance(value, dict):
        raise _mismatch(value, "map[string]json.RawMessage")
    known, places = _field_ranks(message)
    # As in Go, the fields are read in their order, and the first name of each counts.
    given = {places[name]: one for name, one in value.items() if name in places and one is not None}
    values: dict[str, Any] = {}
    for place in sorted(given):
        field, one = known[place >> 1], given[place]
        if field.name in values:
            continue
        if field.name in message.ONEOF:
            values = {name: kept for name, kept in values.items() if name not in message.ONEOF}
        if not field.repeated:
            values[field.name] = _read(field.kind, message, one, depth)
        elif isinstance(one, list):
            values[field.name] = [_read(field.kind, message, each, depth) for each in one]
        else:
            raise _mismatch(one, "[]json.RawMessage")
    return message(**values)


@functools.cache
def _field_ranks(message: type[Message]) -> tuple[Sequence[Field], dict[str, int]]:
    """The fields; and by their names twice their place, and one more for a second name."""
    known, places = fields(message), {}
    for place, field in enumerate(known):
        first, *rest = field.name.split("_")
        places[field.name] = 2 * place + 1
        places[first + "".join(part[:1].upper() + part[1:] for part in rest)] = 2 * place
    return known, places


def _read(kind: Any, message: type[Message], value: object, depth: int) -> Any:
    """One value of a field that `message` has."""
    if is_message(kind):
        return from_json(kind, value, depth - 1)
    if value is None:
        return b"" if kind is bytes else "" if kind is str else 0
    if type(value) is str and not value.isascii():
        value = _SURROGATE.sub("\ufffd", value)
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
    """`name` is that of the Go type, if it is not `kind`."""
    if type(value) is str and kind != "uint8":
        if _INTEGER.fullmatch(value):
            value = _Number(value)
        else:
            value = decode_value(value, _decoder)
            if value is None:
                return 0
    if not isinstance(value, _Number):
        raise _mismatch(value, kind)
    least, most = _LIMITS[kind]
    if len(value) > 20 or not _INTEGER.fullmatch(value) or not least <= int(value) <= most:
        target = f"Go value of type {name or kind}"
        raise GoJsonError(f"json: cannot unmarshal number {value} into {target}")
    return int(value)


def _read_enum(kind: enum.EnumType, message: type[Message], value: object) -> int:
    name = f"etcdserverpb.{message.__name__}_{kind.__name__}"
    if type(value) is str:
        if value not in kind.__members__:
            raise GoJsonError(f"unknown value {quote(value)} for enum {name}")
        return int(kind.__members__[value])
    if not isinstance(value, _Number):
        raise _mismatch(value, name)
    return _read_integer(value, "int32", name)


def _read_bytes(value: object) -> bytes:
    if isinstance(value, list):
        return bytes(0 if one is None else _read_integer(one, "uint8") for one in value)
    if type(value) is not str:
        raise _mismatch(value, "[]uint8")
    try:
        return a2b_base64(value, strict_mode=True)
    except ValueError:
        text = value.replace("\r", "").replace("\n", "")
    try:
        return a2b_base64(text, strict_mode=True)
    except ValueError:
        wrong = re.search(r"[^A-Za-z0-9+/]", text)
        at = len(text) // 4 * 4 if wrong is None or wrong[0] == "=" else wrong.start()
        raise GoJsonError(f"illegal base64 data at input byte {at}") from None


def _mismatch(value: object, kind: str) -> GoJsonError:
    """For a value of a type that does not go into a Go variable of type `kind`."""
    return type_mismatch(value, f"value of type {kind}")


def to_json(message: Message) -> bytes:
    """Compact JSON without what has its default value."""
    parts = []
    for name, start, optional, write in _writers(type(message)):
        value = getattr(message, name)
        if value or (optional and value is not None):
            parts.append(start + write(value))
    return b"{%b}" % b",".join(parts)


_Write = Callable[[Any], bytes]


@functools.cache
def _writers(message: type[Message]) -> Sequence[tuple[str, bytes, bool, _Write]]:
    return [
        (field.name, b'"%b":' % field.name.encode(), field.optional, _writer(field))
        for field in fields(message)
    ]


def _writer(field: Field) -> _Write:
    write = _value_writer(field.kind)
    if field.repeated:
        return lambda values: b"[%b]" % b",".join(map(write, values))
    return write


def _value_writer(kind: Any) -> _Write:
    if isinstance(kind, Encoded):
        inner = kind.kind
        return lambda data: to_json(decode(inner, data))
    if is_message(kind):
        return to_json
    if kind is bytes:
        return lambda data: b'"%b"' % b64encode(data)
    if kind is str:
        return lambda text: json_string(text.encode("utf-8", "surrogateescape"))
    if kind is bool:
        return lambda value: b"true" if value else b"false"
    if isinstance(kind, enum.EnumType):
        names = {int(member): b'"%b"' % member.name.encode() for member in kind}  # type: ignore[var-annotated]
        return lambda number: names.get(number) or b"%d" % number
    if kind == UINT32:
        return lambda number: b"%d" % number
    return lambda number: b'"%d"' % number
