"""Fills a new database at the speed of a file copy, for a restore, an import or a snapshot."""

import os
from pathlib import Path
from typing import Final

from vard_http._storage import files
from vard_http._storage.database import Database
from vard_http._storage.errors import translate
from vard_http._util import system

SYNC_INTERVAL_BYTES: Final = 32 << 20
"""The file is synced whenever it has grown by this much, so that no single sync takes long."""

# A journal in memory would be lost if a full disk also fails the rollback. The journal gets only
# the few pages that a transaction overwrites.
_SETTINGS: Final = (
    "synchronous=OFF",
    "journal_mode=TRUNCATE",
    "secure_delete=OFF",
    "temp_store=MEMORY",
)


class BulkDatabase(Database):
    """Writes each page once, without a WAL. The file is durable only after `close`.

    A crash before that leaves a damaged file, so it must have a name that nothing starts on.
    """

    def __init__(self, path: Path) -> None:
        self.is_closed = False
        self._started_bytes = 0
        """The system has been told to write this much of the file to the disk."""
        self._synced_bytes = 0
        super().__init__(path, None, is_new=True)

    def _configure(self) -> None:
        for setting in _SETTINGS:
            self._connection.execute(f"PRAGMA {setting}").fetchall()

    def _prepare_write(self) -> None:
        """Only repeats an earlier failure, because there is no WAL to mark the file for."""
        self._require_no_failure()

    def _checkpoint(self, mode: str) -> int:
        self._wal_pages = 0
        descriptor = self._mark.descriptor
        try:
            size = os.fstat(descriptor).st_size
            system.start_writeback(descriptor, self._started_bytes)
            self._started_bytes = size
            if size - self._synced_bytes >= SYNC_INTERVAL_BYTES:
                system.fsync(descriptor)
                self._synced_bytes = size
        except OSError as error:
            raise self._fail(translate(error, self.path)) from error
        return 0

    def close(self) -> None:
        """Syncs the file unless it `is_discarded`, and closes it. Raises StorageFailed."""
        if self.is_closed:
            return
        self.is_closed = True
        self._readers.close()
        try:
            if not self.is_discarded:
                system.fsync(self._mark.descriptor)
            files.journal_path(self.path).unlink(missing_ok=True)
        except OSError as error:
            raise self._fail(translate(error, self.path)) from error
        finally:
            self._disconnect()
