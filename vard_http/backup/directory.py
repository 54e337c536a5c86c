"""Manages one member's files among the scheduled backups (--backup-dir).

A file is named `NAME-ID-TIME.backup`, after the member and the UTC time at which the backup began.
The names are all that the schedule depends on, and let several members share a place.

Every method blocks, so the member calls them in a thread.
"""

import contextlib
import re
from collections.abc import Iterable
from typing import Final, NamedTuple

from vard_http.backup.archive import SUFFIX, ArchiveReader
from vard_http.backup.errors import KeyNeeded, TransferError
from vard_http.backup.places import encryption
from vard_http.backup.places.times import STAMP_PATTERN, format_stamp, parse_stamp, truncate_time
from vard_http.backup.places.transfer import Destination, Source
from vard_http.config.identity import format_id
from vard_http.util.logger import Logger

log = Logger("backup")

_UNSAFE_IN_NAME: Final = re.compile(r"[^A-Za-z0-9_.-]")
_MAX_NAME_CHARACTERS: Final = 100
_AFTER_PREFIX: Final = re.compile(rf"({STAMP_PATTERN})\{SUFFIX}(\{encryption.SUFFIX})?")


class BackupFile(NamedTuple):
    time_ns: int
    name: str
    size: int


class BackupDirectory:
    """Lists, creates and deletes the backups of one member, and no other file."""

    def __init__(self, destination: Destination, name: str, member_id: int) -> None:
        self._destination = destination
        self._place = destination.place
        safe_name = _UNSAFE_IN_NAME.sub("_", name)[:_MAX_NAME_CHARACTERS]
        self._prefix = f"{safe_name}-{format_id(member_id)}-"
        self._is_intact: dict[BackupFile, bool] = {}
        """Holds the result for each file that this process has read."""

    def newest(self, now_ns: int) -> BackupFile | None:
        """Returns the newest intact backup, which is read once to find that out. Raises OSError.

        Files from the future do not count, or a clock that was set back would suspend the backups.
        """
        candidates = (file for file in reversed(self._files()) if file.time_ns <= now_ns)
        return next(filter(self._verify, candidates), None)

    def write(self, time_ns: int, parts: Iterable[bytes]) -> BackupFile:
        """Stores a backup, after deleting what a kill has left of the last one. Raises OSError."""
        self._place.discard_unfinished(self._prefix)
        name = f"{self._prefix}{format_stamp(time_ns)}{SUFFIX}{self._destination.recipients.suffix}"
        file = BackupFile(truncate_time(time_ns), name, self._destination.store(name, parts))
        self._is_intact[file] = True
        return file

    def rotate(self, newest: BackupFile, keep: int) -> None:
        """Deletes all but `keep` backups, and never `newest`. Raises OSError.

        Files that are known to be damaged go first. Those with a time after `newest` are next,
        because they were written before the clock was set back.
        """

        def precedence(file: BackupFile) -> tuple[bool, bool, int]:
            return self._is_intact.get(file, True), file.time_ns <= newest.time_ns, file.time_ns

        self._place.delete(file.name for file in sorted(self._files(), key=precedence)[:-keep])

    def _files(self) -> list[BackupFile]:
        """Returns this member's backups, oldest first."""
        files = []
        for stored in self._place.files(self._prefix):
            # The operator may have copied a file to a similar name.
            if match := _AFTER_PREFIX.fullmatch(stored.name.removeprefix(self._prefix)):
                with contextlib.suppress(ValueError):
                    files.append(BackupFile(parse_stamp(match[1]), stored.name, stored.size))
        self._is_intact = {file: self._is_intact[file] for file in files if file in self._is_intact}
        return sorted(files)

    def _verify(self, file: BackupFile) -> bool:
        if file not in self._is_intact:
            source = Source(self._place, encryption.Identities())
            try:
                # An encrypted file was checked when it was written, and cannot be checked again.
                with contextlib.suppress(KeyNeeded), source.open(file.name) as opened:
                    ArchiveReader(opened, self._place.path(file.name)).check()
            except (TransferError, OSError) as error:
                log.warning("ignoring an unreadable backup", error=str(error))
                if isinstance(error, OSError):
                    return False  # The store may only be down, which is no reason to delete it.
                self._is_intact[file] = False
            else:
                self._is_intact[file] = True
        return self._is_intact[file]
