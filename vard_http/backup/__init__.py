"""Backup, restore and import: a store's content from one cluster into another.

`command` is what `vard-http backup`, `restore` and `import` run.
"""

import sys

from vard_http.terminal import escape_controls


class TransferError(Exception):
    """The message says what cannot be done, why, and what to do; nothing was left half done."""


def say(text: str, *, passing: bool = False) -> None:
    """A line on standard error; one in passing is for terminals, and the next replaces it."""
    live = sys.stderr.isatty()
    if live or not passing:
        # CR and "erase to the end of the line" remove the line that was shown in passing.
        line = f"\r\x1b[K{escape_controls(text)}" if live else text
        print(line, end="" if passing else "\n", file=sys.stderr, flush=True)
