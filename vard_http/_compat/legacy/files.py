"""What earlier releases had for backups, dumps and the database file."""

import os
import threading
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from vard_http._base.util import system
from vard_http._base.util.files import fsync_directory
from vard_http._features.backup.archive import ArchiveReader, Header, Progress, save_verified
from vard_http._features.backup.download import download_backup
from vard_http._member.storage.files import read_mark_length, wal_path
from vard_http._member.storage.mark import Mark
from vard_http._programs.ctl.apis.dump_format import Document, FileFormat, document_of, parse_file
from vard_http.client import Client


class Draft:
    """A backup that is being written to `partial_path`. Any thread may discard it at any time."""

    def __init__(self, partial_path: Path) -> None:
        """Creates the file, which only its owner may read. Raises OSError."""
        self._partial_path = partial_path
        self._lock = threading.Lock()
        """Keeps `discard` from closing the descriptor while another thread uses its number."""
        descriptor = os.open(partial_path, os.O_RDWR | os.O_CREAT | os.O_EXCL, 0o600)
        self._file = os.fdopen(descriptor, "w+b")

    def write(self, parts: Iterable[bytes]) -> None:
        self._file.writelines(parts)

    def verify(self) -> None:
        """Syncs the file and reads it back from the disk. Raises TransferError and OSError."""
        with self._lock:
            self._file.flush()
            system.fsync(self._file.fileno())
            system.drop_from_page_cache(self._file.fileno())
        self._file.seek(0)
        ArchiveReader(self._file, "the written backup").check()

    def publish(self, path: Path) -> None:
        """Gives the verified file its final name, durably. Raises OSError."""
        self._partial_path.rename(path)
        fsync_directory(path.parent)

    def discard(self) -> None:
        """Closes the file, and deletes it unless it has been published."""
        with self._lock, suppress(OSError):  # On a full disk the last buffer cannot be written.
            self._file.close()
        with suppress(OSError):
            self._partial_path.unlink()


def back_up_member(client: Client, path: Path, progress: Progress) -> Header:
    """Downloads a backup to a local file. Raises TransferError and OSError."""
    return download_backup(client, lambda parts: save_verified(path, parts, progress))


def read_document(text: bytes, file_format: FileFormat | None = None) -> Document:
    """Parses a v2 dump. Raises DocumentError."""
    return document_of(parse_file(text, file_format))


def mark_merged(path: Path) -> None:
    """Clears the mark of 0.7 in a closed database if SQLite has merged and removed its WAL."""
    Mark(path).close()


def mark_length(path: Path) -> int:
    """Returns the length of the mark that ties the main file at `path` to its current WAL."""
    with wal_path(path).open("rb") as file:
        return read_mark_length(file.fileno())
