"""Reads the directory of a stopped member without changing a byte of it.

Opening a database writes to it: SQLite merges the WAL, an earlier version's tables are converted,
and a replay of the log stores rows. All of that happens to a copy.
"""

import shutil
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

from vard_http._storage.commit_record import COMMIT_RECORD
from vard_http._storage.errors import StorageError, StorageFull, is_full, unusable
from vard_http._storage.files import wal_path
from vard_http._storage.lock import locked_for_reading
from vard_http._storage.opening import open_storage, require_database
from vard_http._storage.storage import Storage
from vard_http._util import system
from vard_http._util.data_directory import DATABASE
from vard_http._util.files import is_present, scratch_directory
from vard_http._util.shell import shell_word


@contextmanager
def open_copy(data_dir: Path, scratch_parent: Path | None) -> Iterator[Storage]:
    """Opens a temporary copy in `scratch_parent`, or in $TMPDIR. Raises StorageError."""
    require_database(data_dir)
    with ExitStack() as stack:
        try:
            scratch = stack.enter_context(scratch_directory(scratch_parent))
        except OSError as error:
            raise _no_copy(data_dir, scratch_parent, error.strerror) from error
        try:
            _copy_files(data_dir, scratch)
            with closing(open_storage(scratch, None)) as storage:
                yield storage
        except StorageFull as error:
            raise _no_copy(data_dir, scratch_parent, "there is not enough space") from error
        except StorageError as error:
            # The copy is about to be deleted, and its faults are those of the original.
            message = str(error).replace(f"{scratch}/", f"{data_dir}/")
            message = message.replace(shell_word(scratch), shell_word(data_dir))
            raise type(error)(message) from error


def _copy_files(data_dir: Path, scratch: Path) -> None:
    main = data_dir / DATABASE
    try:
        with locked_for_reading(data_dir), main.open("rb") as file:
            # This conflicts with SQLite's lock, in case the directory has no lock file.
            system.lock_shared(file.fileno())
            paths = [*filter(is_present, (main, wal_path(main), data_dir / COMMIT_RECORD))]
            # A copy that cannot fit would fill the disk for other programs before it fails.
            if sum(path.stat().st_size for path in paths) > shutil.disk_usage(scratch).free:
                raise StorageFull
            for path in paths:
                shutil.copyfile(path, scratch / path.name)
    except BlockingIOError:
        raise StorageError(f"{main} is in use; stop its member") from None
    except OSError as error:
        raise (StorageFull() if is_full(error) else unusable(data_dir, error)) from error


def _no_copy(data_dir: Path, scratch_parent: Path | None, cause: str | None) -> StorageError:
    remedy = "set TMPDIR" if scratch_parent is None else "write the backup"
    return StorageError(
        f"{data_dir} is read through a temporary copy, which cannot be made in"
        f" {scratch_parent or '$TMPDIR'}: {cause}; {remedy} to a writable directory with space for"
        f" {DATABASE} and its WAL"
    )
