"""Writes JSON strings and RFC 3339 times exactly as Go does (v2 contract 2).

The v2 store imports this module, so it must not do I/O or read the clock.
"""

import re
from datetime import datetime, timedelta
from functools import lru_cache
from typing import Final

import orjson

from vard_http._util.units import NANOSECONDS_PER_SECOND

KEYS_PREFIX: Final = b"/1"
"""User keys are stored below this path of the v2 tree. Clients never see it."""

_PLAIN: Final = bytes(
    byte if 0x20 <= byte < 0x80 and byte not in b'"\\<>&' else 0x20 for byte in range(256)
)
"""This translation table changes exactly the bytes that may need escaping. Comparing a string with
its translation is faster than any regular expression.
"""

_MAX_TRANSLATED_BYTES: Final = 512
"""orjson escapes a longer string in less time than the translation takes."""

_QUOTE: Final = ord('"')
"""A value in JSON has one near its start, which saves the translation."""

_ESCAPED_BY_GO_ONLY: Final = tuple(
    (character.encode(), b"\\u%04x" % ord(character)) for character in "<>&\u2028\u2029"
)
_NEEDS_ESCAPE: Final = re.compile('[\x00-\x1f"\\\\<>&\u2028\u2029\udc80-\udcff]')
_SHORT_ESCAPES: Final = {'"': '\\"', "\\": "\\\\", "\n": "\\n", "\r": "\\r", "\t": "\\t"}

_EPOCH: Final = datetime(1970, 1, 1)


def public_path(path: bytes) -> bytes:
    """Returns a path or an error's cause as clients see it, without the leading `/1`."""
    return path.removeprefix(KEYS_PREFIX)


def json_string(value: bytes) -> bytes:
    """Returns `value` as a quoted JSON string."""
    return b'"%b"' % escape(value)


def escape(value: bytes) -> bytes:
    """Escapes `value` for use between the quotes of a JSON string.

    As in Go, each byte that is not valid UTF-8 becomes U+FFFD. That applies to every single byte of
    an overlong form, an encoded surrogate or a truncated sequence.
    """
    is_short = len(value) < _MAX_TRANSLATED_BYTES
    if is_short and _QUOTE not in value and value.translate(_PLAIN) == value:
        return value
    return _escape_quickly(value) or _escape_slowly(value)


def escape_all(values: list[bytes]) -> list[bytes]:
    """Applies `escape` to each value. One call for all takes a quarter to half of the time."""
    joined = b"".join(values)
    if _QUOTE not in joined and joined.translate(_PLAIN) == joined:
        return values
    escaped = _escape_quickly(b"\0".join(values))
    parts = [] if escaped is None else escaped.split(b"\\u0000")
    # There are more parts if a value contains the separator, or its escape as text.
    return parts if len(parts) == len(values) else list(map(escape, values))


def _escape_quickly(value: bytes) -> bytes | None:
    """Escapes with orjson. Returns None for a value that needs `_escape_slowly`."""
    try:
        text = value.decode()
    except UnicodeDecodeError:
        return None
    if "\b" in text or "\f" in text:
        return None
    escaped = orjson.dumps(text)[1:-1]
    if "<" in text or ">" in text or "&" in text or not text.isascii():
        for raw, replacement in _ESCAPED_BY_GO_ONLY:
            escaped = escaped.replace(raw, replacement)
    return escaped


def _escape_slowly(value: bytes) -> bytes:
    """Escapes what orjson writes differently (backspace, form feed) or rejects (invalid UTF-8)."""
    # surrogateescape turns each undecodable byte into one code point of U+DC80..U+DCFF, which
    # valid UTF-8 cannot contain.
    text = value.decode("utf-8", "surrogateescape")
    return _NEEDS_ESCAPE.sub(_escape_character, text).encode()


def _escape_character(match: re.Match[str]) -> str:
    character = match[0]
    if "\udc80" <= character <= "\udcff":
        return "\\ufffd"
    return _SHORT_ESCAPES.get(character) or f"\\u{ord(character):04x}"


def rfc3339(nanoseconds: int) -> bytes:
    """Formats nanoseconds since 1970 (negative before) in UTC, without trailing zeros."""
    seconds, fraction = divmod(nanoseconds, NANOSECONDS_PER_SECOND)
    if not fraction:
        return b"%bZ" % _date_time(seconds)
    return (b"%b.%09d" % (_date_time(seconds), fraction)).rstrip(b"0") + b"Z"


@lru_cache(maxsize=1024)
def _date_time(seconds: int) -> bytes:
    return (_EPOCH + timedelta(seconds=seconds)).isoformat().encode()
