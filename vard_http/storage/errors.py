"""This module defines the storage errors. Each message says what is wrong and what to do."""

import contextlib
import os
import pwd
import sqlite3
from pathlib import Path

REPLACE_MEMBER_ADVICE = (
    "restore the data directory from a backup taken while this member was stopped, or remove the "
    "member from the cluster and add it again with an empty data directory"
)

_PRIMARY_CODE_MASK = 0xFF
"""The low byte of an extended SQLite result code is its primary code."""


class StorageError(Exception):
    """The data directory cannot be used as it is. Nothing in it was replaced or deleted."""


class StorageFailed(StorageError):
    """A write has failed, or the file is damaged. The disk cannot be trusted, so the process stops.

    A failed fsync is never retried: the kernel may have dropped the pages it could not write, and a
    second fsync would then succeed without them.
    """


class StorageFull(StorageError):
    """A write failed because the disk is full, and was rolled back. It may be retried.

    Unlike a failed fsync, this leaves no doubt: no commit record reached the file.
    """


def is_full(error: sqlite3.Error) -> bool:
    """Returns whether write(2) failed with ENOSPC. A failed fsync is an I/O error instead."""
    return getattr(error, "sqlite_errorcode", None) == sqlite3.SQLITE_FULL


def damaged(path: Path, what: str) -> StorageError:
    """Returns the error for a file whose content cannot be trusted."""
    return StorageError(f"{path} is damaged: {what}; {REPLACE_MEMBER_ADVICE}")


def unusable(data_dir: Path, error: OSError) -> StorageError:
    """Returns the error for a data directory that the operating system cannot access or create."""
    advice = "check its path and permissions"
    if isinstance(error, PermissionError):
        with contextlib.suppress(OSError):
            user = _user_name(os.geteuid())
            owner = _user_name(data_dir.stat().st_uid)
            advice = (
                f"the directory belongs to {owner}, but this process runs as {user}, which must own"
                f" everything in it: `chown -R {user}: {data_dir}`, as root"
            )
    return StorageError(f"data directory {data_dir} cannot be used: {error}; {advice}")


def _user_name(uid: int) -> str:
    """Returns a user's name, or the numeric ID if it has no name, as in many containers."""
    try:
        return pwd.getpwuid(uid).pw_name
    except KeyError:
        return str(uid)


def explain(error: sqlite3.Error, path: Path) -> str:
    """Returns a message that says what `error` means for `path`, and what an operator can do."""
    if isinstance(error, sqlite3.ProgrammingError):
        return f"{path}: {error}"
    code = getattr(error, "sqlite_errorcode", None)
    primary_code = None if code is None else code & _PRIMARY_CODE_MASK
    match primary_code:
        case sqlite3.SQLITE_FULL:
            return f"{path}: {error}; free some space on this file system"
        case sqlite3.SQLITE_IOERR:
            name = getattr(error, "sqlite_errorname", "SQLITE_IOERR")
            return (
                f"{path}: {error} ({name}); check the disk and the kernel's log, then start again, "
                f"and if the file is rejected: {REPLACE_MEMBER_ADVICE}"
            )
        case sqlite3.SQLITE_BUSY | sqlite3.SQLITE_LOCKED:
            return f"{path}: {error}; another program has the file open, close it and start again"
        case sqlite3.SQLITE_CANTOPEN | sqlite3.SQLITE_READONLY | sqlite3.SQLITE_PERM:
            return f"{path}: {error}; give this user read and write access to the data directory"
        case _:
            # The statements are fixed, so any other failure is caused by the file's content.
            return str(damaged(path, str(error)))
