"""Parses booleans, integers and durations like Go's flags, and quotes like its %q.

Each parser takes one value as a string, and raises ValueError with Go's message.
"""

import re

_TRUE = frozenset({"1", "t", "T", "TRUE", "true", "True"})
_FALSE = frozenset({"0", "f", "F", "FALSE", "false", "False"})

_INTEGER = re.compile(r"0[xX](_?[0-9a-fA-F])+|0[bB](_?[01])+|0[oO](_?[0-7])+|[1-9](_?[0-9])*")
_OLD_OCTAL = re.compile(r"0(_?[0-7])*")
"""Matches octal with a bare leading zero, the only Go literal that Python does not accept."""

_DURATION_PART = re.compile(r"([0-9]+\.?[0-9]*|\.[0-9]+)([^0-9.]*)")
_NANOSECONDS_PER_UNIT = {
    "ns": 1,
    "us": 10**3,
    "\u00b5s": 10**3,
    "\u03bcs": 10**3,
    "ms": 10**6,
    "s": 10**9,
    "m": 60 * 10**9,
    "h": 3600 * 10**9,
}
_MAX_INT64 = 2**63 - 1

_ESCAPES = {"\a": "\\a", "\b": "\\b", "\f": "\\f", "\v": "\\v", '"': '\\"'}
"""Lists the escapes that Go writes and Python's repr does not."""


def parse_bool(text: str) -> bool:
    """Parses a boolean like Go's strconv.ParseBool."""
    if text in _TRUE:
        return True
    if text in _FALSE:
        return False
    raise ValueError("parse error")


def parse_unsigned(text: str) -> int:
    """Parses an unsigned 64-bit Go literal, such as `10`, `0x0a`, `0b1010`, `012` or `1_000`."""
    number = _parse_integer(text)
    if number >= 1 << 64:
        raise ValueError("value out of range")
    return number


def parse_signed(text: str) -> int:
    """Parses a signed 64-bit Go literal. See `parse_unsigned`."""
    negative = text.startswith("-")
    magnitude = _parse_integer(text[1:] if text.startswith(("+", "-")) else text)
    # The negative range is larger by one.
    if magnitude >= (1 << 63) + negative:
        raise ValueError("value out of range")
    return -magnitude if negative else magnitude


def parse_duration(text: str) -> int:
    """Returns the nanoseconds of a duration such as `300ms`, `-1.5h`, `2h45m` or a bare `0`."""
    body = text[1:] if text.startswith(("+", "-")) else text
    if body == "0":
        return 0
    total = 0
    position = 0
    while position < len(body):
        part = _DURATION_PART.match(body, position)
        if part is None or part[2] not in _NANOSECONDS_PER_UNIT:
            raise ValueError("parse error")
        whole, _, fraction = part[1].partition(".")
        total += int(whole + fraction) * _NANOSECONDS_PER_UNIT[part[2]] // 10 ** len(fraction)
        position = part.end()
    if position == 0 or total > _MAX_INT64:
        raise ValueError("parse error")
    return -total if text.startswith("-") else total


def duration_hint(text: str) -> str:
    """Returns the likely intent of an invalid duration as the end of a message, if there is one."""
    if re.fullmatch(r"[0-9]+(\.[0-9]+)?", text):
        return f'; it has no unit: did you mean "{text}s"?'
    if days := re.fullmatch(r"([0-9]{1,6}) ?d(ays?)?", text):
        return f'; the largest unit is h: did you mean "{24 * int(days[1])}h"?'
    return ""


def quote(text: str) -> str:
    """Returns `text` in double quotes with control characters escaped, as Go's %q does."""
    escaped = (_ESCAPES.get(character) or _escape_character(character) for character in text)
    return f'"{"".join(escaped)}"'


def _parse_integer(text: str) -> int:
    if _OLD_OCTAL.fullmatch(text):
        return int(text, 8)
    if _INTEGER.fullmatch(text):
        return int(text, 0)
    raise ValueError("parse error")


def _escape_character(character: str) -> str:
    code = ord(character)
    if 0xDC80 <= code <= 0xDCFF:
        return f"\\x{code - 0xDC00:02x}"  # surrogateescape made this from an invalid byte.
    literal = repr(character)[1:-1]
    return literal if code < 0x80 else literal.replace("\\x", "\\u00")
