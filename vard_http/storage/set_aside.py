"""Moves a database out of the way without deleting it.

The files stay inside the data directory, which may be a mount point and may hold backups. Only the
latest database is kept, so repeated repairs cannot fill the disk.
"""

import shutil
from pathlib import Path
from typing import Final

from vard_http.storage.errors import SET_ASIDE, unusable
from vard_http.storage.lock import DirectoryLock
from vard_http.storage.opening import DATABASE
from vard_http.util.files import fsync_directory, is_present

DIRECTORY: Final = SET_ASIDE
_UNFINISHED: Final = "set-aside.partial"


def has_had_data(data_dir: Path) -> bool:
    names = (DATABASE, f"{DATABASE}-wal", DIRECTORY, _UNFINISHED)
    return any(is_present(data_dir / name) for name in names)


def move_database(data_dir: Path) -> Path | None:
    """Returns where the files are now, or None if there were none. Raises StorageError.

    It continues a call that was interrupted.
    """
    unfinished = data_dir / _UNFINISHED
    finished = data_dir / DIRECTORY
    try:
        if not any(
            is_present(data_dir / name) for name in (DATABASE, f"{DATABASE}-wal", _UNFINISHED)
        ):
            return None
        lock = DirectoryLock(data_dir)
        try:
            unfinished.mkdir(mode=0o700, exist_ok=True)
            # The main file sorts first. Left without its WAL, it would be an older state.
            for path in sorted(data_dir.glob(f"{DATABASE}*")):
                path.rename(unfinished / path.name)
                fsync_directory(unfinished)
                fsync_directory(data_dir)
            if is_present(finished):
                shutil.rmtree(finished)
            unfinished.rename(finished)
            fsync_directory(data_dir)
        finally:
            lock.release()
    except OSError as error:
        raise unusable(data_dir, error) from error
    return finished
