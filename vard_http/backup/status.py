"""Prints the progress and results of backup, restore and import on standard error."""

import sys
from typing import Final

from vard_http.util.terminal import escape_controls

_ERASE_LINE: Final = "\r\x1b[K"
"""A carriage return, followed by the ANSI sequence "erase to the end of the line"."""


def print_status(text: str, *, transient: bool = False) -> None:
    """Prints one line. A transient line appears only on a terminal, until the next replaces it."""
    is_terminal = sys.stderr.isatty()
    if is_terminal or not transient:
        line = _ERASE_LINE + escape_controls(text) if is_terminal else text
        print(line, end="" if transient else "\n", file=sys.stderr, flush=True)
