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
_SEGMENT_BYTES: Final = 64_000_000
"""etcd begins a new file once a write has reached this size."""
_V3_WRITE_TAGS: Final = (b"\x22", b"\x32")
"""An InternalRaftRequest with a Put (field 4) or a Txn (field 6) begins with one of these."""


class Wal(msgspec.Struct, frozen=True):
    """Holds the content of the log files, in the order in which it was written.

    `entries` may repeat an index, in which case the later entry replaces all from that index on.
    """

    member: pb.WalMetadata
    state: pb.EtcdHardState
    snapshots: frozenset[pb.Position]
    entries: Sequence[pb.EtcdEntry]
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


def read_wal(files: Sequence[Path], applied: int = 0) -> Wal:
    """Reads all records in `files`, up to one that looks torn by a crash.

    The v3 values up to the index `applied` are in the database, so those entries come back empty,
    except for the last one. Raises TransferError for a wrong checksum or a malformed record.
    """
    identities: set[bytes] = set()
    state = pb.EtcdHardState()
    snapshots: set[pb.Position] = set()
    entries: list[pb.EtcdEntry] = []
    last_applied = pb.EtcdEntry()
    doubt = ""
    try:
        for path, record in _records(files):
            try:
                match record.kind:
                    case _Kind.IDENTITY:
                        identities.add(record.data)
                    case _Kind.ENTRY:
                        entry = decode(pb.EtcdEntry, record.data)
                        if entry.index <= applied and entry.data.startswith(_V3_WRITE_TAGS):
                            last_applied.data = b""
                            last_applied = entry
                        entries.append(entry)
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
    return Wal(member, state, frozenset(snapshots), entries, doubt)


def entries_after(entries: Sequence[pb.EtcdEntry], start: pb.Position) -> list[pb.EtcdEntry]:
    """Returns the log after the snapshot at `start`, without replaced entries.

    Raises TransferError for a gap.
    """
    log: list[pb.EtcdEntry] = []
    for entry in entries:
        offset = entry.index - start.index - 1
        if offset < 0 or entry.term < start.term:
            log.clear()  # This entry, or the snapshot, has replaced all later ones too.
            continue
        if offset > len(log):
            raise TransferError(
                f"etcd's log lacks entry {start.index + len(log) + 1}; use another member's"
                " data directory"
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
        content = path.read_bytes()
        try:
            for start, end in _frames(path, content):
                try:
                    record = decode(pb.Record, content[start:end])
                except DecodeError as error:
                    raise _unreadable(path, content, start, end, str(error)) from error
                if record.kind == _Kind.CRC:
                    if crc not in (0, record.crc):
                        raise damaged(path, "it does not continue the file before it")
                    crc = record.crc
                    continue
                crc = extend(crc, record.data)
                if crc != record.crc:
                    raise _unreadable(path, content, start, end, "a checksum is wrong")
                yield path, record
        except _TornWrite:
            if path != files[-1]:  # a crash can tear only the end of the last file
                raise damaged(path, "it ends within a record") from None
            raise


def _frames(path: Path, content: bytes) -> Iterator[tuple[int, int]]:
    """Yields where each record starts and ends. Raises _TornWrite and TransferError."""
    position = 0
    end = len(content)
    while position < end:
        start = position + _FRAME_HEADER_BYTES
        if start > end:
            raise _TornWrite
        length = int.from_bytes(content[position:start], "little")
        if not length:
            if content.count(0, position) < end - position:
                raise _TornWrite
            return
        size = length & _SIZE_MASK
        if size > _MAX_TORN_RECORD_BYTES and size > end - position:
            raise damaged(path, f"it declares a record of {size} bytes at {position}")
        padding = (length >> _SIZE_BITS) & _PADDING_MASK if length & _HAS_PADDING else 0
        position = start + size + padding
        if position > end:
            raise _TornWrite
        yield start, start + size


def _unreadable(path: Path, content: bytes, start: int, end: int, why: str) -> Exception:
    """Returns the error for an invalid record, which is torn by etcd's own test or damaged."""
    if _has_unwritten_sector(content, start, end):
        return _TornWrite()
    return damaged(path, f"in the record at {start}, {why}")


def _has_unwritten_sector(content: bytes, start: int, end: int) -> bool:
    """Returns whether the range's part of some disk sector is all zeros, and so unwritten."""
    while start < end:
        sector_end = min(end, start - start % _SECTOR_BYTES + _SECTOR_BYTES)
        if not content[start:sector_end].strip(b"\0"):
            return True
        start = sector_end
    return False
