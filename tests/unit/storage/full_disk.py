"""A real database whose commits fail as on a full disk, when a test says so."""

import sqlite3


class FillableDisk:
    """Stands before the connection of a storage. A commit is refused if `is_full()` says so.

    The refusal comes at the last moment, so all that a transaction changes in memory has changed.
    """

    def __init__(self, storage, is_full=lambda: False):
        self.is_full = is_full
        self.can_merge = True
        """False: the main file cannot grow, so no checkpoint succeeds."""
        self.failures = 0
        self._connection = storage._database._connection
        storage._database._connection = self

    def __getattr__(self, name):
        return getattr(self._connection, name)

    def execute(self, sql, *parameters):
        alone = sql.startswith("INSERT") and not self._connection.in_transaction
        cannot_merge = "wal_checkpoint" in sql and not self.can_merge
        if cannot_merge or ((sql == "COMMIT" or alone) and self.is_full()):
            self.failures += 1
            error = sqlite3.OperationalError("database or disk is full")
            error.sqlite_errorcode = sqlite3.SQLITE_FULL
            raise error
        return self._connection.execute(sql, *parameters)
