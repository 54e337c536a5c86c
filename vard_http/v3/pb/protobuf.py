"""Protocol Buffers' wire format for messages that are declared as classes.

    class Member(Message):
        name: Annotated[str, 1] = ""
        age: Annotated[int, 2] = 0
        parents: Annotated[Sequence[Member], 3] = ()

The number is the field's. An int is an int64 unless the annotation also has UINT64, UINT32 or an
enum, whose unknown numbers pass. A field of type `Member | None` tells absent from empty. Bytes
with `Encoded(Member)` hold a message as it travels: what is stored encoded is sent as it is.

An embedded message that arrives in several parts is merged. A class with a oneof names its members
in `ONEOF`; the last one that arrives replaces all before it. That includes earlier parts of the
same member, as in etcd, although the protobuf specification merges those.

Decoding is linear in the size of the input. Its errors have the texts of the code that etcd
generates, since clients see them.
"""

import enum
import functools
import types
import typing
from collections.abc import Callable, Collection, Sequence
from typing import Annotated, Any, ClassVar, Final, NamedTuple, TypeVar, Union, get_args, get_origin

import msgspec

UINT64: Final = "uint64"
UINT32: Final = "uint32"

MAX_DEPTH: Final = 300
"""Messages within messages. etcd takes 127 transactions within each other, of two messages each."""

MAX_FIELDS: Final = 200_000
"""Of a message and all within it, which take a byte or two each, but a microsecond to read."""

_VARINT: Final = 0
_LENGTH_DELIMITED: Final = 2
_START_GROUP: Final = 3
_END_GROUP: Final = 4
_FIXED_SIZES: Final = {1: 8, 5: 4}

_INT64_MAX: Final = (1 << 63) - 1
_MASK64: Final = (1 << 64) - 1


class DecodeError(ValueError):
    """Bytes that are not the message they should be."""


class Message(msgspec.Struct, gc=False, kw_only=True):
    """A message; what is not given has the default of its type."""

    ONEOF: ClassVar[frozenset[str]] = frozenset()


class Encoded:
    """Says that a field of bytes holds an encoded message of `kind`."""

    def __init__(self, kind: type[Message]) -> None:
        self.kind = kind


class Field(NamedTuple):
    """A field as declared; `kind` is bytes, str, int, bool, UINT64, UINT32, an enum, a class of
    messages, or Encoded."""

    name: str
    number: int
    kind: Any
    repeated: bool
    optional: bool

    @property
    def is_number(self) -> bool:
        """Whether its values are numbers, which travel as varints."""
        kind = self.kind
        return not (kind in (bytes, str) or isinstance(kind, Encoded) or is_message(kind))

    @property
    def wire_type(self) -> int:
        """How it travels; repeated numbers do so together, behind their length."""
        return _VARINT if self.is_number and not self.repeated else _LENGTH_DELIMITED


def is_message(kind: object) -> bool:
    """Whether a field's kind is a class of messages."""
    return isinstance(kind, type) and issubclass(kind, Message)


@functools.cache
def fields(message: type[Message]) -> tuple[Field, ...]:
    """The fields of a class of messages in their declared order."""
    found = []
    for name, hint in typing.get_type_hints(message, include_extras=True).items():
        if get_origin(hint) is not Annotated:
            continue
        kind, number, *details = get_args(hint)
        repeated = get_origin(kind) is Sequence
        optional = get_origin(kind) in (Union, types.UnionType)
        if repeated or optional:
            kind = get_args(kind)[0]
        found.append(Field(name, number, details[0] if details else kind, repeated, optional))
    return tuple(found)


@functools.lru_cache(maxsize=4096)
def varint(number: int) -> bytes:
    """A whole number, 0 <= number < 2**64, seven bits a byte.

    Remembered, as most are lengths, ids of members, and revisions that are told more than once.
    """
    if number < 0x80:
        return number.to_bytes()
    return (number & 0x7F | 0x80).to_bytes() + varint(number >> 7)


def encode(message: Message) -> bytes:
    """The message as it travels; fields with default values are left out."""
    return _encoder(type(message))(message)


@functools.cache
def _encoder(message: type[Message]) -> Callable[[Message], bytes]:
    """A function that encodes messages of one class, with two lines for each field, such as

    if message.key:
        value = message.key; out += (b"\\n", varint(len(value)), value)
    """
    lines = ["def encoder(message):", "    out = []"]
    for field in fields(message):
        tag = varint(field.number << 3 | field.wire_type)
        write = f"out += ({tag!r}, varint(len(value)), value)"
        if field.wire_type == _VARINT:
            write = f"out += ({tag!r}, varint(value & {_MASK64}))"
        elif field.is_number:
            write = f"value = b''.join([varint(one & {_MASK64}) for one in value]); {write}"
        elif is_message(field.kind):
            write = f"value = of(type(value))(value); {write}"
        elif field.kind is str:
            write = f"value = value.encode('utf-8', 'surrogateescape'); {write}"
        each = field.repeated and not field.is_number
        lines += (
            f"    if message.{field.name}{' is not None' if field.optional else ''}:",
            f"        {'for value in' if each else 'value ='} message.{field.name}"
            f"{':' if each else ';'} {write}",
        )
    namespace: dict[str, Any] = {"of": _encoder, "varint": varint}
    exec("\n".join((*lines, "    return b''.join(out)")), namespace)
    encoder: Callable[[Message], bytes] = namespace["encoder"]
    return encoder


M = TypeVar("M", bound=Message)


def decode(message: type[M], data: bytes) -> M:
    """The message in `data`; fields it does not know are passed over. Raises DecodeError."""
    room = None if len(data) <= 2 * MAX_FIELDS else _FieldBudget()
    try:
        return _decode(message, data, 0, len(data), MAX_DEPTH, room)
    except IndexError:
        raise DecodeError("unexpected EOF") from None


class _FieldBudget:
    """How many fields may still follow, in data that could hold too many."""

    def __init__(self) -> None:
        self._fields = MAX_FIELDS

    def take(self) -> None:
        """One more has come. Raises DecodeError."""
        self._fields -= 1
        if self._fields < 0:
            raise DecodeError("proto: too many fields")


def _decode(
    message: type[M],
    data: bytes,
    position: int,
    end: int,
    depth: int,
    room: _FieldBudget | None,
    earlier: M | None = None,
) -> M:
    """The message in data[position:end], with at most `depth` of them within each other.

    It is merged with `earlier`, whose lists it takes over. An IndexError means that `data` ended
    too early.
    """
    if not depth:
        raise DecodeError("proto: too many messages within each other")
    readers = _readers(message)
    values: dict[str, Any] = {} if earlier is None else _values_of(earlier)
    encoded_parts: dict[str, list[bytes]] | None = None
    while position < end:
        if room is not None:
            room.take()
        tag = data[position]
        position += 1
        if tag > 0x7F:
            tag, position = read_varint(data, position - 1)
        reader = readers.get(tag)
        if reader is None:
            position = _read_irregular_field(message, tag, data, position, values)
            continue
        name, read, repeated, others, merges = reader
        if others and values:
            for other in others:
                values.pop(other, None)
        number = data[position]
        position += 1
        if number > 0x7F:
            number, position = read_varint(data, position - 1)
        if tag & 7 == _VARINT:
            values[name] = (
                number if number < 0x80 and read is not bool else _as_number(read, number)
            )
            continue
        stop = position + number
        if stop > end:
            raise DecodeError("unexpected EOF")
        value: Any
        if merges and name in values:
            value = values[name]
            if read is bytes:
                # They are joined once, at the end: appending to bytes would be quadratic.
                encoded_parts = encoded_parts or {}
                encoded_parts.setdefault(name, [value]).append(data[position:stop])
            else:
                value = read(data, position, stop, depth - 1, room, value)
        elif read is bytes:
            value = data[position:stop]
        else:
            value = read(data, position, stop, depth - 1, room)
        position = stop
        if not repeated:
            values[name] = value
        elif type(value) is list:
            values.setdefault(name, []).extend(value)
        else:
            values.setdefault(name, []).append(value)
    if position > end:
        raise DecodeError("unexpected EOF")
    if encoded_parts:
        values |= {name: b"".join(parts) for name, parts in encoded_parts.items()}
    return message(**values)


def _values_of(message: Message) -> dict[str, Any]:
    """The fields of a decoded message, without absent messages and empty repeated fields."""
    values = msgspec.structs.asdict(message)
    return {name: value for name, value in values.items() if value is not None and value != ()}


@functools.cache
def _readers(message: type[Message]) -> dict[int, tuple[str, Any, bool, Collection[str], bool]]:
    """By a field's usual tag: its name, how its value is read, whether there may be many, which
    fields it takes the place of, and whether a second value is merged with the first.

    A number is read by its kind, bytes as they are, all else by a function of the data, where the
    value begins and ends, how deep it may go, and the room that is left for more.
    """
    oneof = message.ONEOF
    return {
        field.number << 3 | field.wire_type: (
            field.name,
            _reader(field),
            field.repeated,
            oneof if field.name in oneof else (),
            not field.repeated and (is_message(field.kind) or isinstance(field.kind, Encoded)),
        )
        for field in fields(message)
    }


def _reader(field: Field) -> Any:
    kind = field.kind
    if field.wire_type == _VARINT:
        return kind
    if kind is bytes or isinstance(kind, Encoded):
        return bytes
    if kind is str:
        return _read_string
    if is_message(kind):
        return functools.partial(_decode, kind)
    return functools.partial(_read_packed, kind)


def _read_string(data: bytes, position: int, stop: int, *_: object) -> str:
    return data[position:stop].decode("utf-8", "surrogateescape")


def _read_packed(kind: Any, data: bytes, position: int, stop: int, *_: object) -> list[int]:
    """Numbers that travel together."""
    numbers = []
    while position < stop:
        number, position = read_varint(data, position)
        numbers.append(_as_number(kind, number))
    if position > stop:
        raise DecodeError("unexpected EOF")
    return numbers


def read_varint(data: bytes, position: int) -> tuple[int, int]:
    """The number that begins at `position`, and the position behind it."""
    number = shift = 0
    while True:
        byte = data[position]
        position += 1
        number |= (byte & 0x7F) << shift
        if byte < 0x80:
            return number & _MASK64, position
        shift += 7
        if shift >= 64:
            raise DecodeError("proto: integer overflow")


def _as_number(kind: Any, number: int) -> int:
    if kind is int:
        return number if number <= _INT64_MAX else number - (1 << 64)
    if kind is bool:
        return number != 0
    if kind == UINT64:
        return number
    number &= 0xFFFFFFFF
    return number if kind == UINT32 or number < 1 << 31 else number - (1 << 32)


def _read_irregular_field(
    message: type[Message], tag: int, data: bytes, position: int, values: dict[str, Any]
) -> int:
    """Take in one of a repeated number, or pass over an unknown field; the position behind it."""
    number, wire_type = tag >> 3, tag & 7
    if wire_type == _END_GROUP:
        raise DecodeError(f"proto: {message.__name__}: wiretype end group for non-group")
    if not number:
        raise DecodeError(f"proto: {message.__name__}: illegal tag 0 (wire type {wire_type})")
    for field in fields(message):
        if field.number != number:
            continue
        if wire_type == _VARINT and field.repeated and isinstance(field.kind, enum.EnumType):
            value, position = read_varint(data, position)
            values.setdefault(field.name, []).append(_as_number(field.kind, value))
            return position
        name = "".join(part[:1].upper() + part[1:] for part in field.name.split("_"))
        raise DecodeError(f"proto: wrong wireType = {wire_type} for field {name}")
    return _skip(wire_type, data, position)


def _skip(wire_type: int, data: bytes, position: int) -> int:
    """The position behind a value, and behind all of a group."""
    groups = 0
    while True:
        if wire_type == _VARINT:
            _, position = read_varint(data, position)
        elif wire_type in _FIXED_SIZES:
            position += _FIXED_SIZES[wire_type]
        elif wire_type == _LENGTH_DELIMITED:
            size, position = read_varint(data, position)
            position += size
        elif wire_type == _START_GROUP:
            groups += 1
        elif wire_type == _END_GROUP:
            groups -= 1
        else:
            raise DecodeError(f"proto: illegal wireType {wire_type}")
        if position > len(data):
            raise DecodeError("unexpected EOF")
        if groups <= 0:
            return position
        tag, position = read_varint(data, position)
        wire_type = tag & 7
