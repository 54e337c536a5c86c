"""Rotates a log file by size, with the names and rules of etcd's log rotation.

A full `etcd.log` is renamed to `etcd-2026-01-31T23-59-59.000.log`. A background thread then removes
the backups that are too old or too many, and compresses the others if that is configured.
"""

import contextlib
import gzip
import os
import re
import shutil
import stat
import threading
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path
from typing import BinaryIO, Final

from vard_http._config.log.rotation import LogRotation
from vard_http._util import clocks, threads
from vard_http._util.files import atomic_write, create_directory, open_or_create

_TIME_FORMAT: Final = "%Y-%m-%dT%H-%M-%S.%f"
_TIME_PATTERN: Final = r"\d{4}-\d\d-\d\dT\d\d-\d\d-\d\d\.\d{3}"
_BYTES_PER_MIB: Final = 1 << 20
_SECONDS_PER_DAY: Final = 24 * 60 * 60
_NEW_FILE_MODE: Final = 0o600


class RotatingFile:
    """Appends text to a file, and starts a new file before it exceeds its limit.

    Any thread may write. The constructor raises OSError if the file cannot be opened.
    """

    def __init__(
        self,
        path: Path,
        rules: LogRotation,
        clock: Callable[[], datetime] = lambda: clocks.now(UTC),
    ) -> None:
        self._path = path
        self._rules = rules
        self._clock = clock
        self._lock = threading.RLock()
        self._cleaner = threads.ThreadPoolExecutor(1, "log-rotation")
        create_directory(path.parent, 0o777)
        self._file = self._open(_NEW_FILE_MODE)
        self._cleaner.submit(self._clean_up)

    def write(self, text: str) -> None:
        """Writes `text` without buffering, and never splits it between files. Raises OSError."""
        data = text.encode(errors="backslashreplace")
        with self._lock:
            status = os.fstat(self._file.fileno())
            is_full = status.st_size + len(data) > self._rules.max_size_mib * _BYTES_PER_MIB
            if is_full and status.st_size:
                # If rotation fails, a file that grows too large is better than lost lines.
                with contextlib.suppress(OSError):
                    self._rotate(stat.S_IMODE(status.st_mode))
            self._file.write(data)

    def flush(self) -> None:
        """Does nothing, because nothing is buffered."""

    def close(self) -> None:
        """Closes the file, and waits until the backups have been cleaned up."""
        self._file.close()
        self._cleaner.shutdown()

    def _open(self, mode: int) -> BinaryIO:
        return open(self._path, "ab", 0, opener=partial(open_or_create, mode=mode))

    def _now(self) -> datetime:
        """Returns the time as the names of backups have it: local or UTC, without a zone."""
        zone = None if self._rules.local_time else UTC
        return self._clock().astimezone(zone).replace(tzinfo=None)

    def _rotate(self, mode: int) -> None:
        moment = self._now()
        while self._has_backup(moment):
            moment += timedelta(milliseconds=1)
        with contextlib.suppress(FileNotFoundError):  # Another program has moved the file.
            self._path.rename(self._backup_path(moment))
        full = self._file
        self._file = self._open(mode)
        full.close()
        with contextlib.suppress(RuntimeError):  # The interpreter is shutting down.
            self._cleaner.submit(self._clean_up)

    def _has_backup(self, moment: datetime) -> bool:
        path = self._backup_path(moment)
        return path.exists() or _compressed_path(path).exists()

    def _backup_path(self, moment: datetime) -> Path:
        milliseconds = moment.strftime(_TIME_FORMAT)[:-3]
        return self._path.with_name(f"{self._path.stem}-{milliseconds}{self._path.suffix}")

    def _clean_up(self) -> None:
        """Applies the rules to the backups. What fails is tried again after the next rotation."""
        rules = self._rules
        now = self._now()
        for position, (moment, files) in enumerate(sorted(self._backups().items(), reverse=True)):
            age_days = (now - moment).total_seconds() / _SECONDS_PER_DAY
            is_expired = 0 < rules.max_backups <= position or 0 < rules.max_age_days < age_days
            for file in files:
                with contextlib.suppress(OSError):
                    if is_expired:
                        file.unlink()
                    elif rules.compress and file == self._backup_path(moment):
                        _compress(file)

    def _backups(self) -> dict[datetime, list[Path]]:
        """Returns the backups by time. After a crash, one may be both plain and compressed."""
        stem = re.escape(self._path.stem)
        suffix = re.escape(self._path.suffix)
        pattern = re.compile(rf"{stem}-({_TIME_PATTERN}){suffix}(\.gz)?")
        backups: dict[datetime, list[Path]] = {}
        for file in self._path.parent.iterdir():
            if match := pattern.fullmatch(file.name):
                with contextlib.suppress(ValueError):
                    backups.setdefault(datetime.strptime(match[1], _TIME_FORMAT), []).append(file)
        return backups


def _compressed_path(path: Path) -> Path:
    return path.with_name(f"{path.name}.gz")


def _compress(path: Path) -> None:
    """Replaces a file with its compressed form, which is complete before the original goes."""
    compressed = _compressed_path(path)
    with (
        path.open("rb") as source,
        atomic_write(compressed) as target,
        gzip.GzipFile(path.name, "wb", fileobj=target) as compressor,
    ):
        shutil.copyfileobj(source, compressor)
    shutil.copymode(path, compressed)
    path.unlink()
