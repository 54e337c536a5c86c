"""Keeps a removed member from returning in the time before its pod is deleted."""

import asyncio
import contextlib
from collections.abc import Iterable
from pathlib import Path
from typing import Final

import msgspec

from vard_http._util.files import atomic_write
from vard_http._util.logger import Logger
from vard_http._util.units import NANOSECONDS_PER_SECOND

log = Logger("resize")

FILE_NAME: Final = "excluded-peers.json"

EXCLUSION_SECONDS: Final = 600.0
"""If the pod stays, because the upgrade has failed, its member may return after this long."""


class _Record(msgspec.Struct, frozen=True):
    """Defines the format of the file."""

    urls: frozenset[str] = frozenset()
    time_ns: int = 0


class Exclusion:
    """Holds the URLs of the latest Remove.

    Followers keep them too, as one may be the next leader. They are stored, because the same
    upgrade may restart the leader.
    """

    def __init__(self, data_dir: Path) -> None:
        self._path = data_dir / FILE_NAME
        self._record = _Record()
        self._writing = asyncio.Lock()
        with contextlib.suppress(OSError, UnicodeDecodeError, msgspec.DecodeError):
            self._record = msgspec.json.decode(self._path.read_bytes(), type=_Record)

    def covers(self, urls: Iterable[str], time_ns: int) -> bool:
        # The clock may have been set back.
        age = abs(time_ns - self._record.time_ns) / NANOSECONDS_PER_SECOND
        return age < EXCLUSION_SECONDS and not self._record.urls.isdisjoint(urls)

    async def replace(self, urls: frozenset[str], time_ns: int) -> None:
        self._record = _Record(urls, time_ns)
        async with self._writing:  # Otherwise an earlier record could be stored last.
            await asyncio.to_thread(self._store, self._record)

    def _store(self, record: _Record) -> None:
        try:
            with atomic_write(self._path) as file:
                file.write(msgspec.json.encode(record))
        except OSError as error:  # A full disk must not block the upgrade that would repair it.
            log.error("cannot write", path=str(self._path), cause=str(error))
