"""Backup, restore and import: a store's content from one cluster into another.

`command` is what `vard-http backup`, `restore` and `import` run.
"""

import sys


class TransferError(Exception):
    """The message says what cannot be done, why, and what to do; nothing was left half done."""


def say(text: str, *, passing: bool = False) -> None:
    """A line on standard error; one in passing is for terminals, and the next replaces it."""
    live = sys.stderr.isatty()
    if live or not passing:
        print("\r\x1b[K" * live + text, end="" if passing else "\n", file=sys.stderr, flush=True)
