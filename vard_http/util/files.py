"""Writes files atomically and durably, and reads text as editors save it."""

import codecs
import contextlib
import os
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import BinaryIO

from vard_http.util import system


def to_utf8(content: bytes) -> bytes:
    """Returns a text file's content as UTF-8 without a byte order mark.

    Notepad may write such a mark, and PowerShell's `>` writes UTF-16 with one. Raises
    UnicodeDecodeError for invalid UTF-16.
    """
    if content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        return content.decode("utf-16").encode()
    return content.removeprefix(codecs.BOM_UTF8)


def fsync_directory(directory: Path) -> None:
    """Makes the creation, renaming and removal of files in a directory durable."""
    fd = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        system.fsync(fd)
    finally:
        os.close(fd)


@contextlib.contextmanager
def atomic_write(path: Path) -> Iterator[BinaryIO]:
    """Yields a temporary file with mode 0600, which replaces `path` when the block ends.

    If the block raises, `path` is left unchanged. Raises OSError.
    """
    handle, name = tempfile.mkstemp(".partial", f".{path.name}.", path.parent)
    partial = Path(name)
    try:
        with open(handle, "w+b") as file:
            yield file
            file.flush()
            system.fsync(file.fileno())
        partial.replace(path)
    except BaseException:
        partial.unlink(missing_ok=True)
        raise
    fsync_directory(path.parent)


def is_present(path: Path) -> bool:
    """Raises OSError if it cannot tell. From Python 3.14 on, `Path.exists` then returns False."""
    try:
        path.stat()
    except (FileNotFoundError, NotADirectoryError):
        return False
    return True
