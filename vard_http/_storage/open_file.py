"""Notices what another program has done to a file that this one has open.

Writes to a deleted file succeed, and so does fsync. Nothing would fail before the next start.
"""

import os
from contextlib import suppress
from pathlib import Path


class OpenFile:
    """Keeps a file open, and checks whether it has been deleted, replaced or resized.

    Each check is true only with proof. A `stat` that fails, as on a sick disk, is none.
    """

    def __init__(self, path: Path) -> None:
        self._path = path.absolute()
        self.file = path.open("r+b", buffering=0)
        self._noted_bytes = 0

    def is_gone(self) -> bool:
        """Returns whether the path leads to no file, or to another one."""
        try:
            # Both are read now, because some file systems renumber their inodes.
            return not os.path.samestat(os.stat(self._path), os.fstat(self.file.fileno()))
        except OSError as error:
            return isinstance(error, FileNotFoundError | NotADirectoryError)

    def note_size(self) -> None:
        """Records the file's current size for `growth_bytes`. Raises OSError."""
        self._noted_bytes = os.fstat(self.file.fileno()).st_size

    def growth_bytes(self) -> int:
        """Returns the change of size since `note_size`, or 0 if that is unknown."""
        with suppress(OSError):
            return os.fstat(self.file.fileno()).st_size - self._noted_bytes
        return 0
