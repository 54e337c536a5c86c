"""Makes the commits to real SQLite files take virtual time, fail, and end in a kill."""

import os
import shutil
import sqlite3
from contextlib import suppress
from pathlib import Path
from urllib.parse import unquote, urlsplit

from tests.simulated.simulator.system import threads
from tests.simulated.simulator.system.process import System

FREE_BYTES = 100 << 30

_WRITES = ("INSERT", "UPDATE", "DELETE")
_NAME_LENGTH = 30
"""The beginning of a statement says what is written."""


class Connection(sqlite3.Connection):
    def __init__(self, uri, /, **options):
        super().__init__(uri, **options)
        self._path = Path(unquote(urlsplit(uri).path))
        self._process = System.running
        self._process.files.append(self.close)
        self._is_synchronous = True
        self._has_synced = False
        self._last_write = ""

    def execute(self, sql, parameters=()):
        is_write = sql.startswith(_WRITES)
        if is_write:
            self._last_write = sql[:_NAME_LENGTH]
        if sql == "COMMIT" or (is_write and not self.in_transaction):
            return self._commit(sql, parameters)
        cursor = super().execute(sql, parameters)
        if sql.startswith("PRAGMA synchronous="):
            self._is_synchronous = sql.endswith(("FULL", "EXTRA"))
        elif sql.startswith(("PRAGMA user_version=", "PRAGMA wal_checkpoint")):
            self._sync()
        return cursor

    def _commit(self, sql, parameters):
        process = self._process
        machine = process.machine
        _wait(process, self._last_write)
        if machine.disk_error:
            if machine.disk_error == sqlite3.SQLITE_IOERR and process.rng.random() < 0.5:
                super().execute(sql, parameters)  # The data may be stored although fsync fails.
            error = sqlite3.OperationalError("the simulated disk rejects the write")
            error.sqlite_errorcode = machine.disk_error
            raise error
        # To copy the files before every commit would take too long.
        if process.page_cache and (machine.is_losing_power or not self._is_synchronous):
            process.page_cache.before_unsynced_write(self._path)
            self._has_synced = False
        cursor = super().execute(sql, parameters)
        if sql == "COMMIT":
            process.after_transaction(self)
        _wait(process, self._last_write)
        self._sync()
        return cursor

    def _sync(self):
        if self._process.page_cache and self._is_synchronous and not self._has_synced:
            self._process.page_cache.keep_synced(self._path)
            self._has_synced = True


def _wait(process, name):
    process.on_write(name)
    threads.sleep(process.choose(process.machine.write_times))


def fsync(descriptor):
    process = System.running
    if not process.is_dead:
        _wait(process, "fsync")
        if process.page_cache:
            process.page_cache.sync(descriptor)


def free_bytes(directory):
    return 0 if System.running.machine.disk_error == sqlite3.SQLITE_FULL else FREE_BYTES


def read_image(directory):
    files = (path for path in directory.rglob("*") if path.is_file())
    return {path.relative_to(directory): path.read_bytes() for path in files}


def write_image(directory, image):
    shutil.rmtree(directory, ignore_errors=True)
    for name, content in image.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_bytes(content)


def flip_a_bit(content, rng):
    """Prefers a byte that is not 0, as most of a small database is unused."""
    places = [int(rng.random() * len(content)) for _ in range(20)]
    damaged = bytearray(content)
    if content:
        damaged[next(filter(content.__getitem__, places), 0)] ^= 1 << rng.randrange(8)
    return bytes(damaged)


def close_files(process):
    while process.files:
        with suppress(sqlite3.Error):
            process.files.pop()()


def abandon_files(process, directory, *, loses_power):
    """Leaves the files as SIGKILL does. Closing a database merges its WAL, so that is undone."""
    if loses_power:
        image = process.page_cache.image_after_power_cut(process.rng)
    else:
        image = read_image(directory)
    close_files(process)
    write_image(directory, image)


def track_locks(patch, lock_class):
    """A lock is a bare descriptor, which nothing would close after a kill."""
    acquire = lock_class.__init__

    def acquire_and_track(lock, data_dir):
        acquire(lock, data_dir)
        lock.release = os.fdopen(lock._fd).close
        System.running.files.append(lock.release)

    patch.setattr(lock_class, "__init__", acquire_and_track)
