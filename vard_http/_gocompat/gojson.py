"""Parses JSON request bodies as Go's encoding/json does, with its error messages.

It follows Go's rules for unmarshalling into a struct: names match in any case, unknown names are
ignored, null leaves a field unchanged, and invalid UTF-8 becomes U+FFFD.
"""

import json
import re
from collections.abc import Iterator, Sequence
from typing import Any, Final, NoReturn

from vard_http._gocompat.govalues import quote

_SURROGATE = re.compile("[\ud800-\udfff]")
_PEER_URLS_TYPE: Final = r'struct { PeerURLs []string "json:\"peerURLs\"" }'
_GO_SYNTAX_ERRORS: Final = {
    "Expecting value": "looking for beginning of value",
    "Expecting property name enclosed in double quotes": (
        "looking for beginning of object key string"
    ),
    "Expecting ':' delimiter": "after object key",
    "Invalid control character at": "in string literal",
    "Extra data": "after top-level value",
}
"""Maps Python's messages for syntax errors to the matching part of Go's."""

_TRAILING_COMMA_ERRORS: Final = {
    "Illegal trailing comma before end of object": (
        "invalid character '}' looking for beginning of object key string"
    ),
    "Illegal trailing comma before end of array": (
        "invalid character ']' looking for beginning of value"
    ),
}
"""Python reports a trailing comma, where Go reports the bracket after it."""

_MAX_DEPTH: Final = 10_000
"""This is Go's limit. Python's depends on the size of the stack."""

_STRING_OR_BRACKET: Final = re.compile(r'"(?:[^"\\]++|\\.)*+"?|[\[\]{}]')


class GoJsonError(ValueError):
    """Reports invalid JSON. The message is Go's, or close to it."""


class JsonObject(list[tuple[str, Any]]):
    """Holds the fields of a JSON object in order, including repeated names."""


def _reject_constant(name: str) -> NoReturn:
    raise ValueError(f"{name} is not JSON")


_decoder: Final = json.JSONDecoder(
    object_pairs_hook=JsonObject, parse_int=float, parse_constant=_reject_constant
)


def to_go_error(error: Exception, at_end: str = "unexpected end of JSON input") -> GoJsonError:
    """Converts an error of Python's decoder to Go's. Truncated input gets the message `at_end`."""
    if isinstance(error, RecursionError):
        return GoJsonError("exceeded max depth")
    if not isinstance(error, json.JSONDecodeError):
        return GoJsonError(str(error))
    if _exceeds_max_depth(error.doc[: error.pos]):
        return GoJsonError("exceeded max depth")
    if error.msg in _TRAILING_COMMA_ERRORS:
        return GoJsonError(_TRAILING_COMMA_ERRORS[error.msg])
    if error.pos >= len(error.doc) or error.msg.startswith("Unterminated string"):
        return GoJsonError(at_end)
    byte = error.doc[error.pos].encode("utf-8", "surrogateescape")[:1]
    # Go reports the first byte only, as the character with that code point.
    quoted = {b"'": r"\'", b'"': '"'}.get(byte) or quote(byte.decode("latin-1"))[1:-1]
    return GoJsonError(
        f"invalid character '{quoted}' {_GO_SYNTAX_ERRORS.get(error.msg, 'in a value')}"
    )


def decode_value(text: str, decoder: json.JSONDecoder = _decoder) -> object:
    """Decodes a document that consists of exactly one JSON value. Raises GoJsonError."""
    try:
        value = decoder.decode(text)
    except (RecursionError, ValueError) as error:
        raise to_go_error(error) from None
    if len(text) > _MAX_DEPTH and _exceeds_max_depth(text):
        raise GoJsonError("exceeded max depth")
    return value


def _exceeds_max_depth(text: str) -> bool:
    """Returns whether valid JSON, or the start of it, is nested more deeply than Go allows."""
    if text.count("[") + text.count("{") <= _MAX_DEPTH:
        return False
    depth = 0
    for token in _STRING_OR_BRACKET.finditer(text):
        if token[0] in ("[", "{"):
            depth += 1
            if depth > _MAX_DEPTH:
                return True
        elif token[0] in ("]", "}"):
            depth -= 1
    return False


def read_peer_urls(text: bytes) -> Sequence[str]:
    """Returns the `peerURLs` list of a JSON object, or an empty list. Raises GoJsonError."""
    document = decode_value(text.decode("utf-8", "surrogateescape"))
    if document is not None and not isinstance(document, JsonObject):
        raise type_mismatch(document, f"value of type {_PEER_URLS_TYPE}")
    urls: list[str] = []
    for name, field_value in object_fields(document):
        if name == "peerurls":
            if field_value is not None and type(field_value) is not list:
                raise type_mismatch(field_value, "struct field .peerURLs of type []string")
            urls = []
            for url in field_value or ():
                if url is not None and not isinstance(url, str):
                    raise type_mismatch(url, "struct field .peerURLs of type string")
                urls.append(_SURROGATE.sub("\ufffd", url or ""))
    return urls


def type_mismatch(value: object, target: str) -> GoJsonError:
    """Returns Go's error for a `value` that cannot be unmarshalled into `target`."""
    names = {JsonObject: "object", dict: "object", list: "array", str: "string", bool: "bool"}
    return GoJsonError(
        f"json: cannot unmarshal {names.get(type(value), 'number')} into Go {target}"
    )


def decode_first_value(text: bytes) -> object:
    """Decodes the first JSON value in `text` and ignores the rest. Raises ValueError."""
    # Like Go, surrogateescape decodes each invalid byte to one character.
    decoded = text.decode("utf-8", "surrogateescape").lstrip(" \t\r\n")
    try:
        return _decoder.raw_decode(decoded)[0]
    except RecursionError:
        raise ValueError("nested too deeply") from None


def object_fields(value: object) -> Iterator[tuple[str, object]]:
    """Yields an object's fields with case-folded names, and nothing for null. Raises ValueError."""
    if value is None:
        return
    if not isinstance(value, JsonObject):
        raise ValueError("not an object")
    for name, field_value in value:
        # Go's case folding also equates the long s with s.
        yield name.lower().replace("ſ", "s"), field_value


def string_or(value: object, previous: bytes) -> bytes:
    """Returns a JSON string as UTF-8, or `previous` for null. Raises ValueError for other types."""
    if value is None:
        return previous
    if not isinstance(value, str):
        raise ValueError("not a string")
    return _SURROGATE.sub("\ufffd", value).encode()
