"""`backup.directory` as both 0.7.0 and 0.8.0 had it, with different arguments for two classes."""

import errno
import inspect
import shutil
from pathlib import Path
from typing import Any, NamedTuple

from vard_http._compat.legacy.files import Draft as Draft
from vard_http._features.backup.archive import SUFFIX
from vard_http._features.backup.background import directory
from vard_http._features.backup.background.room import shares_space
from vard_http._features.backup.places.encryption import Recipients
from vard_http._features.backup.places.local import SYNC_INTERVAL_BYTES as SYNC_INTERVAL_BYTES
from vard_http._features.backup.places.local import LocalDirectory
from vard_http._features.backup.places.times import format_stamp
from vard_http._features.backup.places.transfer import Destination


class BackupDirectory(directory.BackupDirectory):
    """Yields a `PathDirectory` for the arguments of 0.7.0, which begin with a path."""

    def __new__(cls, *arguments: Any, **named: Any) -> Any:
        first = arguments[0] if arguments else named.get("path")
        if isinstance(first, Path):
            return PathDirectory(*arguments, **named)
        return super().__new__(cls)


class PathFile(NamedTuple):
    """Describes a local backup file. `time` is in seconds since 1970."""

    time: float
    path: Path
    size: int


class _BackupFileType(type):
    """Makes a class that creates and recognizes the files of both releases."""

    def __call__(cls, *arguments: Any, **named: Any) -> Any:
        has_path = "path" in named or any(isinstance(each, Path) for each in arguments)
        return (PathFile if has_path else directory.BackupFile)(*arguments, **named)

    def __instancecheck__(cls, instance: object) -> bool:
        return isinstance(instance, PathFile | directory.BackupFile)


class BackupFile(directory.BackupFile, metaclass=_BackupFileType):
    """Yields a `PathFile` for the arguments of 0.7.0, which include a path."""

    __signature__ = inspect.signature(directory.BackupFile)


class PathDirectory:
    """Manages one member's backups in a local directory.

    It sees only names without an incarnation's tag.
    """

    def __init__(self, path: Path, name: str, member_id: int, data_dir: Path) -> None:
        self.path = path
        self._data_dir = data_dir
        destination = Destination(LocalDirectory(path), Recipients(()))
        self._directory = directory.BackupDirectory(destination, name, member_id)

    def newest(self, now: float) -> PathFile | None:
        file = self._directory.newest(_nanoseconds(now))
        if file is None:
            return None
        return PathFile(file.time_ns / 10**9, self.path / file.name, file.size)

    def create_draft(self) -> Draft:
        self.path.mkdir(mode=0o700, parents=True, exist_ok=True)
        partial_path = self.path / f".{self._directory.prefix}draft.partial"
        partial_path.unlink(missing_ok=True)
        return Draft(partial_path)

    def require_space(self, size: int, reserve: int) -> None:
        """Raises OSError if writing `size` bytes would leave the member less than `reserve`."""
        is_shared = shares_space(self._data_dir, self.path)
        if is_shared and shutil.disk_usage(self.path).free - size < reserve:
            raise OSError(errno.ENOSPC, "the member needs the space that is left on the disk")

    def publish(self, draft: Draft, time: float) -> PathFile:
        draft.verify()
        time_ns = _nanoseconds(time)
        path = self.path / f"{self._directory.prefix}{format_stamp(time_ns)}{SUFFIX}"
        draft.publish(path)
        return PathFile(time_ns / 10**9, path, path.stat().st_size)

    def rotate(self, newest: PathFile, keep: int) -> None:
        file = BackupFile(_nanoseconds(newest.time), newest.path.name, newest.size)
        self._directory.rotate(file, keep)


def _nanoseconds(seconds: float) -> int:
    """Rounds to microseconds, which is what a file name holds."""
    return round(seconds * 10**6) * 1000
