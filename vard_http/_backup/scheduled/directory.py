"""Manages one member's files among the scheduled backups (--backup-dir).

A file is named `NAME-ID-TIME[-hTAG].backup`, after the member, the UTC time at which the backup
began, and the incarnation (incarnation_tag.py). The names are all that the schedule depends on, and
let several members and incarnations share a location.

Every method blocks, so the member calls them in a thread.
"""

import contextlib
import re
from collections.abc import Callable, Iterable
from typing import Final, NamedTuple

from vard_http._backup.archive import SUFFIX, ArchiveReader
from vard_http._backup.errors import TransferError
from vard_http._backup.locations import encryption
from vard_http._backup.locations.location import StoredFile
from vard_http._backup.locations.times import (
    STAMP_PATTERN,
    format_stamp,
    parse_stamp,
    truncate_time,
)
from vard_http._backup.locations.transfer import Destination, Source
from vard_http._backup.scheduled.own_files import OwnFiles
from vard_http._backup.scheduled.retention import count_expired
from vard_http._backup.scheduled.room import Freed
from vard_http._backup.scheduled.unverified import NOT_LISTED, cause_for
from vard_http._backup.scheduled.verifier import Integrity, Verifier
from vard_http._config.identity import format_id
from vard_http._util import clocks
from vard_http._util.logger import Logger

log = Logger("backup")

_UNSAFE_IN_NAME: Final = re.compile(r"[^A-Za-z0-9_.-]")
_MAX_NAME_CHARACTERS: Final = 100
_AFTER_PREFIX: Final = re.compile(
    rf"({STAMP_PATTERN})(?:-h([0-9a-f]+))?\{SUFFIX}(\{encryption.SUFFIX})?"
)


class BackupFile(NamedTuple):
    time_ns: int
    name: str
    size: int


class BackupDirectory:
    """Lists, creates and deletes the backups of one member, and no other file."""

    def __init__(
        self,
        destination: Destination,
        name: str,
        member_id: int,
        monotonic: Callable[[], float] = lambda: clocks.monotonic(),
        own: OwnFiles | None = None,
    ) -> None:
        self._destination = destination
        self._location = destination.location
        safe_name = _UNSAFE_IN_NAME.sub("_", name)[:_MAX_NAME_CHARACTERS]
        self.prefix = f"{safe_name}-{format_id(member_id)}-"
        self._verifier = Verifier(self._location, monotonic)
        self.incarnation_tag = 0
        """A wiped or forced member has its old name and ID, but must leave the old files alone."""
        self.foreign: list[BackupFile] = []
        """The last listing had these files of a clone. They neither count nor are deleted."""
        self._own = own
        self._has_listed = False

    def newest(self, now_ns: int) -> BackupFile | None:
        """Returns the newest intact backup, which is read to find that out. Raises OSError.

        Files from the future do not count, or a clock that was set back would suspend the backups.
        """
        for file, stored in reversed(self._files().items()):
            if file.time_ns <= now_ns and self._check(stored, thorough=True) is Integrity.INTACT:
                return file
        return None

    def write(self, time_ns: int, parts: Iterable[bytes]) -> BackupFile:
        """Stores a backup, after deleting what a kill has left of the last one. Raises OSError."""
        self._location.discard_unfinished(self.prefix)
        tag = f"-h{self.incarnation_tag:x}" if self.incarnation_tag else ""
        suffix = SUFFIX + self._destination.recipients.suffix
        name = f"{self.prefix}{format_stamp(time_ns)}{tag}{suffix}"
        if self._own:
            self._own.add([truncate_time(time_ns)])
        size = self._destination.store(name, parts)
        self._verifier.record_stored(name, size)
        return BackupFile(truncate_time(time_ns), name, size)

    def find_problem(self, name: str) -> str:
        """Returns why that backup does not count, or "" if it is intact. Raises OSError."""
        stored = self._location.stat(name)
        if stored is None:
            return NOT_LISTED
        return "" if self._check(stored, thorough=False) is Integrity.INTACT else cause_for(stored)

    def rotate(self, newest: BackupFile, keep: int, interval_ns: int = 0) -> None:
        """Deletes the damaged and the expired backups, and never `newest`. Raises OSError.

        Those with a time after `newest` count as the oldest, because they were written before the
        clock was set back. Beside a clone nothing is deleted: this member may be the clone.
        """
        files = self._files()
        if newest not in files or self.foreign:
            return
        verdicts = {file: self._check(stored, thorough=False) for file, stored in files.items()}
        damaged = [file for file in files if verdicts[file] is Integrity.DAMAGED]
        others = [file for file in files if file not in damaged]
        others.sort(key=lambda file: file.time_ns <= newest.time_ns)
        expired = others[: count_expired([file.time_ns for file in others], keep, interval_ns)]
        self._location.delete(file.name for file in damaged + expired if file != newest)
        if self._own:
            self._own.forget_old([file.time_ns for file in files])

    def free(self, size: int, now_ns: int) -> Freed:
        """Deletes the oldest backups until `size` bytes are freed. Raises OSError.

        It keeps the newest intact one, and the last by name, which differs after a clock's jump.
        Beside a clone it also keeps those that both copies have listed: this may be the clone.
        """
        files = list(self._files())
        old = files[:-1]
        if size > 0 and old:
            newest = self.newest(now_ns)
            old = [file for file in old if file != newest] if newest else []
        if self.foreign:
            old = [file for file in old if file.time_ns > min(self.foreign).time_ns]
        count = 0
        while size > 0 and count < len(old):
            size -= old[count].size
            count += 1
        self._location.delete(file.name for file in old[:count])
        return Freed(count, len(files) - count, sum(file.size for file in old[count:]))

    def _files(self) -> dict[BackupFile, StoredFile]:
        """Returns this member's backups, in the order of their times."""
        files = {}
        for stored in self._location.files(self.prefix):
            # The operator may have copied a file to a similar name.
            match = _AFTER_PREFIX.fullmatch(stored.name.removeprefix(self.prefix))
            if match and int(match[2] or "0", 16) == self.incarnation_tag:
                with contextlib.suppress(ValueError):
                    files[BackupFile(parse_stamp(match[1]), stored.name, stored.size)] = stored
        self._verifier.retain(file.name for file in files)
        self.foreign = foreign = self._find_foreign(self._own, list(files)) if self._own else []
        for file in foreign:
            del files[file]
        return files

    def _find_foreign(self, own: OwnFiles, files: list[BackupFile]) -> list[BackupFile]:
        def unknown() -> list[BackupFile]:
            times_ns = own.foreign_among(file.time_ns for file in files)
            return [file for file in files if file.time_ns in times_ns]

        if files and not self._has_listed:
            # The files of releases before 0.10 are in no record.
            earlier = filter(self._is_of_old_release, unknown()) if own.times_ns else files
            own.add([file.time_ns for file in earlier])
            self._has_listed = True
        return unknown()

    def _is_of_old_release(self, file: BackupFile) -> bool:
        if file.name.endswith(encryption.SUFFIX):
            return False
        with contextlib.suppress(TransferError, OSError), self._location.open(file.name) as opened:
            return not ArchiveReader(opened, file.name).header.previous_ns
        return False

    def _check(self, file: StoredFile, *, thorough: bool) -> Integrity:
        def read(source: Source) -> None:
            with source.open(file.name) as opened:
                ArchiveReader(opened, self._location.path(file.name)).check()

        try:
            return self._verifier.check(file, read, thorough=thorough)
        except OSError as error:
            # One file that cannot be read must not prevent the next backup.
            log.warning("ignoring an unreadable backup", error=str(error))
            return Integrity.DOUBTFUL
