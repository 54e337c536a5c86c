"""Makes the commits to real SQLite files take virtual time, fail, and end in a kill."""

import os
import shutil
import sqlite3
from contextlib import suppress

from tests.simulation.system import threads
from tests.simulation.system.process import System

FREE_BYTES = 100 << 30

_WRITES = ("INSERT", "UPDATE", "DELETE")


class Connection(sqlite3.Connection):
    def __init__(self, *arguments, **options):
        super().__init__(*arguments, **options)
        self._process = System.running
        self._process.files.append(self.close)

    def execute(self, sql, parameters=()):
        if sql != "COMMIT" and (self.in_transaction or not sql.startswith(_WRITES)):
            return super().execute(sql, parameters)
        process = self._process
        machine = process.machine
        self._wait()
        if machine.disk_error:
            if machine.disk_error == sqlite3.SQLITE_IOERR and process.rng.random() < 0.5:
                super().execute(sql, parameters)  # The data may be stored although fsync fails.
            error = sqlite3.OperationalError("the simulated disk rejects the write")
            error.sqlite_errorcode = machine.disk_error
            raise error
        cursor = super().execute(sql, parameters)
        if sql == "COMMIT":
            process.after_transaction(self)
        self._wait()
        return cursor

    def _wait(self):
        process = self._process
        process.on_commit()
        threads.sleep(process.rng.choice(process.machine.write_times))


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


def close_files(process):
    while process.files:
        with suppress(sqlite3.Error):
            process.files.pop()()


def abandon_files(process, directory):
    """Leaves the files as SIGKILL does. Closing a database merges its WAL, so that is undone."""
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
