"""Indexes the entries of etcd's Raft log, and reads them from its files when they are needed.

The log can be much larger than the store, so memory holds only a few numbers for each entry.
"""

import re
from array import array
from collections.abc import Container, Iterable, Iterator
from contextlib import ExitStack
from enum import Enum, auto
from pathlib import Path
from typing import BinaryIO, Final

from google_crc32c import extend

from vard_http._backup.errors import TransferError
from vard_http._backup.etcd import messages as pb
from vard_http._protobuf.protobuf import decode


class Topic(Enum):
    """Says what an entry is about, as far as its first bytes tell."""

    EMPTY = auto()
    MEMBERSHIP = auto()
    ATTRIBUTES = auto()
    """Each start of a member publishes its attributes. A few other requests look the same."""
    SYNC = auto()
    V2 = auto()
    KEYS = auto()
    LEASE = auto()
    ALARM = auto()
    OTHER = auto()


NOT_EMPTY: Final = tuple(topic for topic in Topic if topic is not Topic.EMPTY)

_TOPIC_BY_FIRST_BYTE: Final = {
    b"": Topic.EMPTY,
    b"\x22": Topic.KEYS,
    b"\x2a": Topic.KEYS,
    b"\x32": Topic.KEYS,
    b"\x42": Topic.LEASE,
    b"\x4a": Topic.LEASE,
    b"\x52": Topic.ALARM,
}
"""An InternalRaftRequest begins with the tag of its request: here fields 4 to 6, and 8 to 10."""

_HEAD_BYTES: Final = 32
"""A v2 request has its ID, its method and the beginning of its path within this many bytes."""

_V2_REQUEST: Final = re.compile(rb"\x08[\x80-\xff]*[\x00-\x7f]\x12")
"""A v2 request begins with its ID as field 1, a varint, and then has the tag of field 2."""

_SYNC: Final = b"\x12\x04SYNC"
"""This is the method of a v2 request, as field 2 with its length."""

_ATTRIBUTES_TAG: Final = b"\xaa\x51"
"""From 3.6 on, a member publishes itself with field 1301 of an InternalRaftRequest."""


def _topic_of(entry: pb.EtcdEntry) -> Topic:
    if entry.kind == pb.CONFIGURATION:
        return Topic.MEMBERSHIP
    head = entry.data[:_HEAD_BYTES]
    if topic := _TOPIC_BY_FIRST_BYTE.get(head[:1]):
        return topic
    if not _V2_REQUEST.match(head):
        return Topic.ATTRIBUTES if _ATTRIBUTES_TAG in head else Topic.OTHER
    if _SYNC in head:
        return Topic.SYNC
    return Topic.ATTRIBUTES if b"/0/members/" in head else Topic.V2


class Log:
    """Holds consecutive entries, from the index `first` to the index `last`."""

    def __init__(self) -> None:
        self.first = 1
        self._terms = array("Q")
        self._checksums = array("I")
        self._topics: list[Topic] = []
        self._paths: list[Path] = []
        self._offsets = array("Q")
        self._sizes = array("Q")

    @property
    def last(self) -> int:
        return self.first + len(self._terms) - 1

    def add(self, encoded: bytes, path: Path, offset: int, size: int) -> None:
        """Adds the entry of the record at that place. Raises DecodeError.

        It replaces all entries from its index on. After a gap, it replaces the earlier ones too.
        """
        entry = decode(pb.EtcdEntry, encoded)
        if entry.index != self.last + 1:
            if not self.first <= entry.index <= self.last:
                self.first = entry.index
            self._delete(slice(entry.index - self.first, None))
        self._terms.append(entry.term)
        self._checksums.append(extend(0, encoded))
        self._topics.append(_topic_of(entry))
        self._paths.append(path)
        self._offsets.append(offset)
        self._sizes.append(size)

    def continue_from(self, start: pb.Position, snapshots: Iterable[pb.Position]) -> None:
        """Keeps only the entries that belong to one history with the snapshot at `start`.

        The files still have the entries that a leader's snapshot has replaced, and `snapshots` are
        the positions of all snapshots. Raises TransferError if entries after `start` are missing.
        """
        for snapshot in sorted(snapshots):
            if self.first <= snapshot.index <= start.index and not self._has(snapshot):
                self._delete(slice(snapshot.index + 1 - self.first))
                self.first = snapshot.index + 1
        if not self._terms or self._terms[-1] < start.term:
            self._delete(slice(None))
            self.first = start.index + 1
        if self.first > start.index + 1:
            raise TransferError(
                f"etcd's log lacks entry {self.first - 1}; use another member's data directory"
            )

    def _has(self, position: pb.Position) -> bool:
        return self.term_at(position.index) == position.term

    def _delete(self, part: slice) -> None:
        del self._terms[part]
        del self._checksums[part]
        del self._topics[part]
        del self._paths[part]
        del self._offsets[part]
        del self._sizes[part]

    def term_at(self, index: int) -> int | None:
        return self._terms[index - self.first] if self.first <= index <= self.last else None

    def checksum_at(self, index: int) -> int | None:
        """Returns the CRC-32C of an entry's term, index and request, unless the log lacks it."""
        return self._checksums[index - self.first] if self.first <= index <= self.last else None

    def indexes(self, topics: Container[Topic], after: int = 0) -> Iterator[int]:
        """Yields the indexes of the entries that are about one of `topics`, in order."""
        for index in range(max(after + 1, self.first), self.last + 1):
            if self._topics[index - self.first] in topics:
                yield index

    def read(self, indexes: Iterable[int]) -> Iterator[pb.EtcdEntry]:
        """Yields the entries at these indexes, which the log must have. Raises OSError."""
        with ExitStack() as stack:
            files: dict[Path, BinaryIO] = {}
            for index in indexes:
                at = index - self.first
                path = self._paths[at]
                if (file := files.get(path)) is None:
                    file = files[path] = stack.enter_context(path.open("rb"))
                file.seek(self._offsets[at])
                yield decode(pb.EtcdEntry, decode(pb.Record, file.read(self._sizes[at])).data)
