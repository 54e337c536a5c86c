"""Writes the files of a site, so that a command which fails or is killed can be repeated."""

import contextlib
import fcntl
import os
import shutil
from collections.abc import Iterator, Mapping
from pathlib import Path

from vard_http._util.files import atomic_write, fsync_directory, scratch_directory


def write_files(files: Mapping[Path, bytes]) -> None:
    """Writes files in their order, and undoes that after an error or Ctrl-C. Raises OSError.

    A new folder appears last, and with all its files. Until then, its name is still free.
    """
    new_folders: dict[Path, dict[str, bytes]] = {}
    with contextlib.ExitStack() as undo:
        for path, content in files.items():
            if not path.parent.exists():
                new_folders.setdefault(path.parent, {})[path.name] = content
                continue
            if path.exists():
                undo.callback(_write, path, path.read_bytes())
            else:
                undo.callback(path.unlink, missing_ok=True)
            _write(path, content)
        for folder, contents in new_folders.items():
            with scratch_directory(folder.parent) as draft:
                for name, content in contents.items():
                    _write(draft / name, content)
                draft.rename(folder)
                undo.callback(shutil.rmtree, folder)
            fsync_directory(folder.parent)
        undo.pop_all()


def _write(path: Path, content: bytes) -> None:
    with atomic_write(path, inherits_owner=False) as file:
        file.write(content)
        if path.exists():  # A member that runs in this folder may be another user.
            status = path.stat()
            os.fchown(file.fileno(), status.st_uid, status.st_gid)
            os.fchmod(file.fileno(), status.st_mode)


@contextlib.contextmanager
def locked(directory: Path) -> Iterator[None]:
    """Locks the directory during the block.

    Without this, one of two concurrent commands would be left out of later renewals.
    """
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX)
        yield
    finally:
        os.close(descriptor)
