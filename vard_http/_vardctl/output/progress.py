"""Draws a progress bar on standard error, if that is a terminal."""

import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial

from vard_http._vardctl.output.console import console


@contextmanager
def progress_bar(total: int) -> Iterator[Callable[[], None]]:
    """Shows a bar during the block, and yields the function that advances it by one."""
    if not sys.stderr.isatty():  # rich is slow to import.
        yield lambda: None
        return
    from rich.progress import BarColumn, MofNCompleteColumn, Progress, TimeRemainingColumn

    columns = (BarColumn(), MofNCompleteColumn(), TimeRemainingColumn())
    with Progress(*columns, console=console(stderr=True)) as progress:
        yield partial(progress.advance, progress.add_task("", total=total))
