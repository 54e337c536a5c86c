"""Records in the main file that it is incomplete without its write-ahead log (WAL).

The mark is some bytes after the last page, whose number identifies the WAL. SQLite ignores them,
because it takes the number of pages from the file's header. A checkpoint writes the pages in
ascending order, truncates the file to that number, and syncs it. Only then does SQLite restart or
delete the WAL. So:

- Every complete checkpoint removes the mark, whether this program, SQLite's own close after an
  error, or another program makes it. No code here has to run for that, and so none can fail.
- After an incomplete one, the length still differs from the header's: either the mark is there, or
  the file has not grown to its last page yet.

One rule remains. The mark may be set only while the WAL holds a durable transaction that is not
checkpointed, because SQLite deletes any other WAL without touching the main file.
"""

import os
from pathlib import Path

from vard_http._storage import files
from vard_http._storage.drafts import PAGE_SIZE
from vard_http._storage.open_file import OpenFile
from vard_http._util import system
from vard_http._util.files import is_present


class Mark:
    """Marks the main file as needing its WAL, and notices if either is lost or overwritten.

    It keeps the main file open, because closing any descriptor would release SQLite's locks on it.

    The constructor, `set` and `close` raise OSError.
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        self._main = OpenFile(path)
        self._file = self._main.file
        self._wal: OpenFile | None = None

    @property
    def descriptor(self) -> int:
        """Returns the main file's descriptor, which the caller must not close."""
        return self._file.fileno()

    def set(self) -> None:
        """Durably marks the file. The mark is a hole, so it needs no free space."""
        self._wal = self._wal or OpenFile(files.wal_path(self._path))
        size = os.fstat(self._file.fileno()).st_size
        if size % PAGE_SIZE == 0:
            self._file.truncate(size + files.read_mark_length(self._wal.file.fileno()))
        system.fsync(self._file.fileno())
        self._main.note_size()
        self._wal.note_size()

    def is_main_gone(self) -> bool:
        return self._main.is_gone()

    def is_wal_gone(self) -> bool:
        return self._wal is not None and self._wal.is_gone()

    def is_overwritten(self) -> bool:
        """Returns whether the sizes of the files show that another program has written to them.

        From `set` to the next checkpoint, the main file stays and the WAL can only grow.
        """
        assert self._wal is not None
        return self._main.growth_bytes() != 0 or self._wal.growth_bytes() < 0

    def close(self) -> None:
        """Closes both files. Calling it again does nothing.

        It must follow the close of SQLite's last connection.
        """
        if self._wal is not None:
            self._wal.file.close()
        if not self._file.closed:
            with self._file:
                self._clear_old_mark()

    def _clear_old_mark(self) -> None:
        """Handles a WAL of version 0.7 or older that SQLite has merged before any new commit."""
        descriptor = self._file.fileno()
        field = files.OLD_MARK
        is_set = any(os.pread(descriptor, field.stop, 0)[field])
        if is_set and not is_present(files.wal_path(self._path)):
            os.pwrite(descriptor, bytes(field.stop - field.start), field.start)
            system.fsync(descriptor)
