"""Manages one member's files in the directory of scheduled backups (--backup-dir).

A file is named `NAME-ID-TIME.backup`, after the member and the UTC time at which the backup began.
The names are all that the schedule depends on, and let several members share a directory.

Every function here blocks on the disk, so the member calls them in a thread.
"""

import contextlib
import errno
import os
import re
import shutil
import threading
from collections.abc import Iterable
from datetime import UTC, datetime
from pathlib import Path
from typing import Final, NamedTuple

from vard_http.backup.archive import ArchiveReader
from vard_http.backup.errors import TransferError
from vard_http.config.identity import format_id
from vard_http.util.files import fsync_directory
from vard_http.util.logger import Logger

log = Logger("backup")

_TIME_FORMAT: Final = "%Y%m%dT%H%M%S.%fZ"
_SUFFIX: Final = ".backup"
_UNSAFE_IN_NAME: Final = re.compile(r"[^A-Za-z0-9_.-]")
_MAX_NAME_CHARACTERS: Final = 100

SYNC_INTERVAL_BYTES: Final = 16 << 20
"""A backup is synced in steps of this size. One large sync would delay those of the Raft log."""


class BackupFile(NamedTuple):
    """A finished backup. `time` is in seconds since 1970, and `size` in bytes."""

    time: float
    path: Path
    size: int


class Draft:
    """A backup that is being written. Any thread may discard it at any time.

    Where the file system allows it, the file has no name until it is published, so not even a kill
    leaves a part of it behind. Elsewhere, as on NFS, it is written to `partial_path`.
    """

    def __init__(self, partial_path: Path) -> None:
        """Creates the file, which only its owner may read. Raises OSError."""
        self._partial_path = partial_path
        self._unsynced_bytes = 0
        self._lock = threading.Lock()
        """Keeps `discard` from closing the descriptor while another thread uses its number."""
        descriptor = _open_unnamed(partial_path.parent)
        self._is_unnamed = descriptor is not None
        if descriptor is None:
            descriptor = os.open(partial_path, os.O_RDWR | os.O_CREAT | os.O_EXCL, 0o600)
        self._file = os.fdopen(descriptor, "w+b")

    def write(self, parts: Iterable[bytes]) -> None:
        """Appends `parts`. Raises OSError."""
        for part in parts:
            self._unsynced_bytes += self._file.write(part)
        if self._unsynced_bytes >= SYNC_INTERVAL_BYTES:
            self._sync()

    def verify(self) -> None:
        """Syncs the file and reads it back from the disk. Raises TransferError and OSError."""
        self._sync()
        self._file.seek(0)
        ArchiveReader(self._file, "the written backup").check()

    def publish(self, path: Path) -> None:
        """Gives the verified file its final name, durably. Raises OSError."""
        with self._lock:
            source = _descriptor_path(self._file.fileno())
            if self._is_unnamed:
                _link(source, path)
            else:
                self._partial_path.rename(path)
        fsync_directory(path.parent)

    def discard(self) -> None:
        """Closes the file, and deletes it unless it has been published."""
        with self._lock:
            with contextlib.suppress(OSError):  # On a full disk the last buffer cannot be written.
                self._file.close()
            with contextlib.suppress(OSError):  # The next draft deletes it then.
                self._partial_path.unlink()

    def _sync(self) -> None:
        """Syncs the file and drops it from the page cache, which the database needs more."""
        with self._lock:
            self._file.flush()
            os.fsync(self._file.fileno())
            os.posix_fadvise(self._file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        self._unsynced_bytes = 0


def _open_unnamed(directory: Path) -> int | None:
    """Returns a new file without a name in `directory`, or None if that is not possible there."""
    try:
        descriptor = os.open(directory, os.O_RDWR | os.O_TMPFILE, 0o600)
    except OSError:
        return None
    if not _descriptor_path(descriptor).exists():  # Without /proc the file could not get a name.
        os.close(descriptor)
        return None
    return descriptor


def _descriptor_path(descriptor: int) -> Path:
    return Path(f"/proc/self/fd/{descriptor}")


def _link(source: Path, path: Path) -> None:
    """Creates `path` as a hard link to the file that the symbolic link `source` refers to."""
    # Python follows the symbolic link only if it is given a directory descriptor.
    directory = os.open(path.parent, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.link(source, path.name, dst_dir_fd=directory, follow_symlinks=True)
    finally:
        os.close(directory)


class BackupDirectory:
    """Lists, creates and deletes the backups of one member, and no other file."""

    def __init__(self, path: Path, name: str, member_id: int, data_dir: Path) -> None:
        self.path = path
        self._data_dir = data_dir
        safe_name = _UNSAFE_IN_NAME.sub("_", name)[:_MAX_NAME_CHARACTERS]
        self._prefix = f"{safe_name}-{format_id(member_id)}-"
        self._is_intact: dict[BackupFile, bool] = {}
        """Holds the result for each file that this process has read."""

    def newest(self, now: float) -> BackupFile | None:
        """Returns the newest intact backup, which is read once to find that out. Raises OSError.

        Files from after `now` do not count, or a clock that was set back would suspend the backups.
        """
        candidates = (file for file in reversed(self._files()) if file.time <= now)
        return next(filter(self._verify, candidates), None)

    def create_draft(self) -> Draft:
        """Starts a backup, after deleting what a kill has left of the last one. Raises OSError."""
        self.path.mkdir(mode=0o700, parents=True, exist_ok=True)
        partial_path = self.path / f".{self._prefix}draft.partial"
        partial_path.unlink(missing_ok=True)
        return Draft(partial_path)

    def require_space(self, size: int, reserve: int) -> None:
        """Raises OSError if writing `size` bytes would leave the member less than `reserve` bytes.

        That can happen only if the backups are on the same disk as the data directory.
        """
        is_shared = self.path.stat().st_dev == self._data_dir.stat().st_dev
        if is_shared and shutil.disk_usage(self.path).free - size < reserve:
            raise OSError(errno.ENOSPC, "the member needs the space that is left on the disk")

    def publish(self, draft: Draft, time: float) -> BackupFile:
        """Verifies a draft and names it after `time`. Raises TransferError and OSError."""
        draft.verify()
        stamp = datetime.fromtimestamp(time, UTC).strftime(_TIME_FORMAT)
        path = self.path / f"{self._prefix}{stamp}{_SUFFIX}"
        draft.publish(path)
        file = BackupFile(_parse_time(stamp), path, path.stat().st_size)
        self._is_intact[file] = True
        return file

    def rotate(self, newest: BackupFile, keep: int) -> None:
        """Deletes all but `keep` backups, and never `newest`. Raises OSError.

        Files that are known to be damaged go first. Those with a time after `newest` are next,
        because they were written before the clock was set back.
        """

        def precedence(file: BackupFile) -> tuple[bool, bool, float]:
            return self._is_intact.get(file, True), file.time <= newest.time, file.time

        for file in sorted(self._files(), key=precedence)[:-keep]:
            file.path.unlink(missing_ok=True)

    def _files(self) -> list[BackupFile]:
        """Returns this member's backups, oldest first."""
        files = []
        for path in self.path.iterdir() if self.path.exists() else ():
            if path.name.startswith(self._prefix) and path.name.endswith(_SUFFIX):
                stamp = path.name.removeprefix(self._prefix).removesuffix(_SUFFIX)
                # The operator may have copied a file to a similar name, or just removed it.
                with contextlib.suppress(ValueError, FileNotFoundError):
                    files.append(BackupFile(_parse_time(stamp), path, path.stat().st_size))
        self._is_intact = {file: self._is_intact[file] for file in files if file in self._is_intact}
        return sorted(files)

    def _verify(self, file: BackupFile) -> bool:
        if file not in self._is_intact:
            try:
                with file.path.open("rb") as opened:
                    ArchiveReader(opened, str(file.path)).check()
            except (TransferError, OSError) as error:
                log.warning("ignoring an unreadable backup", error=str(error))
                self._is_intact[file] = False
            else:
                self._is_intact[file] = True
        return self._is_intact[file]


def _parse_time(stamp: str) -> float:
    """Returns the time in a file name as seconds since 1970. Raises ValueError."""
    return datetime.strptime(stamp, _TIME_FORMAT).replace(tzinfo=UTC).timestamp()
