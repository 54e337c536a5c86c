"""Reads etcd's write-ahead log, `member/wal/<sequence>-<index>.wal`.

A file is a sequence of frames: an 8-byte little-endian length field, a walpb.Record, and padding.
The lower 56 bits of the field are the record's size. If its top bit is set, the lowest three bits
of the top byte are the padding's size. A field of 0 marks the preallocated space at the end.

Every record has the CRC-32C of all data up to and including its own. That checksum continues across
files, each of which starts with a record that repeats it. (Source: etcd, wal/decoder.go,
wal/wal.go.)
"""

import os
import re
from collections.abc import Iterator, Sequence
from enum import IntEnum
from pathlib import Path
from typing import BinaryIO, Final

import msgspec
from google_crc32c import extend

from vard_http._backup.errors import TransferError
from vard_http._backup.etcd import messages as pb
from vard_http._backup.etcd.log import Log
from vard_http._protobuf.protobuf import DecodeError, decode

_NAME: Final = re.compile(r"([0-9a-f]{16})-([0-9a-f]{16})\.wal")
_FRAME_HEADER_BYTES: Final = 8
_SIZE_BITS: Final = 56
_SIZE_MASK: Final = (1 << _SIZE_BITS) - 1
_PADDING_MASK: Final = 0b111
_HAS_PADDING: Final = 1 << 63
_SECTOR_BYTES: Final = 512
_MAX_TORN_RECORD_BYTES: Final = 1 << 26
"""A larger record that exceeds its file counts as damage. One within the file has no limit."""
_SEGMENT_BYTES: Final = 64_000_000
"""etcd begins a new file once a write has reached this size."""
_READ_BYTES: Final = 1 << 20


class Wal(msgspec.Struct, frozen=True):
    """Holds the content of the log files."""

    member: pb.WalMetadata
    state: pb.EtcdHardState
    snapshots: frozenset[pb.Position]
    log: Log
    doubt: str = ""
    """Says why the log may go on after these entries. A crash looks just like such damage."""


class _Kind(IntEnum):
    IDENTITY = 1
    ENTRY = 2
    STATE = 3
    CRC = 4
    SNAPSHOT = 5


class _TornWrite(Exception):
    """A crash interrupted the write of the last record."""


def wal_files(directory: Path) -> list[Path]:
    """Returns the log's files in order. Raises TransferError if any or all are missing."""
    names = sorted(path for path in directory.iterdir() if _NAME.fullmatch(path.name))
    if not names:
        raise TransferError(f"{directory} holds no .wal file; give --wal-dir if it is elsewhere")
    numbers = [int(path.name[:16], 16) for path in names]
    if numbers != list(range(numbers[0], numbers[0] + len(numbers))):
        raise TransferError(f"{directory} lacks a .wal file between {names[0]} and {names[-1]}")
    return names


def files_from(files: Sequence[Path], index: int) -> Sequence[Path]:
    """Returns the files from the one that has entry `index`. Each is named for its first entry."""
    earlier = [path for path in files if int(path.stem[17:], 16) <= index]
    return files[max(0, len(earlier) - 1) :]


def read_wal(files: Sequence[Path]) -> Wal:
    """Reads all records in `files`, up to one that looks torn by a crash.

    Raises TransferError for a wrong checksum or a malformed record.
    """
    identities: set[bytes] = set()
    state = pb.EtcdHardState()
    snapshots: set[pb.Position] = set()
    log = Log()
    doubt = ""
    try:
        for record, path, offset, size in _records(files):
            try:
                match record.kind:
                    case _Kind.IDENTITY:
                        identities.add(record.data)
                    case _Kind.ENTRY:
                        log.add(record.data, path, offset, size)
                    case _Kind.STATE:
                        state = decode(pb.EtcdHardState, record.data)
                    case _Kind.SNAPSHOT:
                        snapshot = decode(pb.WalSnapshot, record.data)
                        snapshots.add(pb.Position(snapshot.index, snapshot.term))
                    case kind:
                        raise damaged(path, f"it has a record of the unknown type {kind}")
                if len(identities) > 1:
                    raise damaged(path, "it belongs to two members")
            except DecodeError as error:
                raise damaged(path, str(error)) from error
    except _TornWrite:
        doubt = f"{files[-1]} is torn or damaged there"
    else:
        if files[-1].stat().st_size > _SEGMENT_BYTES:
            doubt = f"{files[-1]} is full, and the next file is missing"
    member = decode(pb.WalMetadata, b"".join(identities))
    return Wal(member, state, frozenset(snapshots), log, doubt)


def damaged(path: Path, what: str) -> TransferError:
    """Returns the error for a corrupt file in etcd's data directory."""
    return TransferError(f"{path} is damaged: {what}; use another member's data directory")


def _records(files: Sequence[Path]) -> Iterator[tuple[pb.Record, Path, int, int]]:
    """Verifies the running checksum, and yields each other record with its file, offset and size.

    Raises _TornWrite and TransferError.
    """
    crc = 0
    for path in files:
        try:
            for offset, frame in _frames(path):
                try:
                    record = decode(pb.Record, frame)
                except DecodeError as error:
                    raise _unreadable(path, offset, frame, str(error)) from error
                if record.kind == _Kind.CRC:
                    if crc not in (0, record.crc):
                        raise damaged(path, "it does not continue the file before it")
                    crc = record.crc
                    continue
                crc = extend(crc, record.data)
                if crc != record.crc:
                    raise _unreadable(path, offset, frame, "a checksum is wrong")
                yield record, path, offset, len(frame)
        except _TornWrite:
            if path != files[-1]:  # a crash can tear only the end of the last file
                raise damaged(path, "it ends within a record") from None
            raise


def _frames(path: Path) -> Iterator[tuple[int, bytes]]:
    """Yields the offset and the bytes of each record. Raises _TornWrite and TransferError."""
    with path.open("rb") as file:
        position = 0
        end = os.fstat(file.fileno()).st_size
        while position < end:
            start = position + _FRAME_HEADER_BYTES
            if start > end:
                raise _TornWrite
            length = int.from_bytes(file.read(_FRAME_HEADER_BYTES), "little")
            if not length:
                if not _has_only_zeros_left(file):
                    raise _TornWrite
                return
            size = length & _SIZE_MASK
            if size > _MAX_TORN_RECORD_BYTES and size > end - position:
                raise damaged(path, f"it declares a record of {size} bytes at {position}")
            padding = (length >> _SIZE_BITS) & _PADDING_MASK if length & _HAS_PADDING else 0
            position = start + size + padding
            if position > end:
                raise _TornWrite
            yield start, file.read(size)
            file.read(padding)


def _has_only_zeros_left(file: BinaryIO) -> bool:
    while part := file.read(_READ_BYTES):
        if part != bytes(len(part)):
            return False
    return True


def _unreadable(path: Path, offset: int, frame: bytes, why: str) -> Exception:
    """Returns the error for an invalid record, which is torn by etcd's own test or damaged."""
    if _has_unwritten_sector(offset, frame):
        return _TornWrite()
    return damaged(path, f"in the record at {offset}, {why}")


def _has_unwritten_sector(offset: int, frame: bytes) -> bool:
    """Returns whether the record's part of some disk sector is all zeros, and so unwritten."""
    starts = range(-(offset % _SECTOR_BYTES), len(frame), _SECTOR_BYTES)
    parts = (frame[max(0, start) : start + _SECTOR_BYTES] for start in starts)
    return any(part and not part.strip(b"\0") for part in parts)
