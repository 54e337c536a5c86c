"""Writes and reads the backup files of `vard-http backup`.

    MAGIC  length header  length chunk  length chunk ...  0  SHA-256 of everything before it

Lengths are 4 bytes, big-endian. The header is MessagePack, and the chunks are those of a state
machine snapshot. The file is written and read as a stream, so a backup of any size needs little
memory, and truncation at any point is detected.

archive_content.py decodes the chunks. This module imports nothing of the server, which would take
longer than a small backup.
"""

from collections.abc import Callable, Generator, Iterable, Iterator
from hashlib import sha256
from itertools import chain
from pathlib import Path
from typing import BinaryIO, Final

import msgspec

from vard_http._backup.errors import DamagedFile
from vard_http._util.data_directory import is_in_data_directory
from vard_http._util.files import atomic_write
from vard_http._util.sizes import MAX_MESSAGE_BYTES

SUFFIX: Final = ".backup"
MAGIC: Final = b"vard-http backup\n"

VERSIONS: Final = (1, 2)
"""Version 2 adds the appliers' state, such as the v3 store (_statemachine/appliers.py).
"""

_LENGTH_BYTES: Final = 4


class _Versioned(msgspec.Struct):
    version: int


class Header(msgspec.Struct, frozen=True, omit_defaults=True):
    """Identifies the cluster, and the Raft and etcd indexes at which a backup was taken.

    `version` is the version of the file format. The fields with a default are 0 if unknown, as in
    files from before 0.8.0. Every release ignores the fields that it does not know.
    """

    version: int
    cluster_id: int
    raft_index: int
    raft_term: int
    etcd_index: int
    revision: int = 0
    time_ns: int = 0
    timeline: int = 0
    estimated_bytes: int = 0
    incarnation_tag: int = msgspec.field(default=0, name="history_tag")
    previous_ns: int = 0
    """A scheduled backup's member has begun no other since this time, which exposes a clone's."""


def write_archive(header: Header, chunks: Iterable[bytes]) -> Generator[bytes]:
    """Yields the bytes of a backup file in parts."""
    return write_frames(MAGIC, header, chunks)


def write_frames(magic: bytes, header: msgspec.Struct, chunks: Iterable[bytes]) -> Generator[bytes]:
    checksum = sha256()
    beginning = magic + _frame(msgspec.msgpack.encode(header))
    terminator = _frame(b"")
    for part in chain([beginning], map(_frame, chunks), [terminator]):
        checksum.update(part)
        yield part
    yield checksum.digest()


class FrameReader:
    """Reads what `write_frames` wrote once, from start to end.

    After the last chunk, `checksum` holds the SHA-256 of the content in hex.
    """

    def __init__(self, file: BinaryIO, name: str) -> None:
        self._file = file
        self.name = name
        self._sha256 = sha256()
        self.checksum = ""

    def read_header[T](self, magic: bytes, what: str, header_type: type[T], max_version: int) -> T:
        """Reads and returns the file's header.

        Raises TransferError unless the file is `what`, in a known version.
        """
        if self._read_exactly(len(magic)) != magic:
            raise DamagedFile(f"{self.name} is not {what}")
        frame = self._read_frame()
        version = self.decode(frame, _Versioned).version
        if not 1 <= version <= max_version:
            raise DamagedFile(
                f"{self.name} has format version {version}, but this release supports up to"
                f" {max_version}; restore it with the release that created it"
            )
        return self.decode(frame, header_type)

    def decode[T](self, frame: bytes, frame_type: type[T]) -> T:
        try:
            return msgspec.msgpack.decode(frame, type=frame_type)
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            raise self.damaged(f"a part of it is unreadable ({error})") from error

    def chunks(self) -> Iterator[bytes]:
        """Yields the chunks. Raises TransferError for a damaged file, at the latest at its end."""
        while part := self._read_frame():
            yield part
        expected = self._sha256.digest()
        if self._read_exactly(len(expected)) != expected:
            raise self.damaged("its checksum does not match")
        if self._file.read(1):
            raise self.damaged("it has trailing data")
        self.checksum = expected.hex()

    def check(self) -> None:
        """Reads the rest of the file. Raises TransferError if it is damaged."""
        for _ in self.chunks():
            pass

    def _read_frame(self) -> bytes:
        length = int.from_bytes(self._read_exactly(_LENGTH_BYTES), "big")
        if length > MAX_MESSAGE_BYTES:
            raise self.damaged(f"it declares a part of {length} bytes")
        return self._read_exactly(length)

    def _read_exactly(self, length: int) -> bytes:
        data = self._file.read(length)
        if len(data) < length:
            raise self.damaged("it is truncated")
        self._sha256.update(data)
        return data

    def damaged(self, what: str) -> DamagedFile:
        return DamagedFile(f"{self.name} is damaged: {what}; use another backup")


class ArchiveReader(FrameReader):
    def __init__(self, file: BinaryIO, name: str) -> None:
        """Reads the header. Raises TransferError unless the file is a backup of a known version."""
        super().__init__(file, name)
        what = "a backup made by `vard-http backup`"
        self.header = self.read_header(MAGIC, what, Header, VERSIONS[-1])


def _frame(data: bytes) -> bytes:
    return len(data).to_bytes(_LENGTH_BYTES, "big") + data


Progress = Callable[[int], None]
"""A Progress callback receives the number of bytes written so far."""


def save_verified(path: Path, parts: Iterable[bytes], progress: Progress) -> Header:
    """Writes a backup file, verifies it, and only then moves it to `path`. Returns its header.

    Only the file's owner may read it. Raises TransferError if `parts` are not a complete backup.
    """
    with atomic_write(path, inherits_owner=is_in_data_directory(path)) as file:
        for part in parts:
            file.write(part)
            progress(file.tell())
        file.seek(0)
        reader = ArchiveReader(file, "the received backup")
        reader.check()
    return reader.header
