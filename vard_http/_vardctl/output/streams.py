"""Prepares the standard streams, so that every command can rely on them."""

import io
import os
import sys


def prepare_standard_streams() -> None:
    """Opens the null device for a stream that is closed, and makes a short write an error.

    With PYTHONUNBUFFERED, a write to a disk that fills up stores a part, and raises nothing. A
    buffer writes all or raises. It delays no output, because `echo` flushes it.
    """
    for name, mode in (("stdin", "r"), ("stdout", "w"), ("stderr", "w")):
        if getattr(sys, name) is None:
            setattr(sys, name, open(os.devnull, mode))  # noqa: SIM115 - it is used until the exit
    stream = sys.__stdout__
    if stream is not None and stream is sys.stdout and isinstance(stream.buffer, io.FileIO):
        sys.stdout = open(  # noqa: SIM115 - it is used until the exit
            stream.fileno(), "w", encoding=stream.encoding, errors=stream.errors, closefd=False
        )
