"""Writes and reads the backup files of `vard-http backup`.

    MAGIC  length header  length chunk  length chunk ...  0  SHA-256 of everything before it

Lengths are 4 bytes, big-endian. The header is MessagePack, and the chunks are those of a state
machine snapshot. The file is written and read as a stream, so a backup of any size needs little
memory, and truncation at any point is detected.
"""

import io
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from contextlib import contextmanager
from hashlib import sha256
from itertools import chain
from pathlib import Path
from typing import BinaryIO, Final, Protocol

import msgspec

from vard_http._backup.errors import DamagedFile, TransferError
from vard_http._backup.incarnation_tag import tag_of
from vard_http._backup.recovery.spool import Spool
from vard_http._gocompat.encoding import KEYS_PREFIX
from vard_http._statemachine import MemberRecord, ServerMachine, UnknownCommand
from vard_http._statemachine.appliers import chunk_kind, decode_chunk
from vard_http._statemachine.mvcc.keys.revisions import FIRST_REVISION
from vard_http._statemachine.mvcc.log.apply import V3Applier
from vard_http._statemachine.mvcc.snapshot import snapshot_applied_index, snapshot_revision
from vard_http._statemachine.v2 import (
    Node,
    Store,
    StoreSnapshotError,
    encode_store_snapshot,
)
from vard_http._statemachine.v2.tree import walk
from vard_http._storage.opening import is_in_data_directory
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
        self._name = name
        self._sha256 = sha256()
        self.checksum = ""

    def read_header[T](self, magic: bytes, what: str, header_type: type[T], max_version: int) -> T:
        """Reads and returns the file's header.

        Raises TransferError unless the file is `what`, in a known version.
        """
        if self._read_exactly(len(magic)) != magic:
            raise DamagedFile(f"{self._name} is not {what}")
        frame = self._read_frame()
        version = self.decode(frame, _Versioned).version
        if not 1 <= version <= max_version:
            raise DamagedFile(
                f"{self._name} has format version {version}, but this release supports up to"
                f" {max_version}; restore it with the release that created it"
            )
        return self.decode(frame, header_type)

    def decode[T](self, frame: bytes, frame_type: type[T]) -> T:
        try:
            return msgspec.msgpack.decode(frame, type=frame_type)
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            raise self.damaged(f"a part of it is unreadable ({error})") from error

    @contextmanager
    def decoding(self) -> Iterator[None]:
        """Reports invalid chunks as damage: they are used before the checksum has been read."""
        try:
            yield
        except (StoreSnapshotError, ValueError) as error:
            raise self.damaged(str(error)) from error
        except UnknownCommand as error:
            self.check()
            raise TransferError(f"{self._name}: {error}") from error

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
        return DamagedFile(f"{self._name} is damaged: {what}; use another backup")


class ArchiveReader(FrameReader):
    def __init__(self, file: BinaryIO, name: str) -> None:
        """Reads the header. Raises TransferError unless the file is a backup of a known version."""
        super().__init__(file, name)
        what = "a backup made by `vard-http backup`"
        self.header = self.read_header(MAGIC, what, Header, VERSIONS[-1])


def _frame(data: bytes) -> bytes:
    return len(data).to_bytes(_LENGTH_BYTES, "big") + data


class Chunks(Protocol):
    """Holds snapshot chunks that can be read repeatedly, from memory or from a file."""

    def __len__(self) -> int: ...
    def __iter__(self) -> Iterator[bytes]: ...


def first_v3_chunk(chunks: Iterable[bytes]) -> bytes | None:
    """Returns the decoded header of the v3 section, if there is one."""
    section = (chunk for chunk in chunks if chunk_kind(chunk) == V3Applier.kinds[0])
    return next(map(decode_chunk, section), None)


def revision_in(chunks: Iterable[bytes]) -> int:
    first = first_v3_chunk(chunks)
    return snapshot_revision(first) if first else FIRST_REVISION


class Content(msgspec.Struct, frozen=True):
    """Holds a cluster's state at one Raft index and term, read from any source.

    `machine` has the v2 state, and `applier_chunks` the snapshot chunks of everything else, such as
    the v3 store. `seed` is equal for equal content, and goes into the ID of a cluster that is
    restored from it. `notes` are messages for the operator.
    """

    machine: ServerMachine
    cluster_id: int
    index: int
    term: int
    seed: str
    applier_chunks: Chunks = ()
    notes: Sequence[str] = ()
    time_ns: int = 0
    """When the state was current, if its source says so."""
    lacks_v2: bool = False
    """The cluster had v2 data, but withheld it from this snapshot."""
    incarnation_tag: int = 0
    """It is set if the incarnation is only in `applier_chunks`, and not loaded into `machine`."""
    etcd_members: Sequence[MemberRecord] = ()
    """A snapshot of etcd has its members here, and not in `machine`."""

    @property
    def store(self) -> Store:
        """Returns the v2 store."""
        return self.machine.store

    @property
    def v3_index(self) -> int:
        """Returns the last log index that the v3 data reflects, or 0 if there is no v3 data.

        It exceeds `index` if the member stopped while it was installing a snapshot.
        """
        first = first_v3_chunk(self.applier_chunks)
        return snapshot_applied_index(first) if first else 0

    @property
    def revision(self) -> int:
        return revision_in(self.applier_chunks)

    def chunks(self) -> Iterator[bytes]:
        """Yields the whole state as snapshot chunks."""
        return chain(encode_store_snapshot(self.machine.image()), self.applier_chunks)

    @property
    def header(self) -> Header:
        version = VERSIONS[1] if self.applier_chunks else VERSIONS[0]
        return Header(
            version,
            self.cluster_id,
            self.index,
            self.term,
            self.store.index,
            self.revision,
            incarnation_tag=self.incarnation_tag
            or tag_of(self.machine.incarnation_applier.incarnation),
        )


def read_backup(path: Path) -> Content:
    """Reads and verifies a whole backup file. Raises TransferError and OSError."""
    with path.open("rb") as file:
        return read_content(file, str(path), [])


def read_content(file: BinaryIO, name: str, applier_chunks: list[bytes] | Spool) -> Content:
    """Reads and verifies a backup. All but v2's data is appended to `applier_chunks`."""
    reader = ArchiveReader(file, name)
    machine = ServerMachine()

    def v2_chunks(chunks: Iterable[bytes]) -> Iterator[bytes]:
        """Yields the chunks of the v2 store, and sets the others aside."""
        for chunk in chunks:
            if chunk_kind(chunk):
                applier_chunks.append(chunk)
            else:
                yield chunk

    with reader.decoding():
        machine.restore(v2_chunks(reader.chunks()))
    header = reader.header
    if machine.store.index != header.etcd_index:
        raise TransferError(f"{name} is damaged: its header belongs to another snapshot")
    seed = reader.checksum[:8]
    return Content(
        machine,
        header.cluster_id,
        header.raft_index,
        header.raft_term,
        seed,
        applier_chunks,
        time_ns=header.time_ns,
        incarnation_tag=header.incarnation_tag,
    )


def read_nodes(backup: bytes, name: str, top: bytes) -> tuple[Header, list[tuple[bytes, Node]]]:
    """Returns a backup's header, and the v2 nodes at and below `top` with their paths.

    `top` is a clean path such as b"/app", or b"/" for all nodes except the root itself. The list is
    empty if `top` does not exist. Raises TransferError, which calls the backup `name`, if it is
    damaged.
    """
    content = read_content(io.BytesIO(backup), name, [])
    top = top.rstrip(b"/")
    return content.header, list(walk(content.store.peek(KEYS_PREFIX + top), top))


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
