"""Owns the SQLite database: its settings, transactions, checkpoints and free space.

Only one connection ever writes or checkpoints, because SQLite before 3.51.3 can corrupt a file when
two do so in WAL mode. Any thread may use that connection, but never two at a time. `Database.read`
goes through other connections, which only read (read_pool.py).

No write starts before the main file is marked as incomplete without its write-ahead log (WAL), so
that files.py detects a lost WAL. Each checkpoint removes the mark (mark.py).
"""

import os
import shutil
import sqlite3
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

from vard_http._storage import files, schema_script
from vard_http._storage.drafts import PAGE_SIZE, draft_path, remove_draft, try_remove_draft
from vard_http._storage.errors import (
    StorageError,
    StorageFailed,
    StorageFull,
    StorageGone,
    as_fatal,
    damaged,
    is_full,
    translate,
)
from vard_http._storage.legacy import auto_vacuum
from vard_http._storage.mark import Mark
from vard_http._storage.read_pool import ReadPool
from vard_http._storage.sql import (
    BUSY_TIMEOUT_MS,
    connect,
    connect_for_reading,
    connect_to_immutable,
)
from vard_http._util import clocks, system
from vard_http._util.files import create_file, fsync_directory
from vard_http._util.logger import Logger
from vard_http._util.randomness import rng

if TYPE_CHECKING:
    from sqlite_utils import Migrations

log = Logger("storage")

CHECKPOINT_PAGES = range(400, 800)
"""A checkpoint is due after this many WAL pages: about 2.5 MB, or 10 ms at 250 MB per second.

Writes wait for a checkpoint, so more pages mean a higher tail latency. The number is drawn at
random each time, because the members' logs grow alike and they should not all stall together.
"""

MIN_COMMITS_PER_CHECKPOINT = 16
MAX_CHECKPOINT_PAGES = 2400
"""Until the WAL has this many pages, a checkpoint also waits for MIN_COMMITS_PER_CHECKPOINT.

Otherwise every commit of large values would pay for the five fsyncs of a checkpoint.
"""

_SLOW_SYNCS_SECONDS = 0.1
_MAX_SLOW_DISK_FACTOR = 7
"""That limit grows in proportion if the last three syncs of a checkpoint take longer than this.

With syncs of 300 ms, checkpoints would otherwise take most of the time under large writes.
"""

WAL_LIMIT_BYTES = 16 << 20
"""A WAL that a large transaction has grown is truncated to this size when it restarts."""

FULL_CHECK_BYTES = 256 << 20
"""A member's start checks every page of a file up to this size."""

_BULK_TABLES = ("value", "row_batch", "index_segment")
"""In a larger file it skips these tables, which are checked as they are read and by the scrub."""

_STATISTICS_TABLES = "SELECT name FROM sqlite_master WHERE name GLOB 'sqlite_stat[1-4]'"

_MAX_MERGE_ATTEMPTS = 1000
"""A checkpoint is repeated if a read has blocked it, which one read can do only once."""

_PAGES_CHANGED_PER_MOVE = 2
"""Moving a page to shrink the file writes the page itself and the one that points to it."""

# These three numbers estimate how many WAL pages a write takes; see `count_written`.
_SMALL_WRITE_BYTES = 700
_LARGE_WRITE_EXTRA_PAGES = 3
_PAGE_PAYLOAD_BYTES = PAGE_SIZE - 64

# Each row has a PRAGMA, the value to set, and the value that SQLite then has to report.
_SETTINGS: Sequence[tuple[str, str, object]] = (
    ("journal_mode", "WAL", "wal"),
    ("synchronous", "FULL", 2),
    # An automatic checkpoint would run inside whichever commit reaches the limit, and delay it.
    ("wal_autocheckpoint", "0", 0),
    ("journal_size_limit", str(WAL_LIMIT_BYTES), WAL_LIMIT_BYTES),
    # Some distributions zero freed pages by default, which makes compaction rewrite all it drops.
    ("secure_delete", "OFF", 0),
    ("cell_size_check", "ON", 1),
    # The data directory may be the only writable one. No statement sorts, and a statement's journal
    # is no larger than the slice that it writes, so memory is enough.
    ("temp_store", "MEMORY", 2),
)


class FreeSpace(NamedTuple):
    """Reports how many bytes can be written without using more disk space.

    `pages` is the size of the database's free pages. `log` is the space that the WAL already
    occupies, minus what its next checkpoint will add to the main file. It may be negative.
    """

    pages: int
    log: int

    @property
    def page_count(self) -> int:
        """Returns the number of free pages."""
        return self.pages // PAGE_SIZE


def _file_size(path: Path) -> int:
    try:
        return path.stat().st_size
    except FileNotFoundError:
        # `rewrite`, running in another thread, removes the WAL for a moment.
        return 0


def _update_tables(
    connection: sqlite3.Connection, path: Path, migrations: Migrations | None
) -> None:
    """Applies the pending `migrations`, and checks the tables. Raises StorageError."""
    if migrations is None and schema_script.matches(connection):
        return
    from vard_http._storage import schema

    migrations = migrations or schema.MIGRATIONS
    if schema.check_version(connection, path, migrations):
        schema.migrate(connection, migrations)
    schema.check_tables(connection, path, migrations)


class Database:
    """Wraps the connection to a database that has been checked and migrated to the latest schema.

    A write on a full disk raises StorageFull and may be retried. Any other write failure is
    permanent; see StorageFailed.
    """

    def __init__(
        self,
        path: Path,
        migrations: Migrations | None,
        *,
        quick: bool = False,
        is_new: bool = False,
        check_content: files.ContentCheck | None = None,
    ) -> None:
        """Opens the file. Raises StorageError if it is damaged, foreign, newer, or already open.

        If it `is_new`, this process has just written it, and its pages are not checked.
        """
        self.path = path
        self.is_discarded = False
        """True once nothing needs a file that is not the member's current one (other_files.py)."""
        self.is_gone = False
        """True while checkpoints raise StorageGone."""
        self.synced_at = 0.0
        """A commit or a checkpoint last ended at this monotonic() time. Any thread may read it."""
        self.slow_disk_factor = 1.0
        """Work is done in this many times larger steps, to save syncs on a slow disk."""
        self._failure: StorageFailed | None = None
        self._undo: list[Callable[[], object]] = []
        self._after_commit: list[Callable[[], object]] = []
        self._wal_pages = 0
        self._commits = 0
        """Counts the commits since the last checkpoint."""
        self._is_marked = False
        self._checkpoint_pages = rng.choice(CHECKPOINT_PAGES)
        self._readers = ReadPool(partial(connect_for_reading, path))
        files.check_files(path, check_content)
        skips_bulk = quick and _file_size(path) > FULL_CHECK_BYTES
        if not (skips_bulk or is_new):
            files.prefetch(path)
        try:
            self._connect()
        except sqlite3.Error as error:
            raise translate(error, path) from error
        try:
            self._configure()
            if not is_new:
                self._check_pages(skips_bulk)
            with suppress(StorageFull):
                self._prepare_write()
            _update_tables(self._connection, path, migrations)
            self._drop_statistics()
            self._wait_for_locks()
            # A crash during `rewrite` or the transfer of a snapshot leaves a draft behind.
            remove_draft(path)
            if not self.setting("auto_vacuum"):
                self._enable_auto_vacuum()
            # On a full disk the database is still readable, and the checkpoint stays due.
            with suppress(StorageFull):
                self.checkpoint()
            self._readers.connect_all()
        except sqlite3.Error as error:
            self._readers.close()
            self._disconnect()
            raise translate(error, path) from error
        except (LookupError, TypeError, UnicodeError) as error:
            # sqlite3 and sqlite-utils raise these for corrupt names and definitions of tables.
            self._disconnect()
            raise damaged(path, f"its schema is unreadable ({error})") from error
        except BaseException:
            self._disconnect()
            raise

    def _connect(self) -> None:
        self._mark = Mark(self.path)
        self._connection = connect(self.path)

    def _disconnect(self) -> None:
        """Closes the writing connection. SQLite merges and deletes the WAL, if the disk lets it."""
        self._connection.close()
        try:
            self._mark.close()
        except OSError as error:
            raise self._fail(translate(error, self.path)) from error

    def _configure(self) -> None:
        for name, value, expected in _SETTINGS:
            self._connection.execute(f"PRAGMA {name}={value}").fetchall()
            actual = self.setting(name)
            if actual != expected:
                raise StorageError(
                    f"{self.path}: SQLite {sqlite3.sqlite_version} does not accept "
                    f"{name}={value} here (it stays {actual}); use a local file system"
                )

    def _wait_for_locks(self) -> None:
        """Sets the busy timeout. Until the file has been checked, a lock means another program."""
        self._connection.execute(f"PRAGMA busy_timeout={BUSY_TIMEOUT_MS}").fetchall()

    def _reconnect(self) -> None:
        self._connect()
        self._configure()
        self._wait_for_locks()
        with suppress(StorageFull):
            self._prepare_write()

    def _check_pages(self, skips_bulk: bool) -> None:
        # The argument is a limit on errors, or a table. The whole file and sqlite_master each
        # include the list of free pages, which nothing else checks.
        arguments = ["1"]
        if skips_bulk:
            sql = "SELECT name, quote(name) FROM sqlite_master WHERE type = 'table'"
            tables = (quoted for name, quoted in self.query(sql) if name not in _BULK_TABLES)
            arguments = ["sqlite_master", *tables]
        for argument in arguments:
            report = self.query(f"PRAGMA quick_check({argument})")
            if report != [("ok",)]:
                first_error = str(report[0][0]).splitlines()[:2]
                raise damaged(self.path, " ".join(first_error))

    def _drop_statistics(self) -> None:
        """Drops the tables that ANALYZE has added, unless the disk is full.

        Their counts are soon outdated and could make SQLite scan a table.
        """
        for (name,) in self.query(_STATISTICS_TABLES):
            with suppress(StorageFull), self.transaction() as connection:
                connection.execute(f"DROP TABLE {name}")

    def _enable_auto_vacuum(self) -> None:
        """Converts a file of version 0.6 or older, so that `vacuum` can shrink it.

        On a full disk the file stays as it is, and the next start tries again.
        """
        try:
            self._prepare_write()
            self._merge_wal("TRUNCATE")
        except StorageFull:
            return
        self._disconnect()
        with suppress(StorageFull):
            auto_vacuum.enable(self.path, files.wal_path(draft_path(self.path)))
        self._reconnect()

    def setting(self, name: str) -> object:
        """Returns the value of a PRAGMA."""
        return self.query(f"PRAGMA {name}")[0][0]

    def query(self, sql: str, parameters: Sequence[object] = ()) -> list[tuple[Any, ...]]:
        """Returns all rows of a query, because an open cursor would block checkpoints."""
        try:
            return self._connection.execute(sql, parameters).fetchall()
        except sqlite3.Error as error:
            # Within a transaction, a read may have to write modified pages out of the cache.
            raise translate(error, self.path) from error

    def read(self, sql: str, parameters: Sequence[object] = ()) -> list[tuple[Any, ...]]:
        """Works like `query` on what is committed. Any thread may call it, even during a write."""
        try:
            return self._readers.query(sql, parameters)
        except sqlite3.Error as error:
            raise translate(error, self.path) from error

    @contextmanager
    def transaction(self, size: int = 0) -> Iterator[sqlite3.Connection]:
        """Runs one durable transaction that writes about `size` bytes.

        Raises StorageFull or StorageFailed if it cannot be committed. Any other exception rolls it
        back and propagates.
        """
        self._prepare_write()
        connection = self._connection
        try:
            connection.execute("BEGIN IMMEDIATE")
            try:
                yield connection
                connection.execute("COMMIT")
            except BaseException:
                self._after_commit = []
                while self._undo:
                    undo = self._undo.pop()
                    undo()
                # After some errors SQLite has already rolled back.
                if connection.in_transaction:
                    connection.execute("ROLLBACK")
                raise
        except sqlite3.Error as error:
            raise self._write_error(error) from error
        self._undo = []
        while self._after_commit:
            self._after_commit.pop()()
        self._commits += 1
        self.synced_at = clocks.monotonic()
        self.count_written(size)

    def _prepare_write(self) -> None:
        """Marks the main file if necessary. Raises StorageFull or StorageFailed."""
        self._require_no_failure()
        if self._is_marked:
            return
        started = clocks.monotonic()
        try:
            # The mark needs a transaction in the WAL. This one always writes the first page, and
            # also clears the mark of earlier versions.
            self._connection.execute("PRAGMA user_version=0")
        except sqlite3.Error as error:
            raise self._write_error(error) from error
        self.synced_at = clocks.monotonic()
        try:
            self._mark.set()
        except OSError as error:
            raise self._fail(translate(error, self.path)) from error
        self._is_marked = True
        self.synced_at = clocks.monotonic()
        slowness = (self.synced_at - started) / _SLOW_SYNCS_SECONDS
        self.slow_disk_factor = min(max(1.0, slowness), _MAX_SLOW_DISK_FACTOR)

    def on_rollback(self, undo: Callable[[], object]) -> None:
        """Registers `undo` to run if the open transaction rolls back. The latest one runs first.

        This keeps state in memory consistent with the tables.
        """
        self._undo.append(undo)

    def on_commit(self, then: Callable[[], object]) -> None:
        """Registers `then` to run once `read` sees what the open transaction has written."""
        self._after_commit.append(then)

    def write(self, sql: str, parameters: Sequence[object], size: int) -> None:
        """Commits a single statement. It saves the hot path a BEGIN and a COMMIT."""
        self._prepare_write()
        try:
            self._connection.execute(sql, parameters)
        except sqlite3.Error as error:
            raise self._write_error(error) from error
        self._commits += 1
        self.synced_at = clocks.monotonic()
        self.count_written(size)

    def count_written(self, size: int) -> None:
        """Adds a write of about `size` bytes to the estimate that makes a checkpoint due."""
        if size < _SMALL_WRITE_BYTES:
            # A small row typically fits into the table's last page.
            self._wal_pages += 1
        else:
            # A larger row allocates pages, which also changes their parent and the first page.
            self._wal_pages += _LARGE_WRITE_EXTRA_PAGES + size // _PAGE_PAYLOAD_BYTES

    def count_rows_written(self, sizes: Sequence[int]) -> None:
        """Works like `count_written` for table rows of these sizes, inserted side by side."""
        if sizes:
            self.count_written(sum(sizes))

    def count_pages(self, count: int) -> None:
        """Works like `count_written` for a change of about `count` pages."""
        self._wal_pages += count

    def _write_error(self, error: sqlite3.Error) -> StorageError:
        """Returns the exception for a failed write. Any cause but a full disk is permanent."""
        cause = translate(error, self.path)
        return cause if is_full(error) else self._fail(cause)

    def _require_no_failure(self) -> None:
        if self._failure is not None:
            raise as_fatal(self._failure)

    def _fail(self, cause: StorageError) -> StorageFailed:
        """Makes all further writes fail, and returns the exception for this one."""
        self._failure = as_fatal(cause)
        return as_fatal(cause)  # The stored one must not keep a traceback's frames alive.

    @property
    def file_bytes(self) -> int:
        """Returns the combined size of the main file and the WAL."""
        return _file_size(self.path) + _file_size(files.wal_path(self.path))

    def free_disk_bytes(self) -> int:
        """Returns the free space of the file system, or 0 if that is unknown."""
        with suppress(OSError):
            stats = os.fstatvfs(self._mark.descriptor)
            return stats.f_bavail * stats.f_frsize
        return 0

    def space(self) -> FreeSpace:
        """Returns how much can be written without growing the files."""
        page_count = self.setting("page_count")
        free_pages = self.setting("freelist_count")
        assert isinstance(page_count, int)
        assert isinstance(free_pages, int)
        growth = max(0, page_count * PAGE_SIZE - _file_size(self.path))
        wal_bytes = min(_file_size(files.wal_path(self.path)), WAL_LIMIT_BYTES)
        return FreeSpace(free_pages * PAGE_SIZE, wal_bytes - growth)

    @property
    def checkpoint_due(self) -> bool:
        if self._wal_pages >= MAX_CHECKPOINT_PAGES * self.slow_disk_factor:
            return True
        has_enough_commits = self._commits >= MIN_COMMITS_PER_CHECKPOINT
        return has_enough_commits and self._wal_pages >= self._checkpoint_pages

    def inspect_files(self) -> None:
        """Makes a checkpoint due if another program has changed the files, to deal with that."""
        mark = self._mark
        if mark.is_main_gone() or mark.is_wal_gone() or self._is_overwritten():
            self._wal_pages = MAX_CHECKPOINT_PAGES * _MAX_SLOW_DISK_FACTOR

    def _is_overwritten(self) -> bool:
        return self._is_marked and self._mark.is_overwritten()

    def _require_own_files(self) -> None:
        """Raises StorageGone or StorageFailed unless the next start would find what is written."""
        self._require_no_failure()
        if self._is_overwritten():
            cause = "another program has overwritten it or its WAL while the member ran"
            raise self._fail(damaged(self.path, cause))
        self.is_gone = self._mark.is_main_gone()
        if self.is_gone:
            raise StorageGone(f"{self.path} was deleted, moved or replaced while the member ran")

    def _replace_lost_wal(self) -> None:
        """Creates a new WAL, after the open one has been merged."""
        # `rm -r` may have reached the main file meanwhile, and closing it would end the last copy.
        self._require_own_files()
        with self._without_wal("opened again"):
            self._reopen()
        log.warning(
            "the write-ahead log was deleted or replaced; its writes were saved from the open file",
            path=str(files.wal_path(self.path)),
        )

    def checkpoint(self) -> int:
        """Merges the WAL into the main file and returns the number of frames that the WAL had.

        Raises StorageFull if the main file cannot grow; the WAL then keeps its pages. Raises
        StorageGone if that file is no longer in the directory.
        """
        return self._checkpoint("PASSIVE")

    def truncate_wal(self) -> None:
        """Works like `checkpoint`, and also returns the WAL's space to the file system."""
        self._checkpoint("TRUNCATE")

    def _checkpoint(self, mode: str) -> int:
        # The checkpoint stays due if it fails.
        self._wal_pages = MAX_CHECKPOINT_PAGES * _MAX_SLOW_DISK_FACTOR
        self._require_own_files()
        frames = self._merge_wal(mode)
        if self._mark.is_wal_gone():
            self._replace_lost_wal()
        self._prepare_write()
        self._wal_pages = 1
        self._commits = 0
        self._checkpoint_pages = rng.choice(CHECKPOINT_PAGES)
        return frames

    def _merge_wal(self, mode: str) -> int:
        self._require_no_failure()
        self._is_marked = False
        # A read that began before the last commit would make the merge skip pages.
        self._readers.drain()
        for _ in range(_MAX_MERGE_ATTEMPTS):
            try:
                rows = self._connection.execute(f"PRAGMA wal_checkpoint({mode})").fetchall()
            except sqlite3.Error as error:
                raise self._write_error(error) from error
            # A read that began before the end of the merge keeps the next transaction from reusing
            # the WAL from its start.
            self._readers.drain()
            busy, frames, merged = rows[0]
            if not busy and frames == merged:
                self.synced_at = clocks.monotonic()
                return int(frames)
        message = f"{self.path}: only {merged} of {frames} pages were checkpointed"
        raise self._fail(StorageError(message))

    def vacuum(self, pages: int) -> bool:
        """Removes up to `pages` free pages from the database, and returns whether more remain.

        SQLite moves pages from the end of the file into free ones. The file shrinks with the next
        checkpoint.
        """
        self._prepare_write()
        if not (self.space().pages and self.setting("auto_vacuum")):
            return False
        try:
            # The PRAGMA returns a row for each page. A script runs it to its end without the GIL.
            self._connection.executescript(f"PRAGMA incremental_vacuum({pages})")
        except sqlite3.Error as error:
            raise self._write_error(error) from error
        self.count_pages(pages * _PAGES_CHANGED_PER_MOVE)
        # Background work should rather pay for more checkpoints than delay clients with a long one.
        self._commits += MIN_COMMITS_PER_CHECKPOINT
        return self.space().pages > 0

    def rewrite(self) -> None:
        """Replaces the file with a copy of its rows, which has no trace of deleted data.

        The copy is made in the data directory and needs space for the rows in use. If it cannot be
        made, this raises StorageFull or StorageError, and the database is unchanged. A crash leaves
        either the complete old file or the complete new one.
        """
        self.checkpoint()
        try:
            draft = self._copy()
            self._prepare_successor(draft)
        except BaseException:
            try_remove_draft(self.path)
            raise
        with self._without_wal("replaced by its copy"):
            self._rename(draft)
            self._reopen()

    def replace_by(self, draft: Path) -> Database:
        """Gives this file's name to the durable `draft`, and returns that as an open database.

        This object can then only `read`, and still sees the former file. After StorageFull nothing
        has changed. A crash leaves either the complete old file or the complete new one.
        """
        self._require_own_files()
        self._prepare_successor(draft)
        with self._without_wal("replaced by the leader's snapshot"):
            # An ordinary connection would open the successor's WAL by its name, and delete it.
            self._readers.connect = partial(connect_to_immutable, self.path)
            self._readers.connect_all()
            self._failure = StorageFailed(f"{self.path} was replaced")
            self._rename(draft)
        try:
            return Database(self.path, None, is_new=True)
        except OSError as error:
            raise self._fail(translate(error, self.path)) from error
        except StorageError as error:
            raise self._fail(error) from error

    def _prepare_successor(self, draft: Path) -> None:
        """Does all writes that replacing the file needs. Raises StorageFull or StorageFailed."""
        self._merge_wal("TRUNCATE")
        try:
            files.make_successor(draft, self._mark.descriptor)
        except OSError as error:
            # Unlike other syncs, this one may be repeated: all that it covers is written again.
            cause = translate(error, draft)
            raise (cause if is_full(error) else self._fail(cause)) from error

    @contextmanager
    def _without_wal(self, step: str) -> Iterator[None]:
        """Closes the merged file and deletes its WAL. Reads wait, and every error is permanent."""
        try:
            with self._readers.disconnected():
                self._disconnect()
                # The old WAL must be durably gone, or SQLite could apply it to a new file.
                files.wal_path(self.path).unlink(missing_ok=True)
                fsync_directory(self.path.parent)
                yield
        except (OSError, sqlite3.Error, StorageError) as error:
            raise self._fail(StorageError(f"{self.path} was not {step}: {error}")) from error

    def _rename(self, draft: Path) -> None:
        os.rename(draft, self.path)
        fsync_directory(self.path.parent)

    def _reopen(self) -> None:
        self._reconnect()
        self._readers.connect_all()

    def require_space_for_copy(self) -> None:
        """Raises StorageFull if the disk has no space for the copy that `rewrite` makes."""
        needed = _file_size(self.path) - self.space().pages
        free = shutil.disk_usage(self.path.parent).free
        if free < needed:
            cause = f"it needs {needed} bytes, and {free} are free"
            raise StorageFull(self._copy_failure_message(cause))

    def _copy_failure_message(self, cause: object) -> str:
        return f"no clean copy of {self.path} can be made: {cause}"

    def _copy(self) -> Path:
        """Writes a durable copy of the database."""
        draft = draft_path(self.path)
        try:
            remove_draft(self.path)
            # A copy that cannot fit would fill the disk for other programs before it fails.
            self.require_space_for_copy()
            create_file(draft)
            # A plain VACUUM would build its copy in a temporary directory, or in memory.
            self._connection.execute("VACUUM INTO ?", (draft.absolute().as_uri(),))
            with draft.open("rb") as file:
                system.fsync(file.fileno())
        except (OSError, sqlite3.Error) as error:
            error_type = StorageFull if is_full(error) else StorageError
            raise error_type(self._copy_failure_message(error)) from error
        return draft

    def close(self) -> None:
        """Closes the database. Calling it again does nothing.

        It leaves a single file without a WAL, unless a write has failed or the disk is full.
        """
        # The last connection to close merges the WAL, and that must be the one that writes.
        self._readers.close()
        is_merged = False
        try:
            # SQLite's own merge would not report an error.
            if self._failure is None:
                with suppress(StorageFull):
                    self._merge_wal("TRUNCATE")
                    is_merged = not self._mark.is_main_gone()
        finally:
            self._failure = StorageFailed(f"{self.path} is closed")
            self._disconnect()
        if is_merged:
            self._outdate_wal()

    def _outdate_wal(self) -> None:
        """Lets a later start tell that a copy of this run's WAL is older than the closed file."""
        try:
            # If a power cut brought the WAL back, earlier versions would reject it as too old.
            fsync_directory(self.path.parent)
            files.advance_change_counter(self.path)
        except OSError as error:
            if not is_full(error):
                raise self._fail(translate(error, self.path)) from error
