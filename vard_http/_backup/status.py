"""Prints the progress and results of backup, restore and import on standard error."""

import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Final

from vard_http._util.terminal import escape_controls

_ERASE_LINE: Final = "\r\x1b[K"
"""A carriage return, followed by the ANSI sequence "erase to the end of the line"."""


@contextmanager
def progress_bar(
    label: str, total: int | None, *, in_bytes: bool = True
) -> Iterator[Callable[[int], None]]:
    """Yields a function that advances a bar, which a terminal shows until the block ends."""
    if not sys.stderr.isatty():
        yield lambda amount: None
        return
    from rich import console, progress

    columns = list(progress.Progress.get_default_columns())
    if in_bytes:
        columns += [progress.DownloadColumn(binary_units=True), progress.TransferSpeedColumn()]
    with progress.Progress(*columns, console=console.Console(stderr=True), transient=True) as bar:
        yield partial(bar.advance, bar.add_task(label, total=total))


def print_status(text: str, *, transient: bool = False) -> None:
    """Prints one line. A transient line appears only on a terminal, until the next replaces it."""
    is_terminal = sys.stderr.isatty()
    if is_terminal or not transient:
        line = _ERASE_LINE + escape_controls(text) if is_terminal else text
        print(line, end="" if transient else "\n", file=sys.stderr, flush=True)
