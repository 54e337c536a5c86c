r"""Converts binary values to text that any editor preserves, and back.

A backslash is written as `\\`, and a byte other than printable ASCII or a newline as `\xNN`.
"""

import re
from typing import Final

_NEEDS_ESCAPE: Final = re.compile(rb"[^\n -\[\]-~]")  # the gap between [ and ] is the backslash
_ESCAPE: Final = re.compile(rb"\\(\\|x[0-9a-fA-F]{2})?")


def is_binary(value: bytes) -> bool:
    """Returns whether a value has a zero byte or is not UTF-8, which editors may not preserve."""
    try:
        return "\0" in value.decode()
    except UnicodeDecodeError:
        return True


def escape(value: bytes) -> bytes:
    """Returns the value as ASCII text."""

    def replace(match: re.Match[bytes]) -> bytes:
        return rb"\\" if match[0] == b"\\" else rb"\x%02x" % ord(match[0])

    return _NEEDS_ESCAPE.sub(replace, value)


def unescape(text: bytes) -> bytes:
    """Reverses `escape`. Raises ValueError for a backslash that starts no escape."""

    def replace(match: re.Match[bytes]) -> bytes:
        if match[1] is None:
            line = text.count(b"\n", 0, match.start()) + 1
            raise ValueError(rf"line {line} has a backslash that is not part of \\ or \xNN")
        return b"\\" if match[1] == b"\\" else bytes([int(match[1][1:], 16)])

    return _ESCAPE.sub(replace, text)
