"""Tells a member's scheduled backups from those of a clone, which has the same name and IDs.

The data directory lists the times of the backups that were begun from it. A clone has that list
only up to the moment of its copy. Backups from before the list count as the member's own.
"""

from collections.abc import Collection, Iterable
from contextlib import suppress
from functools import cached_property
from pathlib import Path
from typing import Final

import msgspec

from vard_http._util.files import atomic_write, fsync_directory
from vard_http._util.logger import Logger

log = Logger("backup")

_FILE_NAME: Final = "backups.json"

_MAX_UNLISTED: Final = 1000
"""This many are remembered without their file, which may come back, as with a mounted volume."""


class OwnFiles:
    """Remembers the times of the backups that were begun from this data directory.

    The first use of `times_ns` blocks, and so does `add`.
    """

    def __init__(self, data_dir: Path) -> None:
        self._path = data_dir / _FILE_NAME

    @cached_property
    def times_ns(self) -> frozenset[int]:
        with suppress(FileNotFoundError, msgspec.DecodeError, UnicodeDecodeError):
            return msgspec.json.decode(self._path.read_bytes(), type=frozenset[int])
        return frozenset()

    def foreign_among(self, times_ns: Iterable[int]) -> set[int]:
        own = self.times_ns
        oldest = min(own, default=None)
        return {time_ns for time_ns in times_ns if oldest is not None and oldest < time_ns} - own

    def latest_before(self, time_ns: int) -> int:
        """Returns the time of the last own backup before `time_ns`, or else `time_ns` itself."""
        return max((own_ns for own_ns in self.times_ns if own_ns < time_ns), default=time_ns)

    def forget_old(self, listed_ns: Collection[int]) -> None:
        unlisted = sorted(self.times_ns.difference(listed_ns))
        self.times_ns = self.times_ns.difference(unlisted[:-_MAX_UNLISTED])

    def add(self, times_ns: Collection[int]) -> None:
        if self.times_ns.issuperset(times_ns):
            return
        self.times_ns = self.times_ns.union(times_ns)
        try:
            with atomic_write(self._path) as file:
                file.write(msgspec.json.encode(sorted(self.times_ns)))
        except OSError as error:
            # A member whose disk is full needs its backup all the more.
            log.warning("cannot record the backup in the data directory", error=str(error))
            # After a restart, an incomplete list would make this backup look like a clone's.
            with suppress(OSError):
                self._path.unlink()
                fsync_directory(self._path.parent)
