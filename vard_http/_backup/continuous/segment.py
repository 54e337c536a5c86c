"""The file format of a segment of the log.

It has the framing of a backup (archive.py), with its own magic and header. Each chunk is a
MessagePack array of `Record`s.
"""

from collections.abc import Generator, Iterable, Iterator, Sequence
from typing import BinaryIO, Final

import msgspec

from vard_http._backup.archive import FrameReader, write_frames
from vard_http.raft import Entry

MAGIC: Final = b"vard-http changes\n"
VERSION: Final = 1

_CHUNK_BYTES: Final = 1 << 20


class SegmentHeader(msgspec.Struct, frozen=True):
    version: int
    stem: str
    """The file's name without suffixes, which exposes a file that has taken another's location."""
    previous_checksum: int
    """The `entry_checksum` of the entry before the first."""
    history_excluded: Sequence[bytes]
    """The leader's --history-exclude, which a replay has to respect too."""
    complete_ns: int = 0
    """The `Record.not_before_ns` that the next entry would have got."""


class Record(msgspec.Struct, array_like=True, frozen=True, gc=False):
    """Holds a log entry, with the time at which the member saw that it was applied."""

    index: int
    term: int
    kind: int
    data: bytes
    seen_ns: int
    """Like the time of a change, it says if clocks disagreed; see `moments.with_doubt`."""
    not_before_ns: int = 0
    """The earlier entries hold every write that was acknowledged by this time. It is 0 if unknown.

    On a standby, these are the writes of its source. Files of 0.8 lack the field.
    """

    @property
    def entry(self) -> Entry:
        return Entry(self.index, self.term, self.kind, self.data)


def write_segment(header: SegmentHeader, records: Iterable[Record]) -> Generator[bytes]:
    return write_frames(MAGIC, header, _chunks(records))


def _chunks(records: Iterable[Record]) -> Iterator[bytes]:
    chunk: list[Record] = []
    size = 0
    for record in records:
        if size >= _CHUNK_BYTES:
            yield msgspec.msgpack.encode(chunk)
            chunk = []
            size = 0
        chunk.append(record)
        size += len(record.data)
    yield msgspec.msgpack.encode(chunk)


def read_segment(file: BinaryIO, name: str) -> tuple[SegmentHeader, list[Record]]:
    """Reads a whole segment, so that nothing of a damaged one is applied. Raises TransferError."""
    reader = FrameReader(file, name)
    header = reader.read_header(MAGIC, "a segment of a continuous backup", SegmentHeader, VERSION)
    records = []
    for chunk in reader.chunks():
        records += reader.decode(chunk, list[Record])
    return header, records
