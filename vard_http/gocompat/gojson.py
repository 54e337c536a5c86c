"""Go's encoding/json as clients meet it: what it reads, which texts it refuses, in what words.

Values are read as Go does into a struct: names count in any case, unknown ones are passed over,
null leaves things as they are, and bytes that are not UTF-8 become U+FFFD.
"""

import json
import re
from collections.abc import Iterator, Sequence
from typing import Any, Final, NoReturn

from vard_http.gocompat.govalues import quote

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
"""Go's words for what Python says of a syntax error."""


class GoJsonError(ValueError):
    """The text is refused; the message is Go's, or near it."""


class JsonObject(list[tuple[str, Any]]):
    """A JSON object: its members in order, a name perhaps more than once."""


def _reject_constant(name: str) -> NoReturn:
    raise ValueError(f"{name} is not JSON")


_decoder: Final = json.JSONDecoder(
    object_pairs_hook=JsonObject, parse_int=float, parse_constant=_reject_constant
)


def to_go_error(error: Exception, at_end: str = "unexpected end of JSON input") -> GoJsonError:
    """What Go says where Python's decoder has raised `error`; `at_end` if the text is cut off."""
    if isinstance(error, RecursionError):
        return GoJsonError("exceeded max depth")
    if not isinstance(error, json.JSONDecodeError):
        return GoJsonError(str(error))
    if error.pos >= len(error.doc) or error.msg.startswith("Unterminated string"):
        return GoJsonError(at_end)
    byte = error.doc[error.pos].encode("utf-8", "surrogateescape")[:1]
    # Go quotes the character that has the number of the byte.
    shown = {b"'": r"\'", b'"': '"'}.get(byte) or quote(byte.decode("latin-1"))[1:-1]
    return GoJsonError(
        f"invalid character '{shown}' {_GO_SYNTAX_ERRORS.get(error.msg, 'in a value')}"
    )


def decode_value(text: str, decoder: json.JSONDecoder = _decoder) -> object:
    """What a text says that is one JSON value. Raises GoJsonError."""
    try:
        return decoder.decode(text)
    except (RecursionError, ValueError) as error:
        raise to_go_error(error) from None


def read_peer_urls(text: bytes) -> Sequence[str]:
    """The list of strings `peerURLs` of the object that `text` is; empty if it has none.

    Raises GoJsonError.
    """
    whole = decode_value(text.decode("utf-8", "surrogateescape"))
    if whole is not None and not isinstance(whole, JsonObject):
        raise type_mismatch(whole, f"value of type {_PEER_URLS_TYPE}")
    urls: list[str] = []
    for name, given in object_fields(whole):
        if name == "peerurls":
            if given is not None and type(given) is not list:
                raise type_mismatch(given, "struct field .peerURLs of type []string")
            urls = []
            for one in given or ():
                if one is not None and not isinstance(one, str):
                    raise type_mismatch(one, "struct field .peerURLs of type string")
                urls.append(_SURROGATE.sub("\ufffd", one or ""))
    return urls


def type_mismatch(value: object, target: str) -> GoJsonError:
    """For a value that does not go into `target`."""
    names = {JsonObject: "object", dict: "object", list: "array", str: "string", bool: "bool"}
    return GoJsonError(
        f"json: cannot unmarshal {names.get(type(value), 'number')} into Go {target}"
    )


def decode_first_value(text: bytes) -> object:
    """What `text` begins with; whatever comes behind it is ignored. Raises ValueError."""
    # surrogateescape keeps undecodable bytes apart, one character each, as Go does.
    decoded = text.decode("utf-8", "surrogateescape").lstrip(" \t\r\n")
    try:
        return _decoder.raw_decode(decoded)[0]
    except RecursionError:
        raise ValueError("nested too deeply") from None


def object_fields(value: object) -> Iterator[tuple[str, object]]:
    """Members of an object with folded names; none of null. Raises ValueError."""
    if value is None:
        return
    if not isinstance(value, JsonObject):
        raise ValueError("not an object")
    for name, member in value:
        yield name.lower().replace("ſ", "s"), member


def string_or(value: object, before: bytes) -> bytes:
    """The UTF-8 of a string; null is `before`. Raises ValueError."""
    if value is None:
        return before
    if not isinstance(value, str):
        raise ValueError("not a string")
    return _SURROGATE.sub("\ufffd", value).encode()
