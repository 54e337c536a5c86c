"""Moves a database out of the way without deleting it.

The files stay inside the data directory, which may be a mount point and may hold backups. Only the
latest database is kept, so repeated repairs cannot fill the disk. An operator's files, such as
vard.db.bak, are neither moved nor deleted.
"""

from pathlib import Path
from typing import Final

from vard_http._storage.commit_record import COMMIT_RECORD
from vard_http._storage.errors import SET_ASIDE, unusable
from vard_http._storage.notes import NOTES
from vard_http._util.data_directory import DATABASE
from vard_http._util.files import create_directory, fsync_directory, is_present

DIRECTORY: Final = SET_ASIDE
_UNFINISHED: Final = "set-aside.partial"

_OWN_FILES: Final = (
    DATABASE,
    f"{DATABASE}-shm",
    f"{DATABASE}-wal",
    f"{DATABASE}-journal",
    NOTES,
    COMMIT_RECORD,
)
"""The main file comes first. Left without its WAL, it would be an older state."""

_SIGNS_OF_DATA: Final = (DATABASE, f"{DATABASE}-wal", COMMIT_RECORD, _UNFINISHED)


def has_had_data(data_dir: Path) -> bool:
    return any(is_present(data_dir / name) for name in (*_SIGNS_OF_DATA, DIRECTORY))


def own_files(data_dir: Path) -> list[Path]:
    """Returns the database and the files that belong to it, as far as they exist."""
    return [data_dir / name for name in _OWN_FILES if is_present(data_dir / name)]


def move_database(data_dir: Path) -> Path | None:
    """Returns where the files are now, or None if there were none. Raises StorageError.

    The caller holds the directory's lock. It continues a call that was interrupted.
    """
    unfinished = data_dir / _UNFINISHED
    finished = data_dir / DIRECTORY
    try:
        if not any(is_present(data_dir / name) for name in _SIGNS_OF_DATA):
            return None
        if not is_present(unfinished):
            for name in _OWN_FILES:
                (finished / name).unlink(missing_ok=True)
        _move_own_files(data_dir, unfinished)
        _move_own_files(unfinished, finished)
        for other in unfinished.iterdir():  # An interrupted repair of 0.8 has moved these.
            other.rename(finished / other.name)
        unfinished.rmdir()
        fsync_directory(data_dir)
    except OSError as error:
        raise unusable(data_dir, error) from error
    return finished


def _move_own_files(source: Path, target: Path) -> None:
    create_directory(target)
    fsync_directory(target.parent)  # An interrupted call may have created it without this.
    for name in _OWN_FILES:
        if is_present(source / name):
            (source / name).rename(target / name)
            fsync_directory(target)
            fsync_directory(source)
