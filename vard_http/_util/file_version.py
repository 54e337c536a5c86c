"""Tells whether a file has changed. Every client imports this, so it is apart from files.py."""

import os

type FileVersion = tuple[int, int, int, int] | None
"""A FileVersion is a file's inode, size, mtime and ctime, or None if the file is missing."""


def file_version(path: str | os.PathLike[str]) -> FileVersion:
    """Returns a value that changes when the file is written or replaced (None if missing)."""
    try:
        status = os.stat(path)
    except OSError:
        return None
    return status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns
