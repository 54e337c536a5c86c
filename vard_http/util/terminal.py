"""Writes the output of the command-line tools.

Keys, values and names come from other users and must not be able to control the terminal, so
control characters are escaped there. A pipe or a file gets keys and values unchanged.
"""

import re
import sys
from typing import Final, NamedTuple

import click

_UNSAFE: Final = re.compile(
    r"[\x00-\x08\x0b\x0c\x0e-\x1f\x7f-\x9f]"  # control characters, except tab, LF and CR
    r"|\r(?!\n)"  # a lone CR lets the rest of a line overwrite its beginning
    r"|[\u202a-\u202e\u2066-\u2069]"  # bidirectional overrides reorder what is shown
    r"|[\ud800-\udfff]"  # bytes that are not UTF-8, which may be 8-bit control characters
)


class Styled(NamedTuple):
    """Holds text with a style that applies only on a terminal. `colour` is a click colour name."""

    text: str
    colour: str | None = None
    bold: bool = False
    dim: bool = False


def escape_controls(text: str) -> str:
    r"""Replaces terminal control characters with escapes such as `\x1b` or `\u009b`."""
    return _UNSAFE.sub(_escape, text)


def escape_name(name: str) -> str:
    """Also escapes line breaks and tabs, with which a name could pass for several in a list."""
    return re.sub(r"[\t\n\r]", _escape, escape_controls(name))


def _escape(match: re.Match[str]) -> str:
    code = ord(match[0])
    if 0xDC80 <= code <= 0xDCFF:  # surrogateescape's encoding of the bytes 0x80 to 0xff
        return f"\\x{code & 0xFF:02x}"
    return f"\\x{code:02x}" if code < 0x80 else f"\\u{code:04x}"


def write(*parts: str | Styled, end: str = "\n", err: bool = False) -> None:
    """Writes a line to standard output, or with `err` to standard error."""
    stream = sys.stderr if err else sys.stdout
    if stream is not None and stream.isatty():  # None: the process was started without it
        text = "".join(map(_for_terminal, parts))
    else:
        text = "".join(part if isinstance(part, str) else part.text for part in parts)
    click.echo((text + end).encode(errors="surrogateescape"), nl=False, err=err)


def _for_terminal(part: str | Styled) -> str:
    if isinstance(part, str):
        return escape_controls(part)
    text, colour, bold, dim = part
    if not (colour or bold or dim):
        return escape_controls(text)
    return click.style(escape_controls(text), fg=colour, bold=bold or None, dim=dim or None)
