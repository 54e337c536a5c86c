"""Parses the most common JSON requests in C, several times faster than Go's rules allow.

A plain request is short, and has only bytes, int64 and bool fields, in declaration order and in
their usual spelling. On these, msgspec agrees with both jsonpb.py and protojson.py, which parse all
other requests and word the errors.
"""

import functools
import re
from typing import Any, Final

import msgspec

from vard_http._protobuf.protobuf import Message, fields

MAX_CHARACTERS: Final = 4096
"""For longer values, the pattern costs more than it saves."""

_SPACE: Final = r"[ \t\r\n]*+"
_INT64: Final = "(?:0|[1-8][0-9]{0,18}|9[0-9]{0,17})"  # All of these are below 2**63.
_VALUE_PATTERNS: Final = {
    bytes: '"[A-Za-z0-9+/]*+={0,2}"',
    int: f'(?:"{_INT64}"|{_INT64})',
    bool: "(?:true|false)",
}


def parse[M: Message](message: type[M], text: str, start: int = 0) -> tuple[M, int] | None:
    """Returns the message at `start` with its end, or None unless it is plain and valid."""
    if len(text) - start > MAX_CHARACTERS:
        return None
    pattern, decoder = _parser(message)
    match = pattern.match(text, start)
    if match is None:
        return None
    try:
        return decoder.decode(match[0]), match.end()
    except msgspec.DecodeError:  # The pattern checks neither the commas nor base64's padding.
        return None


@functools.cache
def _parser(message: type[Message]) -> tuple[re.Pattern[str], msgspec.json.Decoder[Any]]:
    members = "".join(
        f'(?:"{field.name}":{_SPACE}{_VALUE_PATTERNS[field.kind]},?{_SPACE})?'
        for field in fields(message)
        if field.kind in _VALUE_PATTERNS and not field.repeated and field.name not in message.ONEOF
    )
    # Without `strict`, msgspec accepts an integer in quotes.
    return re.compile(rf"\{{{_SPACE}{members}\}}"), msgspec.json.Decoder(message, strict=False)
