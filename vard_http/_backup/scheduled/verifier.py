"""Knows which files of a location are intact, and reads each as rarely as it can. It blocks."""

import errno
from collections.abc import Callable, Iterable
from enum import Enum, auto
from typing import Final, NamedTuple

from vard_http._backup.errors import KeyNeeded, TransferError
from vard_http._backup.locations.encryption import SUFFIX, Identities
from vard_http._backup.locations.location import Archived, Location, StoredFile
from vard_http._backup.locations.transfer import Source
from vard_http._backup.scheduled.unverified import NOT_LISTED
from vard_http._util.logger import Logger

log = Logger("backup")

REREAD_SECONDS: Final = 24 * 3600.0
"""A disk can damage a file without changing its size or time."""

_MAX_UNLISTED_UPLOADS: Final = 2000
"""A segment that a full backup has overtaken is never listed, so only this many are kept."""

type Read = Callable[[Source], object]
"""Reads one file as a restore would. Raises TransferError and OSError."""


class NotListed(OSError):
    """A file has been stored, but neither a restore nor retention would find it."""


class Integrity(Enum):
    INTACT = auto()
    DAMAGED = auto()
    DOUBTFUL = auto()
    """It is archived, or is encrypted and has changed. It does not count, but may be intact."""


class _Known(NamedTuple):
    file: StoredFile
    verdict: Integrity
    read_at: float | None


class Verifier:
    def __init__(self, location: Location, monotonic: Callable[[], float]) -> None:
        self._location = location
        self._monotonic = monotonic
        self._known: dict[str, _Known] = {}
        self._uploaded_sizes: dict[str, int] = {}

    def record_stored(self, name: str, size: int) -> None:
        """Notes a new file now if it is listed, and else at the next listing. Raises OSError."""
        try:
            self.record_written(name, size)
        except NotListed:
            self.record_uploaded(name, size)

    def record_written(self, name: str, size: int) -> None:
        """Notes how the location lists a file that it has just verified. Raises OSError."""
        file = self._location.stat(name)
        if file is None or file.size != size:
            raise NotListed(errno.EIO, NOT_LISTED)
        self._known[name] = _Known(file, Integrity.INTACT, self._monotonic())

    def record_uploaded(self, name: str, size: int) -> None:
        """Notes the size of a file that has just been uploaded.

        Leaves the work of `record_written` to the next listing: a bucket charges for each.
        """
        self._uploaded_sizes[name] = size

    def retain(self, names: Iterable[str]) -> None:
        """Forgets all other files."""
        for name in set(self._known).difference(names):
            self._known.pop(name, None)
        for name in list(self._uploaded_sizes)[:-_MAX_UNLISTED_UPLOADS]:
            self._uploaded_sizes.pop(name, None)

    def check(self, file: StoredFile, read: Read, *, thorough: bool) -> Integrity:
        """Returns whether a file is intact, damaged or doubtful.

        Unless `thorough`, it reads only a file that is empty or has changed. Raises OSError.
        """
        if file.is_archived:
            return Integrity.DOUBTFUL
        now = self._monotonic()
        if (size := self._uploaded_sizes.pop(file.name, None)) is not None:
            self._known[file.name] = _Known(file._replace(size=size), Integrity.INTACT, now)
        known = self._known.get(file.name) or _Known(file, Integrity.INTACT, None)
        is_due = known.read_at is None or now - known.read_at >= REREAD_SECONDS
        # A member has no key, so the download of an encrypted file would show nothing.
        is_worth_reading = not file.size or (thorough and not file.name.endswith(SUFFIX))
        if not file.has_content_of(known.file) or (is_due and is_worth_reading):
            known = _Known(file, self._read(file, read, known), now)
        self._known[file.name] = known
        return known.verdict

    def _read(self, file: StoredFile, read: Read, known: _Known) -> Integrity:
        try:
            read(Source(self._location, Identities()))
        except KeyNeeded:
            if file.has_content_of(known.file):
                return known.verdict
            log.warning("ignoring an encrypted backup that has changed", name=file.name)
            return Integrity.DOUBTFUL
        except (TransferError, Archived, FileNotFoundError) as error:
            log.warning("ignoring an unreadable backup", error=str(error))
            return Integrity.DAMAGED if isinstance(error, TransferError) else Integrity.DOUBTFUL
        return Integrity.INTACT
