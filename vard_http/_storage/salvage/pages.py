"""Reads a database's pages without SQLite, which would write to the files or refuse them."""

import os
import sqlite3
from contextlib import closing
from pathlib import Path

from vard_http._storage import files
from vard_http._storage.drafts import PAGE_SIZE
from vard_http._storage.sql import connect_without_writing
from vard_http._util.files import is_present


class Pages:
    """Shows the main file as its WAL has changed it. `notes` say what the two files lack."""

    def __init__(self, path: Path, *, past_damage: bool) -> None:
        """Ends the WAL before its first damaged transaction, unless `past_damage` is set.

        Raises OSError.
        """
        self._path = path
        wal = files.wal_path(path)
        self._wal = wal.read_bytes() if is_present(wal) else b""
        self._descriptor = os.open(path, os.O_RDONLY)
        self.notes: list[str] = []
        scan = files.scan_wal(self._wal)
        self._wal_offsets = scan.pages if scan else {}
        unverified = files.unverified_pages(self._wal, PAGE_SIZE)
        is_damaged = bool(scan.damage if scan else unverified)
        header = self._read_main(1)
        size = os.fstat(self._descriptor).st_size
        if files.is_leftover_wal(header, size, self._wal, scan):
            self._wal_offsets = {}
        elif is_damaged and past_damage:
            self._wal_offsets = unverified
            self.notes.append(f"{wal.name} is damaged: any of the latest writes may be missing")
        elif is_damaged:
            self.notes.append(
                f"{wal.name} is damaged: the writes from there on are missing; --allow-gaps reads"
                " past the damage"
            )
        elif files.lacks_wal(header, size, scan):
            self.notes.append(
                f"{wal.name} is lost, or {path.name} is incomplete: the writes since the last"
                " checkpoint, at most a few MB, may be missing; none are if version 0.7 or older"
                " removed the WAL itself after a disk error"
            )
        elif files.is_foreign_wal(header, size, self._wal, scan):
            if not past_damage:
                self._wal_offsets = {}
            self.notes.append(
                f"{wal.name} is older or newer than {path.name}: the latest writes may be missing;"
                " only --allow-gaps applies it, which undoes later writes if it is older"
            )
        elif scan and scan.has_remains:
            self.notes.append(
                f"the last transaction in {wal.name} is incomplete and is left out; if a crash has"
                " interrupted it, it was never acknowledged"
            )

    def read(self, number: int) -> bytes:
        """Returns a page, which is short or empty if it cannot be read."""
        offset = self._wal_offsets.get(number)
        return self._read_main(number) if offset is None else self._wal[offset : offset + PAGE_SIZE]

    def _read_main(self, number: int) -> bytes:
        try:
            return os.pread(self._descriptor, PAGE_SIZE, (number - 1) * PAGE_SIZE)
        except OSError:
            return b""  # A bad sector must not cost the other pages.

    def pass_integrity_check(self) -> bool:
        """Asks SQLite, which also notices pages that no table refers to any more."""
        if len(self._read_main(1)) < PAGE_SIZE:
            return False  # SQLite would delete the WAL of an empty file.
        uses_wal = bool(self._wal_offsets)
        try:
            with closing(connect_without_writing(self._path, uses_wal=uses_wal)) as connection:
                return connection.execute("PRAGMA quick_check(1)").fetchall() == [("ok",)]
        except sqlite3.Error, UnicodeError:
            return False

    def close(self) -> None:
        os.close(self._descriptor)
