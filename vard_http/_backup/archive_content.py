"""Holds the state of a cluster, and decodes it from the chunks of a backup (archive.py)."""

import io
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from itertools import chain
from pathlib import Path
from typing import BinaryIO, Protocol

import msgspec

from vard_http._backup.archive import VERSIONS, ArchiveReader, FrameReader, Header
from vard_http._backup.errors import TransferError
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


@contextmanager
def decoding(reader: FrameReader) -> Iterator[None]:
    """Reports invalid chunks as damage: they are used before the checksum has been read."""
    try:
        yield
    except (StoreSnapshotError, ValueError) as error:
        raise reader.damaged(str(error)) from error
    except UnknownCommand as error:
        reader.check()
        raise TransferError(f"{reader.name}: {error}") from error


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

    with decoding(reader):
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
