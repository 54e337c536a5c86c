"""Makes the commits of a real database fail as if the disk were full."""

import sqlite3


class FillableDisk:
    """Wraps the connection of a storage, and fails each commit for which `is_full()` is true.

    The failure comes at the last moment, after the transaction has made all its changes in memory.
    """

    def __init__(self, storage, is_full=lambda: False):
        self.is_full = is_full
        self.can_merge = True
        """If this is False, the main file cannot grow, so every checkpoint fails."""
        self.failures = 0
        self._connection = storage._database._connection
        storage._database._connection = self

    def __getattr__(self, name):
        return getattr(self._connection, name)

    def execute(self, sql, *parameters):
        is_write = sql.startswith(("INSERT", "PRAGMA user_version="))
        autocommit = is_write and not self._connection.in_transaction
        cannot_merge = "wal_checkpoint" in sql and not self.can_merge
        if cannot_merge or ((sql == "COMMIT" or autocommit) and self.is_full()):
            self.failures += 1
            error = sqlite3.OperationalError("database or disk is full")
            error.sqlite_errorcode = sqlite3.SQLITE_FULL
            raise error
        return self._connection.execute(sql, *parameters)
