"""Fills a new database at the speed of a file copy, for a restore or an import."""

from pathlib import Path

from vard_http._storage.database import Database
from vard_http._storage.errors import translate
from vard_http._util import system


class BulkDatabase(Database):
    """Writes each page once, without a WAL, and syncs only in `close`.

    A crash before that leaves a damaged file, so it must be in a directory that nothing starts on.
    """

    def __init__(self, path: Path) -> None:
        super().__init__(path, None)

    def _configure(self) -> None:
        self._connection.executescript(
            "PRAGMA journal_mode=MEMORY; PRAGMA synchronous=OFF; PRAGMA secure_delete=OFF;"
            " PRAGMA temp_store=MEMORY"
        )

    def _prepare_write(self) -> None:
        """Does nothing, because there is no WAL to mark the file for."""

    def _checkpoint(self, mode: str) -> int:
        self._wal_pages = 0
        return 0

    def close(self) -> None:
        self._readers.close()
        self._disconnect()
        try:
            with self.path.open("rb") as file:
                system.fsync(file.fileno())
        except OSError as error:
            raise translate(error, self.path) from error
