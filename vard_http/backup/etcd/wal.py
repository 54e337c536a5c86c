"""etcd's write-ahead log: `member/wal/<sequence>-<index>.wal`.

A file is a row of frames: a length of 8 bytes (little-endian; the record's size in the lower 56
bits, and if the topmost bit is set the padding in the three lowest of the upper byte), a
walpb.Record, the padding. Every record has the CRC-32C of all data up to and including its own;
that runs on from file to file, each of which begins with a record that repeats it. A length of 0
is the space that was reserved behind the last record. (Source: etcd, wal/decoder.go, wal/wal.go.)
"""

import re
from collections.abc import Iterator, Sequence
from enum import IntEnum
from pathlib import Path
from typing import Final

import msgspec
from google_crc32c import extend

from vard_http.backup.errors import TransferError
from vard_http.backup.etcd import messages as pb
from vard_http.v3.pb.protobuf import DecodeError, decode

_NAME: Final = re.compile(r"([0-9a-f]{16})-([0-9a-f]{16})\.wal")
_FRAME_HEADER_BYTES: Final = 8
_SECTOR_BYTES: Final = 512
_MAX_RECORD_BYTES: Final = 1 << 26


class Wal(msgspec.Struct, frozen=True):
    """All that is in the files, in the order in which it was written.

    `entries` may repeat indexes: a later one replaces all from its index on.
    """

    member: pb.WalMetadata
    state: pb.EtcdHardState
    snapshots: frozenset[pb.Position]
    entries: Sequence[pb.EtcdEntry]


class _Kind(IntEnum):
    IDENTITY = 1
    ENTRY = 2
    STATE = 3
    CRC = 4
    SNAPSHOT = 5


class _TornWrite(Exception):
    """The last record was not written to its end."""


def wal_files(directory: Path) -> list[Path]:
    """The files of a log in their order. Raises TransferError if there are none, or one is
    missing between them."""
    names = sorted(path for path in directory.iterdir() if _NAME.fullmatch(path.name))
    if not names:
        raise TransferError(f"{directory} holds no .wal file; give --wal-dir if it is elsewhere")
    numbers = [int(path.name[:16], 16) for path in names]
    if numbers != list(range(numbers[0], numbers[0] + len(numbers))):
        raise TransferError(f"{directory} lacks a .wal file between {names[0]} and {names[-1]}")
    return names


def read_wal(files: Sequence[Path]) -> Wal:
    """What is in `files`, but for a last record that a crash cut short.

    Raises TransferError if anything fails its checksum or is no record.
    """
    identities: set[bytes] = set()
    state = pb.EtcdHardState()
    snapshots: set[pb.Position] = set()
    entries: list[pb.EtcdEntry] = []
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
                    snapshots.add(decode(pb.Position, record.data))
                case kind:
                    raise damaged(path, f"it has a record of the unknown type {kind}")
            if len(identities) > 1:
                raise damaged(path, "it belongs to two members")
        except DecodeError as error:
            raise damaged(path, str(error)) from error
    return Wal(decode(pb.WalMetadata, b"".join(identities)), state, frozenset(snapshots), entries)


def entries_after(entries: Sequence[pb.EtcdEntry], start: int) -> list[pb.EtcdEntry]:
    """The log behind index `start`, without what was replaced. Raises TransferError for a gap."""
    log: list[pb.EtcdEntry] = []
    for entry in entries:
        place = entry.index - start - 1
        if place < 0:
            continue
        if place > len(log):
            raise TransferError(
                f"the log of etcd lacks entry {start + len(log) + 1}; use another member's data"
                " directory"
            )
        del log[place:]
        log.append(entry)
    return log


def damaged(path: Path, what: str) -> TransferError:
    """The error for a file of etcd's that cannot be trusted."""
    return TransferError(f"{path} is damaged: {what}; use another member's data directory")


def _records(files: Sequence[Path]) -> Iterator[tuple[Path, pb.Record]]:
    """Every record but the checksums that begin a file, which are verified."""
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
                    raise _TornWrite if not intact else damaged(path, "a checksum is wrong")
                yield path, record
        except _TornWrite:
            if path != files[-1]:
                raise damaged(path, "it ends within a record") from None


def _frames(path: Path, content: bytes) -> Iterator[tuple[pb.Record, bool]]:
    """Each record, and whether it looks as if it was written to its end, as etcd tells that.

    Raises _Torn, TransferError.
    """
    position, end = 0, len(content)
    while position < end:
        if end - position < _FRAME_HEADER_BYTES:
            raise _TornWrite
        length = int.from_bytes(content[position : position + _FRAME_HEADER_BYTES], "little")
        if not length:
            return
        size = length & ((1 << 56) - 1)
        padding = length >> 56 & 7 if length >> 63 else 0
        if size > _MAX_RECORD_BYTES:
            raise damaged(path, f"a record of {size} bytes is announced at {position}")
        start = position + _FRAME_HEADER_BYTES
        position = start + size + padding
        if position > end:
            raise _TornWrite
        intact = not _has_unwritten_sector(content, start, position)
        try:
            yield decode(pb.Record, content[start : start + size]), intact
        except DecodeError as error:
            raise (
                damaged(path, f"the record at {start}: {error}") if intact else _TornWrite
            ) from error


def _has_unwritten_sector(content: bytes, start: int, end: int) -> bool:
    """Whether the part of some disk sector between both is all zeros, and so was never written."""
    while start < end:
        sector_end = min(end, start - start % _SECTOR_BYTES + _SECTOR_BYTES)
        if not content[start:sector_end].strip(b"\0"):
            return True
        start = sector_end
    return False
