"""Writes the output of the command-line tools.

Keys, values and names come from other users and must not be able to control the terminal, so
control characters are escaped there. A pipe or a file gets keys and values unchanged.
"""

import sys
from typing import NamedTuple

import click

from vard_http._util.escapes import escape_controls as escape_controls
from vard_http._util.escapes import escape_name as escape_name


class Styled(NamedTuple):
    """Holds text with a style that applies only on a terminal. `colour` is a click colour name."""

    text: str
    colour: str | None = None
    bold: bool = False
    dim: bool = False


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
