"""The v3 API's data of an etcd: its database file, and what the log has behind it."""

import contextlib
import tempfile
from collections.abc import Iterator
from itertools import count, islice
from pathlib import Path
from typing import Final

import bcrypt

from vard_http.etcdpb import administration as pb
from vard_http.etcdpb.messages import KeyValue
from vard_http.etcdpb.protobuf import DecodeError, decode, encode
from vard_http.mvcc.commands import ACCESS, encode_command, encode_for
from vard_http.mvcc.etcd_rows import read_revision_key
from vard_http.mvcc.keyvalue import encode_deletion
from vard_http.mvcc.part import V3
from vard_http.mvcc.rows import Row
from vard_http.mvcc.store import MvccStore
from vard_http.storage import Identity, open_storage
from vard_http.transfer import TransferError
from vard_http.transfer.etcd.bbolt import DatabaseReader
from vard_http.transfer.etcd.messages import InternalRequest

_BATCH: Final = 500


@contextlib.contextmanager
def scratch_part() -> Iterator[V3]:
    """An empty store of the v3 API, whose rows are in a directory that goes with it."""
    with tempfile.TemporaryDirectory(prefix="vard-http-") as directory:
        storage = open_storage(Path(directory), Identity(1, 1, "import"))
        with contextlib.closing(storage):
            yield V3(storage.revisions)


def read_database(path: Path, part: V3) -> None:
    """Fill `part` with what the file has. Raises TransferError, OSError."""
    with path.open("rb") as file:
        try:
            _fill(part, DatabaseReader(file, str(path)))
        except (DecodeError, ValueError) as error:
            raise TransferError(f"{path} is damaged: {error}") from error


def replay(part: V3, index: int, request: InternalRequest) -> None:
    """Carry out an entry of the log that concerns the v3 API, unless the file has it already.

    Raises ValueError for a request that no etcd proposes.
    """
    write = request.write()
    if write is None or index <= part.store.applied:
        return
    if isinstance(write, pb.AuthUserAddRequest | pb.AuthUserChangePasswordRequest):
        # etcd 3.4 has the password itself in its log.
        hashed = write.hashedPassword or bcrypt.hashpw(write.password.encode(), bcrypt.gensalt(10))
        write.hashedPassword = hashed if isinstance(hashed, str) else hashed.decode()
        write.password = ""
    user = request.header.username if request.header is not None else ""
    body = encode_for(user, encode_command(write, 0, user))
    part.check(ACCESS, body)
    while part.apply(index, ACCESS, body) is None:
        pass


def _fill(part: V3, database: DatabaseReader) -> None:
    store, rows = part.store, part.store.revisions.rows
    meta = dict(database.bucket(b"meta"))
    changes = map(_row, count(1), database.bucket(b"key"))
    last = None
    while batch := list(islice(changes, _BATCH)):
        rows.add(batch)
        rows.settle()
        last = batch[-1]
    revisions = store.revisions
    for name in (b"finishedCompactRev", b"scheduledCompactRev"):
        if name in meta:
            revisions.compacted = max(revisions.compacted, read_revision_key(meta[name])[0])
    revisions.revision = max(revisions.revision, revisions.compacted, last.revision if last else 0)
    revisions.next_number = last.number + 1 if last else 1
    store.applied = int.from_bytes(meta.get(b"consistent_index", b""), "big")
    for _, value in database.bucket(b"lease"):
        lease = decode(pb.StoredLease, value)
        store.leases.grant(lease.ID, lease.TTL)
    auth = dict(database.bucket(b"auth"))
    store.access.enabled = auth.get(b"authEnabled") == b"\1"
    store.access.revision = int.from_bytes(auth.get(b"authRevision", b"\1"), "big")
    for _, value in database.bucket(b"authUsers"):
        user = decode(pb.User, value)
        store.access.users[user.name] = user
    for _, value in database.bucket(b"authRoles"):
        role = decode(pb.Role, value)
        store.access.roles[role.name] = role
    for fact, value in store.facts().items():
        rows.set(fact, value)
    part.store = MvccStore(rows)


def _row(number: int, pair: tuple[bytes, bytes]) -> Row:
    """A change, encoded by our own rules, on which the store relies."""
    revision, position, deleted = read_revision_key(pair[0])
    kv = decode(KeyValue, pair[1])
    encoded = encode_deletion(kv.key) if deleted else encode(kv)
    return Row(number, revision, position, deleted, encoded)
