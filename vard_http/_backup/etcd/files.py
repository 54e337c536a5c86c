"""Locates the files of a member of etcd, and tells whether etcd runs or has run on them."""

import hashlib
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Final

from google_crc32c import extend

from vard_http._backup.errors import EtcdRuns, TransferError
from vard_http._backup.etcd.database import open_database, read_summary
from vard_http._backup.etcd.wal import wal_files
from vard_http._storage.etcd_origin import Origin
from vard_http._util import system

_READ_BYTES: Final = 1 << 20
_FINGERPRINT_DIGITS: Final = 16


class EtcdFiles:
    """Names the paths that etcd's --data-dir and --wal-dir stand for. It never writes there."""

    def __init__(self, data_dir: Path, wal_dir: Path | None = None) -> None:
        self.data_dir = data_dir
        self.member = data_dir / "member"
        self.has_separate_wal = wal_dir is not None
        self.wal = wal_dir or self.member / "wal"
        self.snap = self.member / "snap"
        self.database = self.snap / "db"

    def has_log(self) -> bool:
        return any(self.wal.glob("*.wal"))

    def are_unused(self) -> bool:
        """Returns whether etcd has stored nothing, as after a failed join. Raises OSError."""
        if self.has_log() or any(self.snap.glob("*.snap")):
            return False
        if not self.database.exists():
            return True
        try:
            with open_database(self.database) as database:
                return not any(map(database.last, database.buckets))
        except TransferError:
            return False

    def differs_from(self, origin: Origin) -> bool:
        """Returns whether the files may have writes that the import from `origin` lacks.

        Raises OSError.
        """
        if self.are_unused():
            return False
        # etcd would have created its log again, if it had run since that was deleted.
        if origin and self.has_separate_wal and not self.has_log():
            return False
        try:
            return self.fingerprint() not in origin.values()
        except TransferError, FileNotFoundError:
            return True

    @contextmanager
    def locked(self) -> Iterator[Sequence[Path]]:
        """Yields the files of the log in order, and keeps etcd from starting on them.

        Raises EtcdRuns, TransferError and OSError.
        """
        if not self.wal.is_dir():
            raise TransferError(
                f"{self.data_dir} is not an etcd data directory: there is no {self.wal}"
            )
        paths = wal_files(self.wal)
        with ExitStack() as open_files:
            for path in paths:
                file = open_files.enter_context(path.open("rb"))
                try:
                    system.lock_shared(file.fileno())
                except BlockingIOError, PermissionError:
                    raise EtcdRuns(f"{path} is in use: stop its etcd first") from None
            yield paths

    def fingerprint(self) -> str:
        """Returns a value that changes with any write of etcd, but not with a copy of the files.

        It is stored, and so a format. The log of a restored snapshot says nothing about the data,
        so the database's position counts too. Raises TransferError and OSError.
        """
        last = wal_files(self.wal)[-1]
        crc = 0
        with last.open("rb") as file:
            while part := file.read(_READ_BYTES):
                crc = extend(crc, part)
        stored = read_summary(self.database)
        text = f"{last.name} {crc} {stored.transaction} {stored.revision}"
        return hashlib.sha256(text.encode()).hexdigest()[:_FINGERPRINT_DIGITS]
