"""Moves etcd's files aside once a member's own data is newer, and erases them for a purge."""

import shutil
from contextlib import ExitStack
from itertools import count
from pathlib import Path
from typing import Final

from vard_http._backup.errors import TransferError
from vard_http._backup.etcd.files import EtcdFiles
from vard_http._storage.etcd_origin import OLD_COPY, Origin, block_etcd, old_copies
from vard_http._util.files import atomic_write, fsync_directory, is_present

_ETCDS_FILES: Final = ("*.wal", "*.snap", "*.broken", "*.snap.db", "db", "db.tmp*")


def move_aside(files: EtcdFiles, origin: Origin) -> Path | None:
    """Replaces `member/` by a file, and returns where the directory is now, if there was one.

    It continues a call that was interrupted. Raises TransferError if etcd runs or has run on the
    files since the import. Raises OSError.
    """
    target = None
    if files.member.is_dir():
        with ExitStack() as locks:
            if files.has_log():
                locks.enter_context(files.locked())
            if files.differs_from(origin):
                raise TransferError(f"etcd has run on {files.data_dir} since the import")
            target = _unused_name(files.data_dir)
            files.member.rename(target)
    block_etcd(files.data_dir)
    return target


def _unused_name(data_dir: Path) -> Path:
    names = (OLD_COPY if number == 1 else f"{OLD_COPY}.{number}" for number in count(1))
    return next(data_dir / name for name in names if not is_present(data_dir / name))


def erase(files: EtcdFiles) -> None:
    """Deletes what `move_aside` has moved, and empties the log in a --wal-dir.

    Raises TransferError if that log is in use, or if its place is unknown. Raises OSError.
    """
    if files.has_separate_wal and files.has_log():
        _empty_log(files)
    for copy in old_copies(files.data_dir):
        if (copy / "snap" / "db").exists() and not (
            files.has_separate_wal or (copy / "wal").exists()
        ):
            raise TransferError(
                f"etcd had its log in a --wal-dir, which is no longer set; delete that and {copy}"
            )
        # The order lets the check above pass after an interruption.
        for directory in (copy / "snap", copy / "wal", copy):
            _delete(directory)
    fsync_directory(files.data_dir)


def _empty_log(files: EtcdFiles) -> None:
    """Leaves the names, because 0.14 rejects a --wal-dir without them."""
    with files.locked() as paths:
        for path in [*paths, *files.wal.glob("*.wal.broken")]:
            with atomic_write(path):
                pass


def _delete(directory: Path) -> None:
    """Deletes a directory. A symbolic link, as to another disk, loses its target's files too."""
    if not directory.is_symlink():
        if directory.exists():
            shutil.rmtree(directory)
        return
    if directory.exists():
        for pattern in _ETCDS_FILES:
            for path in directory.glob(pattern):
                path.unlink()
        fsync_directory(directory)
    directory.unlink()
