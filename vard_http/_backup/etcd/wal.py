"""Reads etcd's write-ahead log, `member/wal/<sequence>-<index>.wal`.

A file is a sequence of frames: an 8-byte little-endian length field, a walpb.Record, and padding.
The lower 56 bits of the field are the record's size. If its top bit is set, the lowest three bits
of the top byte are the padding's size. A field of 0 marks the preallocated space at the end.

Every record has the CRC-32C of all data up to and including its own. That checksum continues across
files, each of which starts with a record that repeats it. (Source: etcd, wal/decoder.go,
wal/wal.go.)
"""

import re
from collections.abc import Iterator, Sequence
from enum import IntEnum
from pathlib import Path
from typing import Final

import msgspec
from google_crc32c import extend

from vard_http._backup.errors import TransferError
from vard_http._backup.etcd import messages as pb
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


class Wal(msgspec.Struct, frozen=True):
    """Holds the content of the log files, in the order in which it was written.

    `entries` may repeat an index, in which case the later entry replaces all from that index on.
    """

    member: pb.WalMetadata
    state: pb.EtcdHardState
    snapshots: frozenset[pb.Position]
    entries: Sequence[pb.EtcdEntry]
    is_torn: bool = False
    """The last file has data after the last valid record: a torn write, or the rest of the log."""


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


def read_wal(files: Sequence[Path]) -> Wal:
    """Reads all records in `files`, up to one that looks torn by a crash.

    Raises TransferError for a wrong checksum or a malformed record.
    """
    identities: set[bytes] = set()
    state = pb.EtcdHardState()
    snapshots: set[pb.Position] = set()
    entries: list[pb.EtcdEntry] = []
    is_torn = False
    try:
        for path, record in _records(files):
            try:
                match record.kind:
                    case _Kind.IDENTITY:
                        identities.add(record.data)
                    case _Kind.ENTRY:
                        entries.append(decode(pb.EtcdEntry, record.data))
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
        is_torn = True
    member = decode(pb.WalMetadata, b"".join(identities))
    return Wal(member, state, frozenset(snapshots), entries, is_torn)


def entries_after(entries: Sequence[pb.EtcdEntry], start: int) -> list[pb.EtcdEntry]:
    """Returns the log after index `start`, without replaced entries.

    Raises TransferError for a gap.
    """
    log: list[pb.EtcdEntry] = []
    for entry in entries:
        offset = entry.index - start - 1
        if offset < 0:
            log.clear()  # This entry has replaced all later ones too.
            continue
        if offset > len(log):
            raise TransferError(
                f"etcd's log lacks entry {start + len(log) + 1}; use another member's data"
                " directory"
            )
        del log[offset:]
        log.append(entry)
    return log


def damaged(path: Path, what: str) -> TransferError:
    """Returns the error for a corrupt file in etcd's data directory."""
    return TransferError(f"{path} is damaged: {what}; use another member's data directory")


def _records(files: Sequence[Path]) -> Iterator[tuple[Path, pb.Record]]:
    """Verifies the running checksum, and yields every record except the checksum records.

    Raises _TornWrite and TransferError.
    """
    crc = 0
    for path in files:
        try:
            for record, intact in _frames(path, path.read_bytes()):
                if record.kind == _Kind.CRC:
                    if crc not in (0, record.crc):
                        raise damaged(path, "it does not continue the file before it")
                    crc = record.crc
                    continue
                crc = extend(crc, record.data)
                if crc != record.crc:
                    if not intact:
                        raise _TornWrite
                    raise damaged(path, "a checksum is wrong")
                yield path, record
        except _TornWrite:
            if path != files[-1]:  # a crash can tear only the end of the last file
                raise damaged(path, "it ends within a record") from None
            raise


def _frames(path: Path, content: bytes) -> Iterator[tuple[pb.Record, bool]]:
    """Yields each record, and whether it appears completely written by etcd's own test.

    Raises _TornWrite and TransferError.
    """
    position = 0
    end = len(content)
    while position < end:
        if end - position < _FRAME_HEADER_BYTES:
            raise _TornWrite
        length = int.from_bytes(content[position : position + _FRAME_HEADER_BYTES], "little")
        if not length:
            if content.count(0, position) < end - position:
                raise _TornWrite
            return
        size = length & _SIZE_MASK
        padding = (length >> _SIZE_BITS) & _PADDING_MASK if length & _HAS_PADDING else 0
        if size > max(_MAX_TORN_RECORD_BYTES, end - position):
            raise damaged(path, f"it declares a record of {size} bytes at {position}")
        start = position + _FRAME_HEADER_BYTES
        position = start + size + padding
        if position > end:
            raise _TornWrite
        intact = not _has_unwritten_sector(content, start, position)
        try:
            yield decode(pb.Record, content[start : start + size]), intact
        except DecodeError as error:
            if not intact:
                raise _TornWrite from error
            raise damaged(path, f"the record at {start}: {error}") from error


def _has_unwritten_sector(content: bytes, start: int, end: int) -> bool:
    """Returns whether the range's part of some disk sector is all zeros, and so unwritten."""
    while start < end:
        sector_end = min(end, start - start % _SECTOR_BYTES + _SECTOR_BYTES)
        if not content[start:sector_end].strip(b"\0"):
            return True
        start = sector_end
    return False
