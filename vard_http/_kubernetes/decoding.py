"""Decodes a stored value into the JSON that the API server would serve for its stored version.

A field that the schema lacks, or that has another type there, appears as `#NUMBER`.
"""

from base64 import b64decode, b64encode
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from datetime import datetime, timedelta
from typing import Any, Final

import msgspec

from vard_http._kubernetes import schema, wire
from vard_http._kubernetes.schema import Field, Fields
from vard_http._protobuf.kubernetes import describe

Document = dict[str, Any]

# The API server accepts requests of 3 MiB. Any client can write a value, so all work is bounded.
MAX_VALUE_BYTES: Final = 4 << 20
MAX_FIELDS: Final = 200_000
MAX_DEPTH: Final = 100

_MAX_GUESSED_DEPTH: Final = 16
"""Below this depth, an unknown field is no longer tried as a message."""

_EPOCH: Final = datetime(1970, 1, 1)


class Unreadable(Exception):
    """Reports that a value cannot be decoded. The message says why."""


def decode(value: bytes) -> Document:
    """Decodes a stored Kubernetes object from JSON or protobuf. Raises Unreadable."""
    if len(value) > MAX_VALUE_BYTES:
        raise Unreadable(f"it is larger than {MAX_VALUE_BYTES >> 20} MiB")
    stored = describe(value)
    if stored is None:
        raise Unreadable("it is not a Kubernetes object")
    if stored.format == "encrypted":
        raise Unreadable("it is encrypted, and only the API server has the key")
    document: Document
    try:
        if stored.format == "json":
            document = _parse_json(value)
        else:
            fields = schema.fields_of_kind(stored.api_version, stored.kind)
            document = _Decoder().object(value, fields)
            document |= {"apiVersion": stored.api_version, "kind": stored.kind}
    except ValueError as error:
        raise Unreadable(str(error)) from None
    _check_limits(document)
    return document


def dig(document: Any, *path: str) -> Any:
    """Returns a nested field, or None if the document has another shape."""
    for name in path:
        document = document.get(name) if isinstance(document, dict) else None
    return document


def dig_list(document: Any, *path: str) -> list[Document]:
    """Returns the mappings in a nested list, if there is one."""
    items = dig(document, *path)
    return [item for item in items if isinstance(item, dict)] if isinstance(items, list) else []


def _parse_json(text: bytes) -> Any:
    try:
        return msgspec.json.decode(text)
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
        raise ValueError("its JSON is invalid") from None


def _check_limits(document: Document) -> None:
    level: list[Any] = [document]
    count = 0
    for _ in range(MAX_DEPTH):
        below: list[Any] = []
        for node in level:
            if isinstance(node, dict | list):
                below += node.values() if isinstance(node, dict) else node
        count += len(below)
        _check_count(count)
        if not below:
            return
        level = below
    raise Unreadable(f"it has more than {MAX_DEPTH} levels")


def _check_count(count: int) -> None:
    if count > MAX_FIELDS:
        raise Unreadable(f"it has more than {MAX_FIELDS:,} fields")


class _Decoder:
    """Decodes one value. No message in the schema contains itself, which bounds the recursion."""

    def __init__(self) -> None:
        self._count = 0

    def object(self, value: bytes, fields: Fields) -> Document:
        raw = dict(self._read(value.removeprefix(wire.MAGIC))).get(wire.RAW)
        if not isinstance(raw, bytes):
            raise ValueError("its envelope is empty")
        return self._message(raw, fields, 0)

    def _read(self, message: bytes) -> Iterator[tuple[int, int | bytes]]:
        for field in wire.read_fields(message):
            self._count += 1
            _check_count(self._count)
            yield field

    def _message(self, message: bytes, fields: Fields, depth: int) -> Document:
        document: Document = {}
        unknown: dict[int, list[Any]] = {}
        for number, content in self._read(message):
            if number in fields:
                with suppress(ValueError, OverflowError):
                    self._add(document, number, fields[number], content, depth + 1)
                    continue
            unknown.setdefault(number, []).append(self._guess(content, depth + 1))
        for number, values in unknown.items():
            document[f"#{number}"] = values if len(values) > 1 else values[0]
        return {field.name: None for field in fields.values() if field.is_nullable} | document

    def _add(
        self, document: Document, number: int, field: Field, content: int | bytes, depth: int
    ) -> None:
        if field.is_map:
            entry_fields = {1: Field("key", "string"), 2: Field("value", field.type)}
            entry = _fully_known(self._message(_as_bytes(content), entry_fields, depth))
            document.setdefault(field.name, {})[entry.get("key", "")] = entry.get("value")
            return
        value = self._value(field.type, content, depth)
        if field.is_list:
            document.setdefault(field.name, []).append(value)
        elif not field.name:
            # The numbers of an inlined message could collide with those of this one.
            document |= {name.replace("#", f"#{number}."): item for name, item in value.items()}
        elif value or not field.omits_zero:
            document[field.name] = value

    def _value(self, type_name: str, content: int | bytes, depth: int) -> Any:
        match type_name, content:
            case "string", bytes(data):
                return data.decode()
            case "bytes", bytes(data):
                return b64encode(data).decode()
            case "bool", int(number):
                return bool(number)
            case "int", int(number):
                return int.from_bytes(number.to_bytes(8), signed=True)
        if type_name in schema.SCALARS:
            raise ValueError("a scalar has another wire type")
        message = self._message(_as_bytes(content), schema.fields_of_message(type_name), depth)
        json_form = JSON_FORMS.get(type_name.rpartition(".")[2])
        return json_form(_fully_known(message)) if json_form else message

    def _guess(self, content: int | bytes, depth: int) -> Any:
        """Returns a field of unknown type as a number, as text, as a message, or in base64."""
        if isinstance(content, int):
            return content
        with suppress(UnicodeDecodeError):
            if content.decode().isprintable():
                return content.decode()
        if depth < _MAX_GUESSED_DEPTH:
            with suppress(ValueError):
                return self._message(content, {}, depth)
        with suppress(UnicodeDecodeError):
            return content.decode()
        return b64encode(content).decode()


def _as_bytes(content: int | bytes) -> bytes:
    if isinstance(content, int):
        raise ValueError("a message has another wire type")
    return content


def _fully_known(message: Document) -> Document:
    """Guards a conversion that has no place for unknown fields."""
    if any(name.startswith("#") for name in message):
        raise ValueError("a message has unknown fields")
    return message


def _time(message: Document, precision: str) -> str | None:
    if not message:
        return None
    since = timedelta(
        seconds=message.get("seconds", 0), microseconds=message.get("nanos", 0) // 1000
    )
    return f"{(_EPOCH + since).isoformat(timespec=precision)}Z"


def _embedded_json(base64: str | None) -> Any:
    return _parse_json(b64decode(base64)) if base64 else None


JSON_FORMS: Final[Mapping[str, Callable[[Document], Any]]] = {
    "Time": lambda message: _time(message, "seconds"),
    "MicroTime": lambda message: _time(message, "microseconds"),
    "Quantity": lambda message: message.get("string"),
    "IntOrString": lambda message: message.get("strVal" if message.get("type") else "intVal"),
    "FieldsV1": lambda message: _embedded_json(message.get("Raw")),
    "RawExtension": lambda message: _embedded_json(message.get("raw")),
    "ExtraValue": lambda message: message["items"],
    "Verbs": lambda message: message["items"],
}
"""Converts the messages that are not a mapping of their fields in JSON."""
