"""Encodes and decodes the protobuf wire format for messages declared as classes.

    class Person(Message):
        name: Annotated[str, 1] = ""
        age: Annotated[int, 2] = 0
        parents: Annotated[Sequence[Person], 3] = ()

The number in the annotation is the field number. An int is an int64 unless the annotation also
names UINT64, UINT32 or an enum; unknown enum values are accepted. A field of type `Person | None`
distinguishes an absent message from an empty one. A bytes field annotated with `Encoded(Person)`
holds an already encoded message, so data that is stored encoded is sent without re-encoding.

An embedded message that occurs several times in the input is merged. A class with a oneof lists
its members in `ONEOF`, and the last member in the input replaces all earlier ones. As in etcd, that
includes earlier occurrences of the same member, although the protobuf specification merges those.

Decoding takes time linear in the size of the input. Clients see the decoding errors, so their texts
match those of etcd's generated code.
"""

import functools
import types
import typing
from collections.abc import Callable, Collection, Sequence
from typing import Annotated, Any, ClassVar, Final, NamedTuple, Union, get_args, get_origin

import msgspec

UINT64: Final = "uint64"
UINT32: Final = "uint32"

MAX_DEPTH: Final = 300
"""Messages may nest this deep. etcd accepts 127 nested transactions of two messages each."""

_MIN_FIELD_BYTES: Final = 2

# Wire types. They are the low three bits of a tag; the field number is in the bits above them.
_VARINT: Final = 0
_FIXED64: Final = 1
_LENGTH_DELIMITED: Final = 2
_START_GROUP: Final = 3
_END_GROUP: Final = 4
_FIXED32: Final = 5

_WIRE_TYPE_BITS: Final = 3
_WIRE_TYPE_MASK: Final = 0b111
_FIXED_SIZES: Final = {_FIXED64: 8, _FIXED32: 4}

_INT64_MAX: Final = (1 << 63) - 1
_MASK32: Final = (1 << 32) - 1
_MASK64: Final = (1 << 64) - 1


class DecodeError(ValueError):
    """The bytes are not a valid encoding of the expected message."""


class TooManyFields(DecodeError):
    """The input may be valid, but decoding it takes longer than the caller allows."""


class Message(msgspec.Struct, gc=False, kw_only=True, omit_defaults=True):
    """The base class of all messages. Omitted fields have the default of their type."""

    ONEOF: ClassVar[frozenset[str]] = frozenset()


class Encoded:
    """Marks a bytes field as holding an encoded message of class `kind`."""

    def __init__(self, kind: type[Message]) -> None:
        self.kind = kind


class Field(NamedTuple):
    """Describes a declared field.

    `kind` is bytes, str, int, bool, UINT64, UINT32, an enum, a message class, or an Encoded.
    """

    name: str
    number: int
    kind: Any
    repeated: bool
    optional: bool

    @property
    def is_number(self) -> bool:
        """Returns whether the values are numbers, which are encoded as varints."""
        kind = self.kind
        return not (kind in (bytes, str) or isinstance(kind, Encoded) or is_message(kind))

    @property
    def wire_type(self) -> int:
        """Returns the wire type. Repeated numbers are packed into one length-delimited value."""
        return _VARINT if self.is_number and not self.repeated else _LENGTH_DELIMITED

    @property
    def tag(self) -> int:
        """Returns the number that precedes the field on the wire."""
        return self.number << _WIRE_TYPE_BITS | self.wire_type


def is_message(kind: object) -> bool:
    """Returns whether a field's kind is a message class."""
    return isinstance(kind, type) and issubclass(kind, Message)


@functools.cache
def fields(message: type[Message]) -> tuple[Field, ...]:
    """Returns the fields of a message class in declaration order."""
    declared = []
    for name, hint in typing.get_type_hints(message, include_extras=True).items():
        if get_origin(hint) is not Annotated:
            continue
        kind, number, *details = get_args(hint)
        repeated = get_origin(kind) is Sequence
        optional = get_origin(kind) in (Union, types.UnionType)
        if repeated or optional:
            kind = get_args(kind)[0]
        declared.append(Field(name, number, details[0] if details else kind, repeated, optional))
    return tuple(declared)


# A varint stores seven bits per byte (mask 0x7F), least significant first. The high bit (0x80) is
# set in every byte but the last.
_CONTINUED_BYTES: Final = [(bits | 0x80).to_bytes() for bits in range(0x80)]

_MAX_CACHED_PREFIXES: Final = 512


@functools.lru_cache(maxsize=4096)
def varint(number: int) -> bytes:
    """Encodes 0 <= number < 2**64 as a varint.

    Results are cached, because most numbers are lengths, member IDs and revisions, which recur.
    """
    if number < 0x80:
        return number.to_bytes()
    return (number & 0x7F | 0x80).to_bytes() + varint(number >> 7)


class FieldPrefixes(dict[int, bytes]):
    """Maps an int64 or a uint64 to a tag followed by its varint, and caches the recent ones.

    That is a whole numeric field, or what precedes the bytes of a length-delimited one.
    """

    __slots__ = ("_tag",)

    def __init__(self, tag: bytes) -> None:
        self._tag = tag

    def __missing__(self, number: int) -> bytes:
        if len(self) >= _MAX_CACHED_PREFIXES:
            self.clear()
        # The mask turns a negative number into its 64-bit two's complement.
        if higher := (number & _MASK64) >> 7:
            prefix = self._tag + _CONTINUED_BYTES[number & 0x7F] + varint(higher)
        else:
            prefix = self._tag + (number & 0x7F).to_bytes()
        self[number] = prefix
        return prefix


prefixes_of: Final = functools.cache(FieldPrefixes)
"""Returns the FieldPrefixes of an encoded tag, which all messages share."""


def read_varint(data: bytes, position: int) -> tuple[int, int]:
    """Returns the varint that starts at `position`, and the position after it."""
    number = data[position]
    position += 1
    if number < 0x80:
        return number, position
    number &= 0x7F
    if (byte := data[position]) < 0x80:  # Two bytes hold the length of most values.
        return number | byte << 7, position + 1
    shift = 7
    while True:
        byte = data[position]
        position += 1
        number |= (byte & 0x7F) << shift
        if byte < 0x80:
            return number & _MASK64, position
        shift += 7
        if shift >= 64:
            raise DecodeError("proto: integer overflow")


# Encoding.


class _Generated(dict[type[Message], Callable[..., Any]]):
    """Maps message classes to functions, each compiled from generated source on first use.

    Generated code avoids a loop over the field descriptions for every message.
    """

    def __init__(self, generate: Callable[[type[Message]], list[str]]) -> None:
        """Starts empty. `generate` returns the lines of a function named `generated`."""
        self._generate = generate

    def __missing__(self, message: type[Message]) -> Callable[..., Any]:
        namespace: dict[str, Any] = {
            "Class": message,
            "functions": self,
            "varint": varint,
            "read_varint": read_varint,
            "as_number": _as_number,
            "DecodeError": DecodeError,
        }
        for field in fields(message):
            namespace[f"{field.name}_kind"] = field.kind
            namespace[f"{field.name}_prefixes"] = prefixes_of(varint(field.tag))
        exec("\n".join(self._generate(message)), namespace)
        function: Callable[..., Any] = namespace["generated"]
        self[message] = function
        return function


def encode(message: Message) -> bytes:
    """Encodes a message. Fields with default values are omitted."""
    encoded: bytes = _encoders[type(message)](message)
    return encoded


def _encoder_source(message: type[Message]) -> list[str]:
    """Returns the source of a class's encoder. For a field `key` of type bytes it reads:

    if value := message.key:
        out += (key_prefixes[len(value)], value)
    """
    lines = ["def generated(message):", "    out = []"]
    for field in fields(message):
        attribute = f"message.{field.name}"
        if field.repeated and not field.is_number:
            lines.append(f"    for value in {attribute}:")
        elif field.optional:
            lines.append(f"    if (value := {attribute}) is not None:")
        else:
            lines.append(f"    if value := {attribute}:")
        lines += (f"        {statement}" for statement in _encoding_statements(field))
    return [*lines, "    return b''.join(out)"]


def _encoding_statements(field: Field) -> list[str]:
    """Returns the source lines that append the variable `value` of a field to the list `out`."""
    if field.wire_type == _VARINT:
        return [f"out.append({field.name}_prefixes[value])"]
    statements = []
    if field.is_number:
        statements.append(f"value = b''.join([varint(item & {_MASK64}) for item in value])")
    elif is_message(field.kind):
        statements.append("value = functions[type(value)](value)")
    elif field.kind is str:
        statements.append("value = value.encode('utf-8', 'surrogateescape')")
    statements.append(f"out += ({field.name}_prefixes[len(value)], value)")
    return statements


_encoders: Final = _Generated(_encoder_source)


# Decoding.


def decode[M: Message](message: type[M], data: bytes, max_fields: int = 0) -> M:
    """Decodes `data` and skips unknown fields. Raises DecodeError.

    `max_fields` includes nested fields, and 0 means no limit. A field can be as small as two bytes
    but takes a microsecond, so a limit on the input's size does not bound the time well enough.
    """
    # Short input cannot exceed the limit, so its fields need not be counted.
    budget = _FieldBudget(max_fields) if len(data) > _MIN_FIELD_BYTES * max_fields > 0 else None
    if budget is None:
        try:
            decoded: M = _ordered_decoders[message](data, 0, len(data), MAX_DEPTH)
            return decoded
        except DecodeError, IndexError:
            pass  # The general decoder accepts the input, or describes what is wrong with it.
    try:
        return _decode(message, data, 0, len(data), MAX_DEPTH, budget)
    except IndexError:
        raise DecodeError("unexpected EOF") from None


def _ordered_decoder_source(message: type[Message]) -> list[str]:
    """Returns the source of a decoder for input whose fields are known and in declaration order.

    Protobuf libraries write nothing else, and testing for one field after the other is several
    times faster than `_decode`. The function has the arguments `data`, `position`, `end` and
    `depth`. It raises DecodeError or IndexError for any other input, valid or not.
    """
    lines = [
        "def generated(data, position, end, depth):",
        "    if not depth: raise DecodeError",
        "    message = Class()",
        "    if position == end: return message",
        "    tag = data[position]",
    ]
    previous_is_oneof = False
    for field in fields(message):
        if field.tag > 0x7F or (field.repeated and field.is_number):
            continue  # Tags of several bytes and packed numbers are rare.
        is_oneof = field.name in message.ONEOF
        if field.repeated:
            keyword = "while"
            store = f"message.{field.name} = items; items.append(value)"
            lines.append("    items = []")
        else:
            # After one member of a oneof, `elif` leaves a second one unread.
            keyword = "elif" if is_oneof and previous_is_oneof else "if"
            store = f"message.{field.name} = value"
        previous_is_oneof = is_oneof
        statements = [
            # This is the value of a varint field, or the length of any other.
            "value = data[position + 1]",
            "position += 2",
            "if value > 0x7F:",
            # Two bytes hold the length of most values, and are read without a call.
            "    if (byte := data[position]) <= 0x7F:",
            "        value = value & 0x7F | byte << 7",
            "        position += 1",
            "    else:",
            "        value, position = read_varint(data, position - 1)",
            *_conversion_statements(field),
            store,
            "if position == end: return message",
            # A field that overruns `end` makes this skip all others, because no tag is 0.
            "tag = data[position] if position < end else 0",
        ]
        lines.append(f"    {keyword} tag == {field.tag}:")
        lines += (f"        {statement}" for statement in statements)
    return [*lines, "    raise DecodeError"]


def _conversion_statements(field: Field) -> list[str]:
    """Returns the source lines that turn the varint in `value` into the field's value."""
    kind = f"{field.name}_kind"
    if field.kind is bool:
        return ["value = value != 0"]
    if field.is_number:
        # A number that fits an int32 is the same in every integer type.
        return [f"if value > {_MASK32 >> 1}: value = as_number({kind}, value)"]
    if is_message(field.kind):
        read = f"functions[{kind}](data, start, position, depth - 1)"
    elif field.kind is str:
        read = "data[start:position].decode('utf-8', 'surrogateescape')"
    else:
        read = "data[start:position]"
    return ["start = position", "position += value", f"value = {read}"]


_ordered_decoders: Final = _Generated(_ordered_decoder_source)


class _FieldBudget:
    """Counts decoded fields to enforce a limit."""

    def __init__(self, limit: int) -> None:
        self._remaining = limit

    def take(self) -> None:
        """Counts one field. Raises DecodeError if there are too many."""
        self._remaining -= 1
        if self._remaining < 0:
            raise TooManyFields("proto: too many fields")


def _decode[M: Message](
    message: type[M],
    data: bytes,
    position: int,
    end: int,
    depth: int,
    budget: _FieldBudget | None,
    earlier: M | None = None,
) -> M:
    """Decodes the message in data[position:end], which may nest `depth` levels deep.

    The result is merged with `earlier` and takes ownership of its lists. An IndexError means that
    `data` ended too early.
    """
    if not depth:
        raise DecodeError("proto: too many messages within each other")
    readers = _readers(message)
    values: dict[str, Any] = {} if earlier is None else _values_of(earlier)
    encoded_parts: dict[str, list[bytes]] | None = None
    while position < end:
        if budget is not None:
            budget.take()
        # Most varints have one byte. They are read inline, to save a call.
        tag = data[position]
        position += 1
        if tag > 0x7F:
            tag, position = read_varint(data, position - 1)
        reader = readers.get(tag)
        if reader is None:
            position = _read_irregular_field(message, tag, data, position, values)
            continue
        name, read, repeated, oneof_members, merges = reader
        if oneof_members and values:
            for member in oneof_members:
                values.pop(member, None)
        # This is the value of a varint field, or the length of any other.
        number = data[position]
        position += 1
        if number > 0x7F:
            number, position = read_varint(data, position - 1)
        if tag & _WIRE_TYPE_MASK == _VARINT:
            if number < 0x80 and read is not bool:
                # A small number is the same in every integer type.
                values[name] = number
            else:
                values[name] = _as_number(read, number)
            continue
        stop = position + number
        if stop > end:
            raise DecodeError("unexpected EOF")
        value: Any
        if merges and name in values:
            value = values[name]
            if read is bytes:
                # Encoded messages merge by concatenation. The parts are joined once, at the end,
                # because appending to bytes would be quadratic.
                encoded_parts = encoded_parts or {}
                encoded_parts.setdefault(name, [value]).append(data[position:stop])
            else:
                value = read(data, position, stop, depth - 1, budget, value)
        elif read is bytes:
            value = data[position:stop]
        else:
            value = read(data, position, stop, depth - 1, budget)
        position = stop
        if not repeated:
            values[name] = value
        elif type(value) is list:
            # These are packed numbers.
            values.setdefault(name, []).extend(value)
        else:
            values.setdefault(name, []).append(value)
    if position > end:
        raise DecodeError("unexpected EOF")
    if encoded_parts:
        values |= {name: b"".join(parts) for name, parts in encoded_parts.items()}
    return message(**values)


def _values_of(message: Message) -> dict[str, Any]:
    """Returns a decoded message's fields, without absent messages and empty repeated fields."""
    values = msgspec.structs.asdict(message)
    return {name: value for name, value in values.items() if value is not None and value != ()}


@functools.cache
def _readers(message: type[Message]) -> dict[int, tuple[str, Any, bool, Collection[str], bool]]:
    """Maps the tag of each field to what `_decode` needs to know about the field.

    That is its name, its reader (see `_reader`), whether it is repeated, the oneof members that it
    replaces, and whether a second occurrence is merged into the first.
    """
    oneof = message.ONEOF
    return {
        field.tag: (
            field.name,
            _reader(field),
            field.repeated,
            oneof if field.name in oneof else (),
            not field.repeated and (is_message(field.kind) or isinstance(field.kind, Encoded)),
        )
        for field in fields(message)
    }


def _reader(field: Field) -> Any:
    """Returns how to read a field's value.

    For a number this is its kind, and for bytes it is `bytes`. For anything else it is a function
    of the data, the value's start and end, the remaining depth and the field budget.
    """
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
    """Reads a packed repeated field of numbers."""
    numbers = []
    while position < stop:
        number, position = read_varint(data, position)
        numbers.append(_as_number(kind, number))
    if position > stop:
        raise DecodeError("unexpected EOF")
    return numbers


def _as_number(kind: Any, number: int) -> int:
    """Converts an unsigned 64-bit varint to the declared type of its field."""
    if kind is int:
        return number if number <= _INT64_MAX else number - (1 << 64)
    if kind is bool:
        return number != 0
    if kind == UINT64:
        return number
    # What remains is a uint32, or an enum, which is an int32.
    number &= _MASK32
    return number if kind == UINT32 or number < 1 << 31 else number - (1 << 32)


def _read_irregular_field(
    message: type[Message], tag: int, data: bytes, position: int, values: dict[str, Any]
) -> int:
    """Handles a tag that `_readers` does not list, and returns the position after the field.

    It reads an unpacked element of repeated numbers, skips an unknown field, and rejects a known
    field that has the wrong wire type.
    """
    number = tag >> _WIRE_TYPE_BITS
    wire_type = tag & _WIRE_TYPE_MASK
    if wire_type == _END_GROUP:
        raise DecodeError(f"proto: {message.__name__}: wiretype end group for non-group")
    if not number:
        raise DecodeError(f"proto: {message.__name__}: illegal tag 0 (wire type {wire_type})")
    for field in fields(message):
        if field.number != number:
            continue
        if wire_type == _VARINT and field.repeated and field.is_number:
            value, position = read_varint(data, position)
            values.setdefault(field.name, []).append(_as_number(field.kind, value))
            return position
        go_name = "".join(part[:1].upper() + part[1:] for part in field.name.split("_"))
        raise DecodeError(f"proto: wrong wireType = {wire_type} for field {go_name}")
    return _skip(wire_type, data, position)


def _skip(wire_type: int, data: bytes, position: int) -> int:
    """Returns the position after a value, or after a whole group if one starts here."""
    open_groups = 0
    while True:
        if wire_type == _VARINT:
            _, position = read_varint(data, position)
        elif wire_type in _FIXED_SIZES:
            position += _FIXED_SIZES[wire_type]
        elif wire_type == _LENGTH_DELIMITED:
            size, position = read_varint(data, position)
            position += size
        elif wire_type == _START_GROUP:
            open_groups += 1
        elif wire_type == _END_GROUP:
            open_groups -= 1
        else:
            raise DecodeError(f"proto: illegal wireType {wire_type}")
        if position > len(data):
            raise DecodeError("unexpected EOF")
        if open_groups <= 0:
            return position
        tag, position = read_varint(data, position)
        wire_type = tag & _WIRE_TYPE_MASK
