"""Ends a command whose output cannot be written: quietly on a closed pipe, and else in one line."""

import os
import select
import sys
from collections.abc import Callable
from contextlib import suppress
from typing import Final, TextIO

from vard_http._util.escapes import escape_controls

_FAILURE: Final = 1


def run_reporting_errors(command: Callable[[], int], prefix: str) -> int:
    """Runs `command` and returns its exit status. An OSError is reported after `prefix`.

    The command has to flush what it writes, as `click.echo` does, or a failure goes unnoticed.
    """
    # After a closed pipe, click replaces the streams with wrappers that hide a failed flush.
    streams = (sys.stdout, sys.stderr)
    try:
        return command()
    except OSError as error:
        if not is_closed_output(error):
            with suppress(OSError):
                print(escape_controls(f"{prefix}{error}"), file=sys.stderr, flush=True)
        return _FAILURE
    finally:
        for stream in streams:
            _flush_or_discard(stream)


def is_closed_output(error: BaseException) -> bool:
    """Returns whether `error` only says that the reader of standard output has left.

    A socket or a named pipe raises the same exception, and that has to be reported.
    """
    if not isinstance(error, BrokenPipeError):
        return False
    poll = select.poll()
    poll.register(1, select.POLLOUT)  # 1 is the file descriptor of standard output.
    return any(events & (select.POLLERR | select.POLLHUP) for _, events in poll.poll(0))


def _flush_or_discard(stream: TextIO | None) -> None:
    """Flushes `stream`, or redirects it to the null device if that fails.

    This leaves nothing unwritable in the buffer, which Python would report when it exits.
    """
    if stream is None:  # The process was started without it.
        return
    try:
        stream.flush()
    except OSError:
        with open(os.devnull, "wb") as null:
            os.dup2(null.fileno(), stream.fileno())
