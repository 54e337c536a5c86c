"""Writes and reads the backup files of `vard-http backup`.

    MAGIC  length header  length chunk  length chunk ...  0  SHA-256 of everything before it

Lengths are 4 bytes, big-endian. The header is MessagePack, and the chunks are those of a state
machine snapshot. The file is written and read as a stream, so a backup of any size needs little
memory, and truncation at any point is detected.
"""

import io
from collections.abc import Callable, Iterable, Iterator, Sequence
from hashlib import sha256
from itertools import chain
from pathlib import Path
from typing import BinaryIO, Final

import msgspec

from vard_http.backup.errors import TransferError
from vard_http.gocompat.encoding import KEYS_PREFIX
from vard_http.statemachine import ServerMachine
from vard_http.statemachine.appliers import chunk_kind, decode_chunk
from vard_http.statemachine.mvcc.log.apply import V3Applier
from vard_http.statemachine.mvcc.snapshot import snapshot_applied_index
from vard_http.statemachine.v2 import (
    Directory,
    Node,
    Store,
    StoreSnapshotError,
    encode_store_snapshot,
)
from vard_http.util.files import atomic_write
from vard_http.util.sizes import MAX_MESSAGE_BYTES

MAGIC: Final = b"vard-http backup\n"
VERSIONS: Final = (1, 2)
"""Version 2 also holds the state of the appliers, such as the v3 store (statemachine/appliers.py).
"""

_LENGTH_BYTES: Final = 4


class Header(msgspec.Struct, frozen=True):
    """Identifies the cluster, and the Raft and etcd indexes at which a backup was taken.

    `version` is the version of the file format.
    """

    version: int
    cluster_id: int
    raft_index: int
    raft_term: int
    etcd_index: int


def write_archive(header: Header, chunks: Iterable[bytes]) -> Iterator[bytes]:
    """Yields the bytes of a backup file in parts."""
    checksum = sha256()
    beginning = MAGIC + _frame(msgspec.msgpack.encode(header))
    terminator = _frame(b"")
    for part in chain([beginning], map(_frame, chunks), [terminator]):
        checksum.update(part)
        yield part
    yield checksum.digest()


class ArchiveReader:
    """Reads a backup file once, from start to end.

    After the last chunk, `checksum` holds the SHA-256 of the content in hex.
    """

    def __init__(self, file: BinaryIO, name: str) -> None:
        """Reads the header. Raises TransferError unless the file is a backup of a known version."""
        self._file = file
        self._name = name
        self._sha256 = sha256()
        self.checksum = ""
        if self._read_exactly(len(MAGIC)) != MAGIC:
            raise TransferError(f"{name} is not a backup made by `vard-http backup`")
        try:
            self.header = msgspec.msgpack.decode(self._read_frame(), type=Header)
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            raise self._damaged(f"its header is unreadable ({error})") from error
        if self.header.version not in VERSIONS:
            raise TransferError(
                f"{name} has format version {self.header.version}, but this release supports up to"
                f" {VERSIONS[-1]}; restore it with the release that created it"
            )

    def chunks(self) -> Iterator[bytes]:
        """Yields the chunks. Raises TransferError for a damaged file, at the latest at its end."""
        while part := self._read_frame():
            yield part
        expected = self._sha256.digest()
        if self._read_exactly(len(expected)) != expected:
            raise self._damaged("its checksum does not match")
        if self._file.read(1):
            raise self._damaged("it has trailing data")
        self.checksum = expected.hex()

    def check(self) -> None:
        """Reads the rest of the file. Raises TransferError if it is damaged."""
        for _ in self.chunks():
            pass

    def _read_frame(self) -> bytes:
        length = int.from_bytes(self._read_exactly(_LENGTH_BYTES), "big")
        if length > MAX_MESSAGE_BYTES:
            raise self._damaged(f"it declares a part of {length} bytes")
        return self._read_exactly(length)

    def _read_exactly(self, length: int) -> bytes:
        data = self._file.read(length)
        if len(data) < length:
            raise self._damaged("it is truncated")
        self._sha256.update(data)
        return data

    def _damaged(self, what: str) -> TransferError:
        return TransferError(f"{self._name} is damaged: {what}; use another backup")


def _frame(data: bytes) -> bytes:
    return len(data).to_bytes(_LENGTH_BYTES, "big") + data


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
    applier_chunks: Sequence[bytes] = ()
    notes: Sequence[str] = ()

    @property
    def store(self) -> Store:
        """Returns the v2 store."""
        return self.machine.store

    @property
    def v3_index(self) -> int:
        """Returns the last log index that the v3 data reflects, or 0 if there is no v3 data.

        It exceeds `index` if the member stopped while it was installing a snapshot.
        """
        for chunk in self.applier_chunks:
            if chunk_kind(chunk) == V3Applier.kinds[0]:
                return snapshot_applied_index(decode_chunk(chunk))
        return 0

    def chunks(self) -> Iterator[bytes]:
        """Yields the whole state as snapshot chunks."""
        return chain(encode_store_snapshot(self.machine.image()), self.applier_chunks)

    @property
    def header(self) -> Header:
        version = VERSIONS[1] if self.applier_chunks else VERSIONS[0]
        return Header(version, self.cluster_id, self.index, self.term, self.store.index)


def read_backup(path: Path) -> Content:
    """Reads and verifies a whole backup file. Raises TransferError and OSError."""
    with path.open("rb") as file:
        return _read(file, str(path))


def _read(file: BinaryIO, name: str) -> Content:
    reader = ArchiveReader(file, name)
    machine = ServerMachine()
    applier_chunks: list[bytes] = []

    def v2_chunks(chunks: Iterable[bytes]) -> Iterator[bytes]:
        """Yields the chunks of the v2 store, and sets the others aside."""
        for chunk in chunks:
            if chunk_kind(chunk):
                applier_chunks.append(chunk)
            else:
                yield chunk

    try:
        machine.restore(v2_chunks(reader.chunks()))
    except StoreSnapshotError as error:
        raise TransferError(f"{name} is damaged: {error}; use another backup") from error
    header = reader.header
    if machine.store.index != header.etcd_index:
        raise TransferError(f"{name} is damaged: its header belongs to another snapshot")
    seed = reader.checksum[:8]
    return Content(
        machine, header.cluster_id, header.raft_index, header.raft_term, seed, applier_chunks
    )


def read_nodes(backup: bytes, name: str, top: bytes) -> tuple[Header, list[tuple[bytes, Node]]]:
    """Returns a backup's header, and the v2 nodes at and below `top` with their paths.

    `top` is a clean path such as b"/app", or b"/" for all nodes except the root itself. The list is
    empty if `top` does not exist. Raises TransferError, which calls the backup `name`, if it is
    damaged.
    """
    content = _read(io.BytesIO(backup), name)
    top = top.rstrip(b"/")
    stack = [(top, content.store.peek(KEYS_PREFIX + top))]
    nodes = []
    while stack:
        path, entry = stack.pop()
        if isinstance(entry, Directory):
            stack += [(b"%b/%b" % (path, name), child) for name, child in entry.children.items()]
            entry = entry.node
        if path and entry is not None:
            nodes.append((path, entry))
    return content.header, nodes


Progress = Callable[[int], None]
"""A Progress callback receives the number of bytes written so far."""


def save_verified(path: Path, parts: Iterable[bytes], progress: Progress) -> Header:
    """Writes a backup file, verifies it, and only then moves it to `path`. Returns its header.

    Only the file's owner may read it. Raises TransferError if `parts` are not a complete backup.
    """
    with atomic_write(path) as file:
        for part in parts:
            file.write(part)
            progress(file.tell())
        file.seek(0)
        reader = ArchiveReader(file, "the received backup")
        reader.check()
    return reader.header
