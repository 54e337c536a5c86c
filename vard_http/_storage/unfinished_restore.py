"""Marks a data directory from the beginning of a restore or an import until its database is there.

Without the mark, a member could not tell what an interrupted command has left from a new
directory, and would found an empty cluster. The mark means nothing beside a database.
"""

import os
from pathlib import Path
from typing import Final

from vard_http._util.files import fsync_directory, is_present, open_or_create

UNFINISHED_RESTORE: Final = "unfinished-restore"


def has_unfinished_restore(data_dir: Path) -> bool:
    """Returns whether the directory has the mark. Raises OSError."""
    return is_present(data_dir / UNFINISHED_RESTORE)


def mark_restore(data_dir: Path) -> None:
    """Creates the mark durably. Raises OSError."""
    os.close(open_or_create(data_dir / UNFINISHED_RESTORE, os.O_WRONLY | os.O_NOFOLLOW))
    fsync_directory(data_dir)


def unmark_restore(data_dir: Path) -> None:
    """Removes the mark durably. Raises OSError."""
    (data_dir / UNFINISHED_RESTORE).unlink()
    fsync_directory(data_dir)
