"""JSON text as Go's encoding/json writes it, and RFC 3339 times (contract 2)."""

import re
from datetime import datetime, timedelta
from functools import lru_cache
from typing import Final

import msgspec

KEYS_PREFIX: Final = b"/1"
"""Where user keys live in the tree; cut from every path a client sees."""

_PLAIN: Final = bytes(
    byte if 0x20 <= byte < 0x80 and byte not in b'"\\<>&' else 0x20 for byte in range(256)
)
"""A translation that changes just what needs escaping: faster than any regular expression."""

_ESCAPED_BY_GO_ONLY: Final = tuple(
    (character, character.encode(), b"\\u%04x" % ord(character)) for character in "<>&\u2028\u2029"
)
_NEEDS_ESCAPE: Final = re.compile('[\x00-\x1f"\\\\<>&\u2028\u2029\udc80-\udcff]')
_SHORT_ESCAPES: Final = {'"': '\\"', "\\": "\\\\", "\n": "\\n", "\r": "\\r", "\t": "\\t"}

_NANOSECONDS_PER_SECOND: Final = 1_000_000_000
_EPOCH: Final = datetime(1970, 1, 1)


def public_path(path: bytes) -> bytes:
    """A path or error cause as clients see it: without the leading `/1`, once."""
    return path.removeprefix(KEYS_PREFIX)


def json_string(value: bytes) -> bytes:
    """A JSON string with its quotes."""
    return b'"%b"' % escape(value)


def escape(value: bytes) -> bytes:
    """The inside of a JSON string.

    Each byte that is not part of valid UTF-8 becomes `\\ufffd`, as Go decodes it: overlong forms,
    encoded surrogates and cut-off sequences count byte by byte.
    """
    return value if value.translate(_PLAIN) == value else _escape(value)


def is_plain(value: bytes) -> bool:
    """Whether `escape` leaves `value`, and whatever part of it, as it is."""
    return value.translate(_PLAIN) == value


def _escape(value: bytes) -> bytes:
    try:
        text = value.decode()
    except UnicodeDecodeError:
        return _escape_slowly(value)
    if "\b" in text or "\f" in text:
        return _escape_slowly(value)
    escaped = msgspec.json.encode(text)[1:-1]
    for character, raw, replacement in _ESCAPED_BY_GO_ONLY:
        if character in text:
            escaped = escaped.replace(raw, replacement)
    return escaped


def _escape_slowly(value: bytes) -> bytes:
    """For what msgspec writes differently (`\\b`, `\\f`) or not at all (invalid UTF-8)."""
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
    """UTC time of `nanoseconds` since 1970 (negative before), fraction without trailing zeros."""
    seconds, fraction = divmod(nanoseconds, _NANOSECONDS_PER_SECOND)
    if not fraction:
        return b"%bZ" % _date_time(seconds)
    return b"%b%bZ" % (_date_time(seconds), (b".%09d" % fraction).rstrip(b"0"))


@lru_cache(maxsize=1024)
def _date_time(seconds: int) -> bytes:
    return (_EPOCH + timedelta(seconds=seconds)).isoformat().encode()
