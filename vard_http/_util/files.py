"""Writes files atomically and durably."""

import contextlib
import fcntl
import os
import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import BinaryIO, Final

from vard_http._util import system
from vard_http._util.at_exit import release_at_exit

_SCRATCH_PREFIX: Final = ".vard-http."
_SCRATCH_SUFFIX: Final = ".partial"
SCRATCH_PATTERN: Final = f"{_SCRATCH_PREFIX}*{_SCRATCH_SUFFIX}"


def fsync_directory(directory: Path) -> None:
    """Makes the creation, renaming and removal of files in a directory durable."""
    fd = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        system.fsync(fd)
    finally:
        os.close(fd)


def inherit_owner(descriptor: int, directory: Path) -> None:
    """As root, gives a file that was just created in `directory` to that directory's owner.

    Otherwise one start with sudo would leave files that keep the service from starting. A root
    that could not use the file afterwards keeps it.
    """
    if system.may_manage_all_files():
        # The file system may refuse, as NFS does. The file is usable anyway.
        with contextlib.suppress(OSError):
            owner = directory.stat()
            if owner.st_uid != 0:
                os.fchown(descriptor, owner.st_uid, owner.st_gid)


def open_or_create(path: str | Path, flags: int, mode: int = 0o600) -> int:
    """Works like `os.open` with O_CREAT, and applies `inherit_owner` if the file is new.

    An existing name keeps its owner, because it may be a link to any file of root's.
    """
    try:
        descriptor = os.open(path, flags | os.O_CREAT | os.O_EXCL, mode)
    except FileExistsError:
        return os.open(path, flags | os.O_CREAT, mode)
    inherit_owner(descriptor, Path(path).parent)
    return descriptor


def create_file(path: Path) -> None:
    """Creates an empty file as `open_or_create` does. Raises OSError."""
    os.close(open_or_create(path, os.O_WRONLY))


def create_directory(path: Path, mode: int = 0o700, *, parents_mode: int = 0o777) -> None:
    """Durably creates what is missing of `path`, with `inherit_owner`. Raises OSError."""
    if path.is_dir():
        return
    if not path.parent.exists():
        create_directory(path.parent, parents_mode, parents_mode=parents_mode)
    try:
        path.mkdir(mode)
    except FileExistsError:
        if path.is_dir():  # Another member that shares this parent was faster.
            return
        raise
    descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
    try:
        inherit_owner(descriptor, path.parent)
    finally:
        os.close(descriptor)
    fsync_directory(path.parent)


@contextlib.contextmanager
def atomic_write(path: Path, *, inherits_owner: bool = True) -> Iterator[BinaryIO]:
    """Yields a temporary file with mode 0600, which replaces `path` when the block ends.

    If the block raises, `path` is left unchanged. A secret that the directory's owner may not be
    entitled to needs `inherits_owner=False`. Raises OSError.
    """
    with _scratch_file(path.parent) as (file, partial):
        if inherits_owner:
            inherit_owner(file.fileno(), path.parent)
        yield file
        file.flush()
        system.fsync(file.fileno())
        partial.replace(path)
    fsync_directory(path.parent)


@contextlib.contextmanager
def scratch_directory(parent: Path | None) -> Iterator[Path]:
    """Yields a private temporary directory in `parent`, or in $TMPDIR. Raises OSError.

    It is for SQLite, whose files need names. Where none is needed, use `tempfile.TemporaryFile`.
    """
    with contextlib.ExitStack() as resources:
        release_at_exit(resources)  # A command whose cleanup hangs exits from within the block.
        # A file holds the lock, because NFS does not show a directory's lock to other hosts.
        _, path = resources.enter_context(_scratch_file(parent or Path(tempfile.gettempdir())))
        directory = _directory_of(path)
        directory.mkdir(0o700)
        yield directory


@contextlib.contextmanager
def _scratch_file(parent: Path) -> Iterator[tuple[BinaryIO, Path]]:
    """Yields a locked temporary file, after removing those whose process has died."""
    for path in parent.glob(SCRATCH_PATTERN):
        with contextlib.suppress(OSError), open(os.open(path, os.O_RDWR | os.O_NOFOLLOW)) as left:
            fcntl.flock(left, fcntl.LOCK_EX | fcntl.LOCK_NB)
            _remove_scratch(path)
    while True:
        handle, name = tempfile.mkstemp(_SCRATCH_SUFFIX, _SCRATCH_PREFIX, parent)
        path = Path(name)
        with open(handle, "w+b") as file:
            with contextlib.suppress(OSError):  # Where nobody can lock it, nobody removes it.
                fcntl.flock(file, fcntl.LOCK_EX)
            if not is_present(path):
                continue  # Another process has removed it before it was locked.
            try:
                yield file, path
            finally:
                _remove_scratch(path)
            return


def _directory_of(scratch_file: Path) -> Path:
    return scratch_file.with_suffix(f".d{_SCRATCH_SUFFIX}")


def _remove_scratch(path: Path) -> None:
    """Removes the file last, so that the next process finishes an interrupted removal."""
    with contextlib.suppress(OSError):
        if is_present(_directory_of(path)):
            shutil.rmtree(_directory_of(path))
        path.unlink()


def is_present(path: Path) -> bool:
    """Returns whether `path` exists.

    Raises OSError if it cannot tell, where `Path.exists` returns False.
    """
    try:
        path.stat()
    except FileNotFoundError, NotADirectoryError:
        return False
    return True
