"""Records beside the database how far its log is committed, so that a shorter log is noticed.

A WAL that has lost its end looks like one that a crash has interrupted, and an old copy of the main
file is valid in itself. Only something outside these two files can show that writes are missing.

The record names an entry that is both committed and durable here. Raft never removes such an entry,
so the record stays true however late it is written, and while a version runs that ignores it.

The file is a format. It has two slots, in separate blocks, and each write replaces the older one.
A power cut can therefore tear only one of them.
"""

import os
import struct
from pathlib import Path
from typing import Final, NamedTuple
from zlib import crc32

from vard_http._storage.durable import Identity
from vard_http._storage.errors import StorageInDoubt
from vard_http._storage.worker import Worker
from vard_http._util import system
from vard_http._util.files import atomic_write
from vard_http._util.logger import Logger

log = Logger("storage")

COMMIT_RECORD: Final = "vard.db-commit"

_SLOT_BYTES: Final = 4096
_SLOT_COUNT: Final = 2
_FIELDS: Final = struct.Struct(">4Q")
"""A slot starts with the IDs of the cluster and the member, and the entry's index and term."""
_CHECKSUM: Final = struct.Struct(">I")
"""The CRC-32 of those fields follows them."""


class Position(NamedTuple):
    """Identifies a log entry."""

    entry_index: int = 0
    term: int = 0

    def reaches(self, other: Position) -> bool:
        """Returns whether a log that ends here can contain `other`."""
        return self.entry_index >= other.entry_index and self.term >= other.term

    def __str__(self) -> str:
        return f"entry {self.entry_index} of term {self.term}"


class CommitRecord(NamedTuple):
    cluster_id: int
    node_id: int
    position: Position

    def is_about(self, cluster_id: int, node_id: int) -> bool:
        """Returns whether this is that member's record. An earlier version may leave another's."""
        return (self.cluster_id, self.node_id) == (cluster_id, node_id)


def read_record(data_dir: Path) -> CommitRecord | None:
    """Returns the latest record, or None without the file. Raises StorageError and OSError."""
    path = data_dir / COMMIT_RECORD
    try:
        records = list(filter(None, _decode_slots(path.read_bytes())))
    except FileNotFoundError:
        return None
    if not records:
        raise StorageInDoubt(
            f"{path} is unreadable, so it cannot show whether the database has its latest writes;"
            " delete that file to use the database as it is"
        )
    return max(records)


def _decode_slots(content: bytes) -> list[CommitRecord | None]:
    """Returns the record in each slot, or None for a damaged one."""
    return [_decode(content[slot * _SLOT_BYTES :]) for slot in range(_SLOT_COUNT)]


def _decode(slot: bytes) -> CommitRecord | None:
    fields = slot[: _FIELDS.size]
    if len(fields) < _FIELDS.size or not slot.startswith(_with_checksum(fields)):
        return None
    cluster_id, node_id, index, term = _FIELDS.unpack(fields)
    return CommitRecord(cluster_id, node_id, Position(index, term))


def _encode(record: CommitRecord) -> bytes:
    fields = _FIELDS.pack(record.cluster_id, record.node_id, *record.position)
    return _with_checksum(fields).ljust(_SLOT_BYTES, b"\0")  # Zeros fill the rest of the block.


def _with_checksum(fields: bytes) -> bytes:
    return fields + _CHECKSUM.pack(crc32(fields))


class CommitRecorder:
    """Writes the record in a thread of its own, so that no request waits for its sync.

    A failed write or sync only leaves an earlier record, so it does not stop the member. The next
    attempt writes the whole slot again, and does not rely on a second sync of the same data.
    """

    def __init__(self, data_dir: Path, identity: Identity) -> None:
        self._path = data_dir / COMMIT_RECORD
        self._identity = identity
        self._worker = Worker("commit record")
        self._latest = Position()
        self._slots = [Position()] * _SLOT_COUNT
        self._is_loaded = False
        self._has_failed = False

    def record(self, position: Position) -> None:
        """Starts to write `position`, unless a write is in progress or both slots have it."""
        self._latest = position
        if position > min(self._slots) and not self._worker.is_busy_in_other_thread:
            self._worker.run(self._write_latest, self._report)

    def close(self) -> None:
        """Waits until the latest position is written. The caller still holds the directory lock."""
        if self._latest > max(self._slots):
            self._worker.run(self._write_latest, self._report)
        self._worker.end()
        self._worker.join()

    def _write_latest(self) -> None:
        record = CommitRecord(self._identity.cluster_id, self._identity.node_id, self._latest)
        if not self._is_loaded:
            self._load_slots(record)
        oldest = min(self._slots)
        if record.position > oldest:
            slot = self._slots.index(oldest)
            descriptor = os.open(self._path, os.O_WRONLY | os.O_NOFOLLOW)
            try:
                os.pwrite(descriptor, _encode(record), slot * _SLOT_BYTES)
                system.fsync(descriptor)
            finally:
                os.close(descriptor)
            self._slots[slot] = record.position

    def _load_slots(self, first: CommitRecord) -> None:
        """Reads this member's file. If there is none, creates it with `first` in each slot."""
        stored = read_record(self._path.parent)
        if stored is None or not stored.is_about(first.cluster_id, first.node_id):
            with atomic_write(self._path) as file:
                file.write(_encode(first) * _SLOT_COUNT)
        records = _decode_slots(self._path.read_bytes())
        self._slots = [Position() if record is None else record.position for record in records]
        self._is_loaded = True

    def _report(self, error: BaseException | None) -> None:
        if error is not None and not self._has_failed:
            log.warning("cannot write", path=str(self._path), cause=str(error))
        self._has_failed = error is not None
