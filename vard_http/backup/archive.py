"""The backup file: a head, the chunks of a dump, and a checksum over all of it.

    MAGIC  length Head  length chunk  length chunk ...  0  SHA-256 of everything before it

Lengths are 4 bytes, big-endian; the head is MessagePack. It is made and read as a stream, so a
backup of any size takes little memory, and one that was cut short anywhere is known as such.
"""

import io
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import closing
from hashlib import sha256
from http import HTTPStatus
from itertools import chain
from pathlib import Path
from typing import BinaryIO, Final

import bcrypt
import msgspec

from vard_http.backup.errors import TransferError
from vard_http.client import ApiError, Client, ClientError
from vard_http.client.requests import get_request
from vard_http.files import atomic_write
from vard_http.statemachine import ServerMachine, UnknownCommand, replay
from vard_http.statemachine.appliers import chunk_kind, decode_chunk
from vard_http.statemachine.key_history import HistoryApplier
from vard_http.storage import open_storage
from vard_http.v2.store import Directory, Node, Store, StoreSnapshotError, encode_store_snapshot
from vard_http.v2.store.auth_json import encode_user
from vard_http.v2.store.auth_model import ROOT, User
from vard_http.v2.store.auth_store import USERS_PATH
from vard_http.v3.mvcc.apply import V3Applier, snapshot_applied_index

MAGIC: Final = b"vard-http backup\n"
VERSIONS: Final = (1, 2)
"""The second one is for clusters that use v3, and has its state, too (statemachine/appliers.py)."""

_MAX_FRAME_BYTES: Final = 1 << 28
_LENGTH_BYTES: Final = 4


class Header(msgspec.Struct, frozen=True):
    """Where a backup comes from: the cluster, and the moment by Raft's position and etcd's index.

    `version` is that of the file's format.
    """

    version: int
    cluster_id: int
    raft_index: int
    raft_term: int
    etcd_index: int


def write_archive(head: Header, chunks: Iterable[bytes]) -> Iterator[bytes]:
    """The bytes of a backup file, in parts."""
    running = sha256()
    beginning = MAGIC + _frame(msgspec.msgpack.encode(head))
    for part in chain([beginning], map(_frame, chunks), [bytes(_LENGTH_BYTES)]):
        running.update(part)
        yield part
    yield running.digest()


class ArchiveReader:
    """Reads a backup file from its beginning to its end, once.

    `checksum`, the SHA-256 in hex of the file's content, is there after the last chunk.
    """

    def __init__(self, file: BinaryIO, name: str) -> None:
        """Reads the head. Raises TransferError if the file is no backup of a known version."""
        self._file = file
        self._name = name
        self._running = sha256()
        self.checksum = ""
        if self._read_exactly(len(MAGIC)) != MAGIC:
            raise TransferError(f"{name} is not a backup made by `vard-http backup`")
        try:
            self.header = msgspec.msgpack.decode(self._read_frame(), type=Header)
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            raise self._damaged(f"its head is unreadable ({error})") from error
        if self.header.version not in VERSIONS:
            raise TransferError(
                f"{name} is of version {self.header.version}, this program knows up to"
                f" {VERSIONS[-1]}; restore it with the program that made it"
            )

    def chunks(self) -> Iterator[bytes]:
        """The chunks of the dump. Raises TransferError, at the latest after the last one, unless
        the file is whole."""
        while part := self._read_frame():
            yield part
        expected = self._running.digest()
        if self._read_exactly(len(expected)) != expected:
            raise self._damaged("its checksum does not match")
        if self._file.read(1):
            raise self._damaged("something follows its end")
        self.checksum = expected.hex()

    def check(self) -> None:
        """Read the rest. Raises TransferError unless the file is whole."""
        for _ in self.chunks():
            pass

    def _read_frame(self) -> bytes:
        length = int.from_bytes(self._read_exactly(_LENGTH_BYTES), "big")
        if length > _MAX_FRAME_BYTES:
            raise self._damaged(f"a part of {length} bytes is announced")
        return self._read_exactly(length)

    def _read_exactly(self, length: int) -> bytes:
        data = self._file.read(length)
        if len(data) < length:
            raise self._damaged("it ends too early")
        self._running.update(data)
        return data

    def _damaged(self, what: str) -> TransferError:
        return TransferError(f"{self._name} is damaged: {what}; use another backup")


def _frame(data: bytes) -> bytes:
    return len(data).to_bytes(_LENGTH_BYTES, "big") + data


class Content(msgspec.Struct, frozen=True):
    """The state of a cluster, its id, and Raft's position and term there.

    `machine` has the state of the v2 API, `later` the chunks of all else, such as the v3 API's.
    `seed` is the same for the same content, and goes into the id of a cluster that is made of it.
    `notes` are for the operator.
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
        """v2's tree."""
        return self.machine.store

    @property
    def v3_index(self) -> int:
        """The last log entry that the v3 data cover; 0 without any.

        It is beyond `index` if they come from a member that stopped while it installed a snapshot.
        """
        first = next(
            (chunk for chunk in self.applier_chunks if chunk_kind(chunk) == V3Applier.kinds[0]),
            None,
        )
        return 0 if first is None else snapshot_applied_index(decode_chunk(first))

    def chunks(self) -> Iterator[bytes]:
        """All of it, as in a snapshot."""
        return chain(encode_store_snapshot(self.machine.image()), self.applier_chunks)

    @property
    def header(self) -> Header:
        version = VERSIONS[bool(self.applier_chunks)]
        return Header(version, self.cluster_id, self.index, self.term, self.store.index)


def read_backup(path: Path) -> Content:
    """The content of a backup file, which is read to its end. Raises TransferError, OSError."""
    with path.open("rb") as file:
        return _read(file, str(path))


def _read(file: BinaryIO, name: str) -> Content:
    reader, machine = ArchiveReader(file, name), ServerMachine()
    later: list[bytes] = []

    def own(chunks: Iterable[bytes]) -> Iterator[bytes]:
        for chunk in chunks:
            if chunk_kind(chunk):
                later.append(chunk)
            else:
                yield chunk

    try:
        machine.restore(own(reader.chunks()))
    except StoreSnapshotError as error:
        raise TransferError(f"{name} is damaged: {error}; use another backup") from error
    head = reader.header
    if machine.store.index != head.etcd_index:
        raise TransferError(f"{name} is damaged: its head belongs to another dump")
    seed = reader.checksum[:8]
    return Content(machine, head.cluster_id, head.raft_index, head.raft_term, seed, later)


def read_nodes(backup: bytes, name: str, top: bytes) -> tuple[Header, list[tuple[bytes, Node]]]:
    """The head of a backup, and what is at `top` and below it with its paths.

    `top` is a clean path such as b"/app", or b"/" for all; the root itself is not among the nodes.
    If nothing is at `top` there are none. `name` is what errors call the backup.
    Raises TransferError if it is damaged.
    """
    content = _read(io.BytesIO(backup), name)
    top = top.rstrip(b"/")
    waiting = [(top, content.store.peek(b"/1" + top))]
    found = []
    while waiting:
        path, entry = waiting.pop()
        if isinstance(entry, Directory):
            waiting += [(b"%b/%b" % (path, name), child) for name, child in entry.children.items()]
            entry = entry.node
        if path and entry is not None:
            found.append((path, entry))
    return content.header, found


def read_member(data_dir: Path, root_password: bytes = b"") -> Content:
    """The content of a stopped member, its whole log applied, with a new password of root if given.

    Entries at the log's end that are not known to be committed count too: each may have been
    acknowledged. Raises StorageError, TransferError, and DumpError or CommandError for content that
    this program did not write.
    """
    with closing(open_storage(data_dir, None)) as storage:
        recovered = storage.recover()
        v3 = V3Applier(storage.revisions)
        machine, index, term = ServerMachine((v3, HistoryApplier(storage.history))), 0, 0
        try:
            if recovered.snapshot is not None:
                index, term = recovered.snapshot.index, recovered.snapshot.term
                machine.restore(storage.read_snapshot(recovered.snapshot))
            for entry in recovered.entries:
                if entry.index > index:
                    replay(machine, entry)
                    index, term = entry.index, entry.term
        except UnknownCommand as error:
            raise TransferError(str(error)) from error
        if index == 0:
            raise TransferError(
                f"{data_dir} holds nothing yet: its member has never heard anything"
            )
        if root_password:
            hashed = bcrypt.hashpw(root_password[:72], bcrypt.gensalt(10, prefix=b"2a"))
            root = encode_user(User(ROOT, hashed, (ROOT,)))
            machine.store.set(b"%b/%b" % (USERS_PATH, ROOT), root, now=0)
            v3.store.auth.reset_root(hashed)
        later = list(machine.freeze_appliers())
        return Content(machine, storage.identity.cluster_id, index, term, f"{index:x}", later)


Progress = Callable[[int], None]
"""Told how many bytes there are so far."""


def back_up_member(client: Client, path: Path, progress: Progress) -> Header:
    """Have the first node that can send all it holds. Raises TransferError, OSError."""
    reasons = []
    for endpoint in client.endpoints:
        try:
            return save_verified(
                path, client.stream(get_request("/vard/backup"), endpoint), progress
            )
        except ApiError as error:
            reasons.append(f"{endpoint} answers {error.status}: {error.message}{_advice(error)}")
        except ClientError as error:
            reasons.append(str(error))
    raise TransferError("; ".join(reasons))


def _advice(error: ApiError) -> str:
    if error.status == HTTPStatus.UNAUTHORIZED:
        return "; it holds users' passwords: only a user with role root may have it"
    return "; is that the client URL of vard-http?" if error.status == HTTPStatus.NOT_FOUND else ""


def save_verified(path: Path, parts: Iterable[bytes], progress: Progress) -> Header:
    """Put a backup file in place once it is whole and durable; returns its head.

    Nobody but its owner may read it. Raises TransferError if `parts` are not a whole one.
    """
    with atomic_write(path) as file:
        for part in parts:
            file.write(part)
            progress(file.tell())
        file.seek(0)
        reader = ArchiveReader(file, "what was received")
        reader.check()
    return reader.header
