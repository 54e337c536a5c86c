"""Fills the data directory of a restore or an import, completely or not at all.

The directory may be missing, or empty as a new volume is. It is written only from the
inside, because a mount point cannot be replaced and its parent may be read-only.
"""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from vard_http._backup.errors import TransferError
from vard_http._storage.lock import LOCK_FILE, locked_while_empty
from vard_http._storage.sql import require_sqlite
from vard_http._storage.unfinished_restore import (
    UNFINISHED_RESTORE,
    has_unfinished_restore,
    mark_restore,
    unmark_restore,
)
from vard_http._util.data_directory import DATABASE
from vard_http._util.files import (
    SCRATCH_PATTERN,
    fsync_directory,
    scratch_directory,
)
from vard_http._util.formatting import summarize_paths
from vard_http._util.system import may_manage_all_files

_NO_DATA: Final = ("lost+found", LOCK_FILE, UNFINISHED_RESTORE)
"""mkfs.ext4 creates the first at the root of a file system. A failed restore leaves the others."""


def check_target(data_dir: Path) -> None:
    """Raises TransferError unless `data_dir` is missing or empty.

    The temporary files of other commands do not count. Raises StorageError if SQLite is too old to
    create a database there.
    """
    require_sqlite()
    _require_vacant(data_dir)


def scratch_parent(data_dir: Path | None) -> Path | None:
    """Returns `data_dir` or its nearest existing parent, which may be the only writable place."""
    if data_dir is None:
        return None
    return next(path for path in (data_dir, *data_dir.absolute().parents) if path.is_dir())


@contextmanager
def staged_directory(data_dir: Path) -> Iterator[Path]:
    """Yields an empty directory, whose database becomes that of `data_dir` when the block ends.

    The block must close the database. Meanwhile `data_dir` is locked. If the block rejects its
    input with TransferError, `data_dir` is left as it was. If it ends early for any other reason, a
    mark stays there that keeps a member from starting empty. Raises TransferError, StorageError and
    OSError.
    """
    check_target(data_dir)
    with locked_while_empty(data_dir):
        _require_vacant(data_dir)  # Another process may have filled it before it was locked.
        was_marked = has_unfinished_restore(data_dir)
        mark_restore(data_dir)
        try:
            with staged_database(data_dir) as staging:
                yield staging
        except TransferError:
            if not was_marked:
                unmark_restore(data_dir)
            raise
        unmark_restore(data_dir)


@contextmanager
def staged_database(data_dir: Path) -> Iterator[Path]:
    """Works like `staged_directory` for an existing `data_dir`, which the caller has locked."""
    with scratch_directory(data_dir) as staging:
        yield staging
        _chown_to_parent_owner(staging)
        fsync_directory(staging)
        (staging / DATABASE).rename(data_dir / DATABASE)
        fsync_directory(data_dir)


def _require_vacant(data_dir: Path) -> None:
    if not data_dir.is_dir():
        if data_dir.exists() or data_dir.is_symlink():
            raise TransferError(f"{data_dir} exists and is not a directory")
        return
    names = sorted(
        os.fsencode(path.name)
        for path in data_dir.iterdir()
        if path.name not in _NO_DATA
        and not path.match(SCRATCH_PATTERN)
        and not (path.name == "member" and path.is_file())  # See `block_etcd`.
    )
    if names:
        # Runbooks for etcd empty a data directory by removing member/.
        has_database = os.fsencode(DATABASE) in names
        note = f"; a member's data is in {DATABASE}*, not in member/" if has_database else ""
        raise TransferError(
            f"{data_dir} exists and is not empty (it has {summarize_paths(names)}); give an empty"
            f" directory, or a path that does not exist yet{note}"
        )


def _chown_to_parent_owner(directory: Path) -> None:
    """When run as root, gives `directory` to its parent's owner, as which the service will run."""
    if not may_manage_all_files():
        return
    owner = directory.parent.stat()
    # Use a descriptor, because the parent's owner could replace the directory with a symlink.
    opened = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
    try:
        for name in os.listdir(opened):
            os.chown(name, owner.st_uid, owner.st_gid, dir_fd=opened, follow_symlinks=False)
        os.fchown(opened, owner.st_uid, owner.st_gid)
    finally:
        os.close(opened)
