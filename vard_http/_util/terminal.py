"""Writes the output of the command-line tools.

Keys, values and names come from other users and must not be able to control the terminal, so
control characters are escaped there. A pipe or a file gets keys and values unchanged.
"""

import sys
from collections.abc import Iterable
from typing import NamedTuple, TextIO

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
    if stream is None:  # The process was started without it.
        return
    if stream.isatty():
        texts = list(map(_for_terminal, parts))
    else:
        texts = [part if isinstance(part, str) else part.text for part in parts]
    _write_texts(stream, ("".join(texts) + end,))


def write_lines(lines: Iterable[str]) -> None:
    """Works like `write` for each line, but a pipe or a file gets them in few system calls."""
    if sys.stdout is None or sys.stdout.isatty():
        for line in lines:
            write(line)
    else:
        _write_texts(sys.stdout, (f"{line}\n" for line in lines))


def _write_texts(stream: TextIO, texts: Iterable[str]) -> None:
    stream.flush()
    try:
        for text in texts:
            stream.buffer.write(text.encode("utf-8", "surrogateescape"))
    finally:
        stream.buffer.flush()


def _for_terminal(part: str | Styled) -> str:
    if isinstance(part, str):
        return escape_controls(part)
    text, colour, bold, dim = part
    if not (colour or bold or dim):
        return escape_controls(text)
    return click.style(escape_controls(text), fg=colour, bold=bold or None, dim=dim or None)
