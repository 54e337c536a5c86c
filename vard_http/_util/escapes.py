"""Escapes the characters with which text could control a terminal or forge a line."""

import re
from typing import Final

_UNSAFE: Final = re.compile(
    r"[\x00-\x08\x0b\x0c\x0e-\x1f\x7f-\x9f]"  # control characters, except tab, LF and CR
    r"|\r(?!\n)"  # a lone CR lets the rest of a line overwrite its beginning
    r"|[\u202a-\u202e\u2066-\u2069]"  # bidirectional overrides reorder what is shown
    r"|[\ud800-\udfff]"  # bytes that are not UTF-8, which may be 8-bit control characters
)


def escape_controls(text: str) -> str:
    r"""Replaces terminal control characters with escapes such as `\x1b` or `\u009b`."""
    return _UNSAFE.sub(_escape, text)


def escape_name(name: str) -> str:
    """Escapes terminal control characters, including line breaks and tabs.

    With those, a name could pass for several in a list.
    """
    return re.sub(r"[\t\n\r]", _escape, escape_controls(name))


def one_line(text: str) -> str:
    """Escapes only line breaks, so that a pipe gets one line and every other byte unchanged."""
    return re.sub(r"[\n\r]", _escape, text) if "\n" in text or "\r" in text else text


def _escape(match: re.Match[str]) -> str:
    code = ord(match[0])
    if 0xDC80 <= code <= 0xDCFF:  # surrogateescape's encoding of the bytes 0x80 to 0xff
        return f"\\x{code & 0xFF:02x}"
    return f"\\x{code:02x}" if code < 0x80 else f"\\u{code:04x}"
