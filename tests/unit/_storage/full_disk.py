"""Makes the commits of a real database fail as if the disk were full."""

import sqlite3


class FillableDisk:
    """Fails each commit of a storage for which `is_full()` is true, also in its later files.

    The failure comes at the last moment, after the transaction has made all its changes in memory.
    """

    def __init__(self, storage, is_full=lambda: False):
        self.is_full = is_full
        self.can_merge = True
        """If this is False, the main file cannot grow, so every checkpoint fails."""
        self.failures = 0
        self._wrap(storage._database)
        if files := getattr(storage, "_other_files", None):  # Bare rows have only one file.
            create_draft, switch = files.create_draft, files.switch
            files.create_draft = lambda: self._wrap(create_draft())
            files.switch = lambda current: self._wrap(switch(current))

    def _wrap(self, database):
        database._connection = _Connection(self, database._connection)
        return database


class _Connection:
    def __init__(self, disk, connection):
        self._disk = disk
        self._connection = connection

    def __getattr__(self, name):
        return getattr(self._connection, name)

    def execute(self, sql, *parameters):
        disk = self._disk
        is_write = sql.startswith(("INSERT", "PRAGMA user_version="))
        autocommit = is_write and not self._connection.in_transaction
        cannot_merge = "wal_checkpoint" in sql and not disk.can_merge
        if cannot_merge or ((sql == "COMMIT" or autocommit) and disk.is_full()):
            disk.failures += 1
            error = sqlite3.OperationalError("database or disk is full")
            error.sqlite_errorcode = sqlite3.SQLITE_FULL
            raise error
        return self._connection.execute(sql, *parameters)
