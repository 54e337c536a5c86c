"""The one connection to the database, its settings, transactions and checkpoints.

One connection in one place: before 3.51.3 SQLite can corrupt a file when two connections write or
checkpoint it in WAL mode. It may be used from any thread, but never from two at a time.
"""

import errno
import os
import random
import shutil
import sqlite3
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from itertools import chain
from pathlib import Path
from typing import Any, NamedTuple

from sqlite_utils import Migrations

from vard_http.files import fsync_directory
from vard_http.storage import files, schema
from vard_http.storage.errors import (
    StorageError,
    StorageFailed,
    StorageFull,
    damaged,
    explain,
    is_full,
)

PAGE_SIZE = 4096
CHECKPOINT_PAGES = range(400, 800)
"""A checkpoint comes after so many WAL pages: 2.5 MB, 10 ms on a disk that takes 250 MB a second.

Writes wait for it, so more pages make a longer tail. The number is drawn anew each time, so that
not all members, whose logs grow alike, stand still together.
"""

WAL_LIMIT_BYTES = 16 << 20
"""To this size a WAL that a large transaction has made longer is cut when it begins anew."""

_ROWS_PER_INSERT = 64

_SETTINGS: Sequence[tuple[str, str, object]] = (
    # Exclusive before WAL: the index of the WAL is then in memory, and there is no -shm file.
    ("locking_mode", "EXCLUSIVE", "exclusive"),
    ("journal_mode", "WAL", "wal"),
    ("synchronous", "FULL", 2),
    # The limit of pages would run a checkpoint inside an unlucky commit.
    ("wal_autocheckpoint", "0", 0),
    ("journal_size_limit", str(WAL_LIMIT_BYTES), WAL_LIMIT_BYTES),
    # Zeroing freed pages, a default of some distributions, makes compaction write what it drops.
    ("secure_delete", "OFF", 0),
    ("cell_size_check", "ON", 1),
    # Only the data directory may be writable. No statement sorts, and a statement's journal is
    # no larger than the slice that it writes.
    ("temp_store", "MEMORY", 2),
)


class FreeSpace(NamedTuple):
    """Bytes that can be written without taking more of the disk.

    `pages` are free inside the database. `log` is what the write-ahead log has to itself, less what
    its next checkpoint will make the database grow by; it may be negative.
    """

    pages: int
    log: int


def _file_size(path: Path) -> int:
    try:
        return path.stat().st_size
    except FileNotFoundError:  # another thread's `defragment` removes the WAL for a moment
        return 0


def _connect(path: Path) -> sqlite3.Connection:
    uri = f"{path.absolute().as_uri()}?mode=rw"
    return sqlite3.connect(uri, uri=True, isolation_level=None, check_same_thread=False, timeout=0)


def _draft_path(path: Path) -> Path:
    """Where a database is built before it is renamed to `path`."""
    return path.with_name(path.name + ".new")


def _remove_draft(path: Path) -> None:
    draft = _draft_path(path)
    for suffix in ("-journal", "-wal", ""):
        draft.with_name(draft.name + suffix).unlink(missing_ok=True)


def create(
    path: Path, migrations: Migrations, rows: Sequence[tuple[str, tuple[object, ...]]]
) -> None:
    """Make the database with `rows`, pairs of INSERT and parameters, whole or not at all.

    It is built under another name, so that a file called `path` is always complete; what a crash
    left of an earlier attempt is removed.
    """
    draft = _draft_path(path)
    _remove_draft(path)
    draft.touch(mode=0o600)
    try:
        with closing(_connect(draft)) as connection:
            connection.execute("PRAGMA synchronous=FULL")
            connection.execute(f"PRAGMA page_size={PAGE_SIZE}")
            connection.execute(f"PRAGMA application_id={schema.APPLICATION_ID}")
            schema.migrate(connection, migrations)
            for sql, parameters in rows:
                connection.execute(sql, parameters)
    except sqlite3.Error as error:
        raise StorageFailed(explain(error, draft)) from error
    os.rename(draft, path)
    fsync_directory(path.parent)


def insert_rows(
    connection: sqlite3.Connection, table: str, rows: Sequence[Sequence[object]]
) -> None:
    """Insert whole rows, many with one statement.

    Between statements this thread has to get the interpreter back from the event loop's.
    """
    for start in range(0, len(rows), _ROWS_PER_INSERT):
        some = rows[start : start + _ROWS_PER_INSERT]
        places = ", ".join([f"({', '.join('?' * len(some[0]))})"] * len(some))
        connection.execute(f"INSERT INTO {table} VALUES {places}", [*chain.from_iterable(some)])


class Database:
    """An open database of the latest schema.

    A write that finds no room raises StorageFull and may be repeated. Any other failure of a write
    is final: see StorageFailed.
    """

    def __init__(self, path: Path, migrations: Migrations) -> None:
        """Raises StorageError if the file is damaged, foreign, newer, or open elsewhere."""
        self.path = path
        self._failure: str | None = None
        self._undo: list[Callable[[], object]] = []
        self._wal_pages = 0
        self._may_be_full = True
        """Whether no checkpoint has succeeded since the start, or since a write found no room."""
        self._checkpoint_pages = random.choice(CHECKPOINT_PAGES)
        files.check_files(path)
        self._connection = _connect(path)
        try:
            self._configure()
            self._check(migrations)
            _remove_draft(path)  # a crash during `defragment` leaves one
            with suppress(StorageFull):  # the database can be read, and the checkpoint stays due
                self.checkpoint()
        except sqlite3.Error as error:
            self._connection.close()
            raise StorageError(explain(error, path)) from error
        except (LookupError, UnicodeError) as error:
            # How sqlite3 and sqlite-utils take names of tables and columns that are not right.
            self._connection.close()
            raise damaged(path, f"its schema is unreadable ({error})") from error
        except BaseException:
            self._connection.close()
            raise

    def _configure(self) -> None:
        for name, value, expected in _SETTINGS:
            self._connection.execute(f"PRAGMA {name}={value}").fetchall()
            if (found := self.setting(name)) != expected:
                raise StorageError(
                    f"{self.path}: SQLite {sqlite3.sqlite_version} does not take "
                    f"{name}={value} here (it stays {found}); use a local file system"
                )

    def _check(self, migrations: Migrations) -> None:
        # Milliseconds for a log of 100,000 entries, and the only check of the list of free pages.
        if (report := self.query("PRAGMA quick_check(1)")) != [("ok",)]:
            raise damaged(self.path, " ".join(str(report[0][0]).split()))
        # A crash may have come right after a checkpoint. From here on any close merges the WAL, and
        # the main file would ask for it ever after.
        with suppress(StorageFull):
            self._set_mark(files.AT_REST)
        if schema.check_version(self._connection, self.path, migrations):
            schema.migrate(self._connection, migrations)
        schema.check_tables(self._connection, self.path, migrations)

    def setting(self, name: str) -> object:
        """The value of a PRAGMA."""
        return self.query(f"PRAGMA {name}")[0][0]

    def query(self, sql: str, parameters: Sequence[object] = ()) -> list[tuple[Any, ...]]:
        """All rows at once: a cursor left open would keep a checkpoint from finishing."""
        try:
            return self._connection.execute(sql, parameters).fetchall()
        except sqlite3.Error as error:
            # Within a transaction a read may have to write modified pages out of the cache.
            kind = StorageFull if is_full(error) else StorageError
            raise kind(explain(error, self.path)) from error

    @contextmanager
    def transaction(self, size: int = 0) -> Iterator[sqlite3.Connection]:
        """One durable transaction that writes about `size` bytes.

        Raises StorageFull or StorageFailed if it cannot be committed. Any other exception rolls it
        back and propagates.
        """
        if self._failure is not None:
            raise StorageFailed(self._failure)
        connection = self._connection
        try:
            connection.execute("BEGIN IMMEDIATE")
            try:
                yield connection
                connection.execute("COMMIT")
            except BaseException:
                while self._undo:
                    self._undo.pop()()
                if connection.in_transaction:
                    connection.execute("ROLLBACK")
                raise
        except sqlite3.Error as error:
            raise self._write_error(error) from error
        self._undo = []
        self.count_written(size)

    def on_rollback(self, undo: Callable[[], object]) -> None:
        """Call `undo` if the open transaction is rolled back; the last one registered runs first.

        This keeps state in memory in step with the tables.
        """
        self._undo.append(undo)

    def write(self, sql: str, parameters: Sequence[object], size: int) -> None:
        """A transaction of one statement, for the hot path: without BEGIN and COMMIT around it."""
        if self._failure is not None:
            raise StorageFailed(self._failure)
        try:
            self._connection.execute(sql, parameters)
        except sqlite3.Error as error:
            raise self._write_error(error) from error
        self.count_written(size)

    def count_written(self, size: int) -> None:
        """Note that about `size` bytes were written."""
        # A small row mostly fits into the last page; a larger one makes new pages, and with them
        # their parent and the file's first page change.
        self._wal_pages += 1 if size < 700 else 3 + size // (PAGE_SIZE - 64)

    def _write_error(self, error: sqlite3.Error) -> StorageError:
        message = explain(error, self.path)
        if not is_full(error):
            return self._fail(message)
        self._may_be_full = True
        return StorageFull(message)

    def _fail(self, message: str) -> StorageFailed:
        self._failure = message
        return StorageFailed(message)

    @property
    def file_bytes(self) -> int:
        """The size of the main file and of the WAL."""
        return _file_size(self.path) + _file_size(files.wal_path(self.path))

    def space(self) -> FreeSpace:
        """What the files have room for without growing."""
        page_count, free_pages = self.setting("page_count"), self.setting("freelist_count")
        assert isinstance(page_count, int)
        assert isinstance(free_pages, int)
        growth = max(0, page_count * PAGE_SIZE - _file_size(self.path))
        wal = min(_file_size(files.wal_path(self.path)), WAL_LIMIT_BYTES)
        return FreeSpace(free_pages * PAGE_SIZE, wal - growth)

    @property
    def checkpoint_due(self) -> bool:
        return self._wal_pages >= self._checkpoint_pages

    def checkpoint(self, mode: str = "PASSIVE") -> int:
        """Bring the WAL's pages into the main file; returns how many frames the WAL had.

        The main file is marked as incomplete without its WAL for as long as it is in use. Raises
        StorageFull if the main file cannot grow; the WAL then keeps all its pages.
        """
        self._wal_pages = self._checkpoint_pages  # it stays due if it fails
        if self._may_be_full:
            # The WAL might take the mark, but not the transaction that clears it: whoever merged
            # it then would leave a file that is refused. A merged WAL is reused from its start.
            self._merge_wal(mode)
        try:
            self._set_mark(files.IN_USE)
        except StorageFull:
            self._merge_wal(mode)
            self._set_mark(files.IN_USE)
        try:
            frames = self._merge_wal(mode)
        except StorageFull:
            self._set_mark(files.AT_REST)
            raise
        self._set_mark(files.AT_REST)
        self._may_be_full = False
        self._wal_pages = 1  # the mark
        self._checkpoint_pages = random.choice(CHECKPOINT_PAGES)
        return frames

    def _merge_wal(self, mode: str) -> int:
        try:
            rows = self._connection.execute(f"PRAGMA wal_checkpoint({mode})").fetchall()
        except sqlite3.Error as error:
            raise self._write_error(error) from error
        busy, frames, done = rows[0]
        if busy or frames != done:
            raise self._fail(f"{self.path}: only {done} of {frames} pages were checkpointed")
        return int(frames)

    def defragment(self) -> None:
        """Replace the file by a copy of its rows: no free page and no deleted byte is left.

        The copy is made in the data directory and needs room for the rows in use. If it cannot be
        made, this raises StorageFull or StorageError, and the database stays as it was. After a
        crash the old file or the new one is there, whole.
        """
        self.checkpoint()
        try:
            draft = self._copy()
            self._merge_wal("TRUNCATE")
        except BaseException:
            with suppress(OSError):
                _remove_draft(self.path)
            raise
        try:
            self._connection.close()
            # The old file's WAL must be gone for good before the new file could meet it.
            fsync_directory(self.path.parent)
            os.rename(draft, self.path)
            fsync_directory(self.path.parent)
            self._connection = _connect(self.path)
            self._configure()
        except (OSError, sqlite3.Error, StorageError) as error:
            raise self._fail(f"{self.path} was not replaced by its copy: {error}") from error
        with suppress(StorageFull):
            self.checkpoint()

    def require_space_for_copy(self) -> None:
        """Raises StorageFull if the disk has no room for the copy that `defragment` makes."""
        needed = _file_size(self.path) - self.space().pages
        if (free := shutil.disk_usage(self.path.parent).free) < needed:
            raise StorageFull(
                self._copy_failure_message(f"it needs {needed} bytes, and {free} are free")
            )

    def _copy_failure_message(self, cause: object) -> str:
        return f"no defragmented copy of {self.path} can be made: {cause}"

    def _copy(self) -> Path:
        """Write a durable copy of the database, ready to be opened without a write."""
        draft = _draft_path(self.path)
        try:
            _remove_draft(self.path)
            # A copy that cannot fit would fill the disk for everybody before it fails.
            self.require_space_for_copy()
            draft.touch(mode=0o600)
            # A plain VACUUM would build its copy in a temporary directory, or in memory.
            self._connection.execute("VACUUM INTO ?", (draft.absolute().as_uri(),))
            with closing(_connect(draft)) as copy:
                copy.execute("PRAGMA locking_mode=EXCLUSIVE").fetchall()
                copy.execute("PRAGMA journal_mode=WAL").fetchall()
            with draft.open("rb") as file:
                os.fsync(file.fileno())
        except (OSError, sqlite3.Error) as error:
            full = error.errno == errno.ENOSPC if isinstance(error, OSError) else is_full(error)
            kind = StorageFull if full else StorageError
            raise kind(self._copy_failure_message(error)) from error
        return draft

    def _set_mark(self, value: int) -> None:
        with self.transaction() as connection:
            connection.execute(f"PRAGMA user_version={value}")

    def close(self) -> None:
        """Leave one file without a WAL, unless a write has failed or the disk is full.

        It may be called twice.
        """
        full = False
        try:
            if self._failure is None:
                self._set_mark(files.AT_REST)
                self._merge_wal("TRUNCATE")
        except StorageFull:
            full = True
        finally:
            self._connection.close()
            self._failure = f"{self.path} is closed"
        if full:
            files.mark_merged(self.path)
