"""Locks a data directory, so that only one process uses it at a time."""

import fcntl
import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from vard_http._storage.errors import StorageError, unusable
from vard_http._util.data_directory import DATABASE
from vard_http._util.files import create_directory, is_present, open_or_create

LOCK_FILE = "LOCK"

_MAX_PID_BYTES = 32


class DirectoryLock:
    """Holds an flock(2) on the file `LOCK` in a data directory, and writes its process ID there.

    The kernel releases the lock when the process ends, so a file left by a crash locks nothing.
    """

    def __init__(self, data_dir: Path) -> None:
        """Takes the lock. Raises StorageError if it is held, even by this process."""
        # With a symbolic link, the directory's owner could make root overwrite any file.
        self._fd = open_or_create(data_dir / LOCK_FILE, os.O_RDWR | os.O_NOFOLLOW)
        try:
            fcntl.flock(self._fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
            if not os.fstat(self._fd).st_nlink:
                raise BlockingIOError  # Its last holder has just removed the file.
        except BlockingIOError:
            holder = _holder(self._fd)
            os.close(self._fd)
            raise StorageError(
                f"data directory {data_dir} is in use by process {holder}; "
                "stop it first, or give this member a data directory of its own"
            ) from None
        # The process ID is only for the message above, so a full disk must not prevent the start.
        with suppress(OSError):
            os.ftruncate(self._fd, 0)
            os.pwrite(self._fd, f"{os.getpid()}\n".encode(), 0)

    def release(self) -> None:
        os.close(self._fd)


@contextmanager
def locked_while_empty(data_dir: Path) -> Iterator[None]:
    """Locks a directory that has no usable data yet, and creates it. Raises StorageError.

    Unless the directory has a database by then, what was created for the lock is removed again.
    The start may still fail, and etcd's tools and start scripts take any file there for data.
    """
    path = data_dir / LOCK_FILE
    try:
        had_directory, had_file = is_present(data_dir), is_present(path)
        create_directory(data_dir)
        lock = DirectoryLock(data_dir)
    except OSError as error:
        raise unusable(data_dir, error) from error
    try:
        yield
    finally:
        with suppress(OSError):
            if not (had_file or is_present(data_dir / DATABASE)):
                path.unlink()
            if not had_directory:
                data_dir.rmdir()
        lock.release()


@contextmanager
def locked_for_reading(data_dir: Path) -> Iterator[None]:
    """Keeps a member from starting, even on a read-only disk. Raises StorageError if one runs."""
    path = data_dir / LOCK_FILE
    if not is_present(path):
        yield
        return
    with path.open("rb") as file:
        try:
            fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            raise StorageError(
                f"data directory {data_dir} is in use by process {_holder(file.fileno())}; stop its"
                " member"
            ) from None
        yield


def _holder(descriptor: int) -> str:
    return os.pread(descriptor, _MAX_PID_BYTES, 0).decode("ascii", "replace").strip() or "(unknown)"
