"""Keeps the database files that a member has open beside its current one.

These are the draft that receives a leader's snapshot, and the files that such a draft has replaced.
A replaced file has no name any more, but a backup in progress may still read its v3 rows.
"""

from pathlib import Path

from vard_http._storage import drafts
from vard_http._storage.bulk import BulkDatabase
from vard_http._storage.database import Database
from vard_http._storage.errors import StorageError, StorageFull, as_fatal, translate


class OtherFiles:
    """Creates these files, and closes each once it `is_discarded`."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self.draft: BulkDatabase | None = None
        self._replaced: list[Database] = []

    @property
    def _open(self) -> list[Database]:
        draft = self.draft
        return [*self._replaced] if draft is None else [*self._replaced, draft]

    @property
    def exist(self) -> bool:
        return bool(self._open)

    @property
    def has_discarded(self) -> bool:
        return any(database.is_discarded for database in self._open)

    def create_draft(self) -> BulkDatabase:
        """Returns a draft with empty tables. Raises StorageFull or StorageFailed."""
        self.close_discarded()
        assert self.draft is None
        try:
            self.draft = BulkDatabase(drafts.begin(self._path, None, ()))
        except StorageFull:
            raise
        except StorageError as error:
            raise as_fatal(error) from error
        except OSError as error:
            cause = translate(error, drafts.draft_path(self._path))
            raise (cause if isinstance(cause, StorageFull) else as_fatal(cause)) from error
        return self.draft

    def switch(self, current: Database) -> Database:
        """Replaces `current` with the closed draft; see Database.replace_by."""
        assert self.draft is not None
        successor = current.replace_by(self.draft.path)
        self._replaced.append(current)
        self.draft = None
        return successor

    def close_discarded(self) -> None:
        """Frees their disk space. That takes time, so it belongs in the storage thread."""
        for database in self._open:
            if not database.is_discarded:
                continue
            database.close()
            if database is self.draft:
                self.draft = None
                drafts.try_remove_draft(self._path)
            else:
                self._replaced.remove(database)

    def close(self) -> None:
        for database in self._open:
            database.is_discarded = True
        self.close_discarded()
