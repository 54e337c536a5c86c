"""The storage errors. Each message says what is wrong and what to do."""

import contextlib
import errno
import os
import pwd
import sqlite3
from pathlib import Path

from vard_http._util.shell import shell_word

SET_ASIDE = "set-aside"
"""A repair moves the old database to this subdirectory."""

COPY_ADVICE = (
    "if the directory is a copy, make it again while its member is stopped, into an empty"
    " directory, so that no file of an earlier copy is left"
)

_SPARE_MIB = 64
"""A member that has this much space beyond its WAL can start, compact and accept writes."""

_DISK_ADVICE = (
    "check the disk, its free space and the kernel's log, then start again with the data directory"
    " as it is"
)

_PRIMARY_CODE_MASK = 0xFF
"""The low byte of an extended SQLite result code is its primary code."""


class StorageError(Exception):
    """The data directory cannot be used as it is. Nothing in it was replaced or deleted."""


class StorageDamaged(StorageError):
    """Stored data is missing or fails a check."""


class StorageInDoubt(StorageDamaged):
    """The data may be intact, and the message says how to use it as it is.

    So it may give way only to a working cluster, and never counts as lost without one.
    """


class StorageFailed(StorageError):
    """A write has failed, or the file is damaged. The disk cannot be trusted, so the process stops.

    A failed fsync is never retried: the kernel may have dropped the pages it could not write, and a
    second fsync would then succeed without them.
    """


class StorageCorrupt(StorageFailed):
    """The process stops because of damage. Unlike after StorageDamaged, no reader may go on."""


class StorageFull(StorageError):
    """A write failed because the disk is full, and was rolled back. It may be retried.

    Unlike a failed fsync, this leaves no doubt: no commit record reached the file.
    """


class StorageGone(StorageFull):
    """The open database was deleted, moved or replaced, so a write would be lost at the next start.

    As on a full disk, all data can still be read, and a retry succeeds once the file is back.
    """


def is_full(error: sqlite3.Error | OSError) -> bool:
    """Returns whether a call failed with ENOSPC. To SQLite, a failed fsync is an I/O error."""
    if isinstance(error, OSError):
        return error.errno in (errno.ENOSPC, errno.EDQUOT)
    return getattr(error, "sqlite_errorcode", None) == sqlite3.SQLITE_FULL


def damaged(path: Path, what: str) -> StorageError:
    """Returns the error for a file whose content cannot be trusted."""
    return StorageDamaged(f"{path} is damaged: {what}; {loss_advice(path.parent)}")


def loss_advice(data_dir: Path) -> str:
    """Says how to recover from the loss of a member's data."""
    return (
        "if the other members have a quorum, remove this member from the cluster and add it again"
        " with an empty data directory; otherwise create a new cluster with `vard-http restore`,"
        " from a backup or from the result of `vard-http salvage --data-dir"
        f" {shell_word(data_dir)} FILE`; never start a member from an old copy of its"
        " directory"
    )


def is_damage(error: BaseException) -> bool:
    """Returns whether the data itself is at fault, so that another start cannot help."""
    return isinstance(error, StorageDamaged | StorageCorrupt)


def as_fatal(error: StorageError) -> StorageFailed:
    """Returns a new error that stops the process, and is damage if `error` is."""
    return (StorageCorrupt if is_damage(error) else StorageFailed)(str(error))


def _space_advice(data_dir: Path) -> str:
    if os.path.isdir(data_dir / SET_ASIDE):
        return f"move away or delete {data_dir / SET_ASIDE}, the unused data from before a repair"
    # A checkpoint may have to add the whole WAL to the main file, and a replay then rewrites it.
    wal_bytes = 0
    with contextlib.suppress(OSError):
        wal_bytes = sum(wal.stat().st_size for wal in data_dir.glob("*-wal"))
    needed_mib = _SPARE_MIB + (2 * wal_bytes >> 20)
    return (
        f"free some space on this file system or enlarge it, by {needed_mib} MiB or more, or stop"
        " the member and move its whole data directory to a larger one; delete no file in that"
        " directory"
    )


def _access_advice(data_dir: Path) -> str:
    """Finds out why a file could not be opened or created, which SQLite does not report."""
    with contextlib.suppress(OSError):
        stats = os.statvfs(data_dir)
        if stats.f_files and not stats.f_favail:
            return "this file system has no free inodes; delete files outside the data directory"
        if not stats.f_bavail:
            return _space_advice(data_dir)
    return "give this user read and write access to the data directory, and check the disk"


def unusable(data_dir: Path, error: OSError) -> StorageError:
    """Returns the error for a data directory that the operating system cannot access or create."""
    advice = "check its path and permissions"
    if is_full(error):
        advice = _space_advice(data_dir)
    elif error.errno == errno.EIO:
        advice = _DISK_ADVICE
    elif isinstance(error, PermissionError):
        with contextlib.suppress(OSError):
            user = _user_name(os.geteuid())
            owner = _user_name(data_dir.stat().st_uid)
            advice = (
                f"the directory belongs to {owner}, but this process runs as {user}, which must own"
                f" everything in it: `chown -R {shell_word(user)}: {shell_word(data_dir)}`, as root"
            )
    return StorageError(f"data directory {data_dir} cannot be used: {error}; {advice}")


def _user_name(uid: int) -> str:
    """Returns a user's name, or the numeric ID if it has no name, as in many containers."""
    try:
        return pwd.getpwuid(uid).pw_name
    except KeyError:
        return str(uid)


def translate(error: sqlite3.Error | OSError, path: Path) -> StorageError:
    """Returns the error of SQLite or the system as one of ours, with advice."""
    if is_full(error):
        return StorageFull(f"{path}: {error}; {_space_advice(path.parent)}")
    if isinstance(error, OSError):
        return StorageError(f"{path}: {error}; {_DISK_ADVICE}")
    if isinstance(error, sqlite3.ProgrammingError):
        return StorageError(f"{path}: {error}")
    code = getattr(error, "sqlite_errorcode", None)
    primary_code = None if code is None else code & _PRIMARY_CODE_MASK
    match primary_code:
        case sqlite3.SQLITE_IOERR:
            name = getattr(error, "sqlite_errorname", "SQLITE_IOERR")
            return StorageError(f"{path}: {error} ({name}); {_DISK_ADVICE}")
        case sqlite3.SQLITE_BUSY | sqlite3.SQLITE_LOCKED:
            return StorageError(
                f"{path}: {error}; another program has the file open, close it and start again"
            )
        case sqlite3.SQLITE_CANTOPEN | sqlite3.SQLITE_READONLY | sqlite3.SQLITE_PERM:
            return StorageError(f"{path}: {error}; {_access_advice(path.parent)}")
        case sqlite3.SQLITE_NOLFS | sqlite3.SQLITE_PROTOCOL:
            return StorageError(f"{path}: {error}; use a local file system that allows large files")
        case _:
            # The statements are fixed, so any other failure is caused by the file's content.
            return as_fatal(damaged(path, str(error)))
