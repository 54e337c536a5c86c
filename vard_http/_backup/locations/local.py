"""A directory as a location for backups."""

import contextlib
import errno
import hashlib
import os
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import BinaryIO, Final

from vard_http._backup.locations.location import StoredFile
from vard_http._util import system
from vard_http._util.files import create_directory, fsync_directory, inherit_owner

SYNC_INTERVAL_BYTES: Final = 16 << 20
"""A backup is synced in steps of this size. One large sync would delay those of the Raft log."""

_PARTIAL_SUFFIX: Final = ".partial"

type SpaceCheck = Callable[[Path, int], None]
"""Raises OSError if this many bytes must not be written to the directory."""


class Draft:
    """Implements `Upload` with a file that only its owner may read.

    Where the file system allows it, the file has no name until it is published, so not even a kill
    leaves a part of it behind. Elsewhere, as on NFS, it has a hidden name.
    """

    def __init__(self, path: Path, require_space: SpaceCheck | None) -> None:
        self._path = path
        self._partial_path = path.with_name(f".{path.name}{_PARTIAL_SUFFIX}")
        self._require_space = require_space
        self._unsynced_bytes = 0
        self._sha256 = hashlib.sha256()
        descriptor = system.open_unnamed(path.parent)
        self._is_unnamed = descriptor is not None
        if descriptor is None:
            descriptor = os.open(self._partial_path, os.O_RDWR | os.O_CREAT | os.O_EXCL, 0o600)
        inherit_owner(descriptor, path.parent)
        self._file = os.fdopen(descriptor, "w+b")

    def write(self, data: bytes) -> None:
        if self._require_space is not None:
            self._require_space(self._path.parent, len(data))
        self._sha256.update(data)
        self._unsynced_bytes += self._file.write(data)
        if self._unsynced_bytes >= SYNC_INTERVAL_BYTES:
            self._sync()

    def publish(self) -> None:
        self._sync()
        self._file.seek(0)
        if hashlib.file_digest(self._file, "sha256").digest() != self._sha256.digest():
            raise OSError(errno.EIO, "the written backup reads back with another checksum")
        if self._is_unnamed:
            _link(system.descriptor_path(self._file.fileno()), self._path)
        else:
            self._partial_path.rename(self._path)
        fsync_directory(self._path.parent)

    def close(self) -> None:
        with contextlib.suppress(OSError):  # On a full disk the last buffer cannot be written.
            self._file.close()
        with contextlib.suppress(OSError):  # `discard_unfinished` deletes it then.
            self._partial_path.unlink()

    def _sync(self) -> None:
        """Syncs the file and drops it from the page cache, which the database needs more."""
        self._file.flush()
        system.fsync(self._file.fileno())
        system.drop_from_page_cache(self._file.fileno())
        self._unsynced_bytes = 0


class LocalDirectory:
    """Implements `Location`. The directory is created with its first file."""

    def __init__(self, path: Path, require_space: SpaceCheck | None = None) -> None:
        self._path = path
        self._require_space = require_space

    def path(self, name: str = "") -> str:
        return str(self._path / name)

    def files(self, prefix: str = "", after: str = "") -> Iterator[StoredFile]:
        names = os.listdir(self._path) if self._path.exists() else ()
        selected = sorted(name for name in names if name.startswith(prefix) and name > after)
        return filter(None, map(self.stat, selected))

    def stat(self, name: str) -> StoredFile | None:
        path = self._path / name
        try:
            status = path.stat()
        except FileNotFoundError:
            return None
        return StoredFile(name, status.st_size, status.st_mtime_ns) if path.is_file() else None

    def open(self, name: str) -> BinaryIO:
        return (self._path / name).open("rb")

    def create(self, name: str) -> Draft:
        create_directory(self._path)
        return Draft(self._path / name, self._require_space)

    def delete(self, names: Iterable[str]) -> None:
        for name in names:
            (self._path / name).unlink(missing_ok=True)

    def discard_unfinished(self, prefix: str) -> None:
        hidden = self.files(f".{prefix}")
        self.delete(file.name for file in hidden if file.name.endswith(_PARTIAL_SUFFIX))


def _link(source: Path, path: Path) -> None:
    """Creates `path` as a hard link to the file that the symbolic link `source` refers to."""
    # Python follows the symbolic link only if it is given a directory descriptor.
    directory = os.open(path.parent, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.link(source, path.name, dst_dir_fd=directory, follow_symlinks=True)
    finally:
        os.close(directory)
