"""A stopped member's data directory: its newest snapshot, its database, and the log behind."""

import fcntl
import hashlib
import os
import struct
import tempfile
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager
from itertools import count, islice
from pathlib import Path
from typing import BinaryIO, Final

from vard_http.backup.archive import Content
from vard_http.backup.errors import TransferError
from vard_http.backup.etcd.bbolt import DatabaseReader
from vard_http.backup.etcd.messages import Position
from vard_http.backup.etcd.requests import replay_log
from vard_http.backup.etcd.snapshot import restore_snapshot
from vard_http.backup.etcd.wal import entries_after, read_wal, wal_files
from vard_http.backup.tree import pluralize, summarize_paths
from vard_http.config.identity import format_id
from vard_http.statemachine import ServerMachine
from vard_http.statemachine.members import read_cluster
from vard_http.storage import Identity, open_storage
from vard_http.v2.store import Directory, Store
from vard_http.v2.store.auth_model import ACCEPTED_BCRYPT_HASH
from vard_http.v3.mvcc.apply import V3Applier
from vard_http.v3.mvcc.etcd_rows import read_revision_key
from vard_http.v3.mvcc.keyvalue import encode_deletion, parse_index_fields
from vard_http.v3.mvcc.revisions import FIRST_REVISION
from vard_http.v3.mvcc.rows import Row
from vard_http.v3.mvcc.store import MvccStore
from vard_http.v3.pb import administration as pb
from vard_http.v3.pb.messages import KeyValue
from vard_http.v3.pb.protobuf import DecodeError, decode, encode

_READ_LOCK: Final = struct.pack("hhqqi0q", fcntl.F_RDLCK, os.SEEK_SET, 0, 0, 0)
_PAGE_BYTES: Final = 4096
_ROWS_PER_BATCH: Final = 500

MISSING_LEASE_SECONDS: Final = 3600
"""The TTL of a lease that keys name but their source lacks: time enough for holders to return."""

_MAX_LEASES_IN_NOTE: Final = 5


def read_data_directory(
    data_dir: Path, wal_dir: Path | None = None, target: Path | None = None
) -> Content:
    """Read both APIs' data in `data_dir`, whose etcd must not run; nothing in it changes.

    The whole log counts, its end that is not known to be committed too: each entry of it may have
    been acknowledged. For `target` see `_temporary_v3_store`. Raises TransferError, OSError.
    """
    logs = wal_dir or data_dir / "member" / "wal"
    if not logs.is_dir():
        raise TransferError(f"{data_dir} is not a data directory of etcd: there is no {logs}")
    files = wal_files(logs)
    with ExitStack() as held, _temporary_v3_store(target) as part:
        for path in files:
            _lock(held.enter_context(path.open("rb")))
        return _read(data_dir, files, part)


def read_snapshot_file(path: Path, target: Path | None = None) -> Content:
    """What `etcdctl snapshot save` wrote: the v3 API's data. Raises TransferError, OSError.

    Its last bytes are the SHA-256 of the others; a copy of etcd's database file has none.
    """
    size, digest = path.stat().st_size, hashlib.sha256()
    with path.open("rb") as file:
        for _ in range(size // _PAGE_BYTES):
            digest.update(file.read(_PAGE_BYTES))
        if (end := file.read()) not in (b"", digest.digest()):
            raise TransferError(f"{path} is damaged: it ends with {end[:32].hex()}, no checksum")
    with _temporary_v3_store(target) as part:
        notes = _read_database(path, part) + remove_costly_hashes(part)
        if part.store.revisions.revision > FIRST_REVISION:
            # A store that has applied nothing counts as empty, and etcd needs no consistent_index.
            part.store.applied = max(1, part.store.applied)
        later = list(ServerMachine((part,)).freeze_appliers())
    index = max(1, part.store.applied)
    return Content(ServerMachine(), 0, index, 1, digest.hexdigest()[:8], later, notes)


def _read(data_dir: Path, files: Sequence[Path], part: V3Applier) -> Content:
    wal = read_wal(files)
    committed = {position for position in wal.snapshots if position.index <= wal.state.commit}
    machine, start = ServerMachine(), Position(0, 0)
    store, snapshots = machine.store, data_dir / "member" / "snap"
    # etcd writes a snapshot before the log's record of it: one without that may be incomplete.
    for position in sorted(committed, reverse=True):
        path = snapshots / f"{position.term:016x}-{position.index:016x}.snap"
        if path.exists():
            restore_snapshot(store, path, position)
            start = position
            break
    database = snapshots / "db"
    notes = _read_database(database, part) if database.exists() else []
    log = entries_after(wal.entries, start.index)
    replay_log(store, part, log)
    last = Position(log[-1].index, log[-1].term) if log else start
    if last.index < wal.state.commit:
        raise TransferError(
            f"the log of etcd ends at entry {last.index}, but {wal.state.commit} were committed;"
            " use another member's directory"
        )
    tops = map(store.peek, (b"/1", b"/2/users", b"/2/roles"))
    has_v2 = any(isinstance(top, Directory) and top.children for top in tops)
    if not has_v2 and part.store.revisions.revision == FIRST_REVISION:
        raise TransferError(f"{data_dir} holds no keys")
    notes += _notes(store, wal.member.node, last, wal.state.commit) + remove_costly_hashes(part)
    later = list(ServerMachine((part,)).freeze_appliers())
    term = max(wal.state.term, last.term)
    return Content(machine, wal.member.cluster, last.index, term, f"{last.index:x}", later, notes)


@contextmanager
def _temporary_v3_store(target: Path | None) -> Iterator[V3Applier]:
    """An empty store of the v3 API, whose rows are in a directory that goes with it.

    That lies above `target`, the data directory to be made: perhaps the only writable place.
    """
    above = target and next(path for path in target.absolute().parents if path.is_dir())
    with tempfile.TemporaryDirectory(prefix=".vard-http-", dir=above) as directory:
        storage = open_storage(Path(directory), Identity(1, 1, "import"))
        with closing(storage):
            yield V3Applier(storage.revisions)


def _read_database(path: Path, part: V3Applier) -> list[str]:
    """Fill `part` from the file; return notes for the operator. Raises TransferError, OSError."""
    with path.open("rb") as file:
        try:
            return _fill(part, DatabaseReader(file, str(path)))
        except (DecodeError, ValueError) as error:
            raise TransferError(f"{path} is damaged: {error}") from error


def _fill(part: V3Applier, database: DatabaseReader) -> list[str]:
    store, rows = part.store, part.store.revisions.rows
    meta = dict(database.bucket(b"meta"))
    changes = map(_row, count(1), database.bucket(b"key"))
    last = None
    lease_of: dict[bytes, int] = {}
    while batch := list(islice(changes, _ROWS_PER_BATCH)):
        for row in batch:
            key, _, _, leased = parse_index_fields(row.kv, row.revision)
            if leased:
                lease_of[key] = leased
            else:
                lease_of.pop(key, None)
        rows.add(batch)
        rows.flush_excess()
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
    orphans = {key: id for key, id in lease_of.items() if store.leases.get(id) is None}
    for id in sorted(set(orphans.values())):
        store.leases.grant(id, MISSING_LEASE_SECONDS)
    auth = dict(database.bucket(b"auth"))
    store.auth.enabled = auth.get(b"authEnabled") == b"\1"
    store.auth.revision = int.from_bytes(auth.get(b"authRevision", b"\1"), "big")
    for _, value in database.bucket(b"authUsers"):
        user = decode(pb.User, value)
        store.auth.users[user.name] = user
    for _, value in database.bucket(b"authRoles"):
        role = decode(pb.Role, value)
        store.auth.roles[role.name] = role
    for fact, value in store.metadata().items():
        rows.set_metadata(fact, value)
    part.store = MvccStore(rows)
    return [missing_leases_note(orphans)] if orphans else []


def missing_leases_note(orphans: Mapping[bytes, int]) -> str:
    """Return the note about keys whose leases, given by id, were missing and have been granted.

    Snapshots of vard_http up to 0.5 lack the leases that were granted while they were written. etcd
    keeps such a key for ever, with a lease that can be neither renewed nor revoked.
    """
    ids = sorted(set(orphans.values()))
    named = ", ".join(f"{id:016x}" for id in ids[:_MAX_LEASES_IN_NOTE])
    named += ", ..." * (len(ids) > _MAX_LEASES_IN_NOTE)
    return (
        f"{pluralize(len(orphans), 'key has', 'keys have')} a lease that the source lacks:"
        f" {summarize_paths(sorted(orphans))}. The keys are kept, and each such lease ({named})"
        f" is granted for"
        f" {MISSING_LEASE_SECONDS} s: its keys expire then unless it is renewed. `etcdctl lease"
        " revoke ID` deletes them sooner; a key that is put again without a lease stays"
    )


def _row(number: int, pair: tuple[bytes, bytes]) -> Row:
    """A change, encoded by our own rules, on which the store relies."""
    revision, position, deleted = read_revision_key(pair[0])
    kv = decode(KeyValue, pair[1])
    encoded = encode_deletion(kv.key) if deleted else encode(kv)
    return Row(number, revision, position, deleted, encoded)


def _notes(store: Store, member: int, last: Position, commit: int) -> list[str]:
    notes = [
        f"member {format_id(member)} of etcd, whose log ends at entry {last.index} of term"
        f" {last.term}"
    ]
    members = len(read_cluster(store).members)
    if members > 1 and last.index > commit:
        notes.append(
            f"the last {last.index - commit} entries are not known to be committed, and are kept;"
            f" of the {members} members the one with the highest term, then index, has them all"
        )
    return notes


def is_importable_hash(password: bytes) -> bool:
    """Whether a hash is imported; with too high a bcrypt cost each check would take seconds."""
    return ACCEPTED_BCRYPT_HASH.fullmatch(password.decode("latin-1")) is not None


def skipped_passwords_note(names: Iterable[str]) -> str:
    """The note about users whose hash is not imported."""
    return (
        f"{', '.join(sorted(names))}: the password did not come, as its bcrypt cost is above 14:"
        " `etcdctl user passwd` sets a new one"
    )


def remove_costly_hashes(part: V3Applier) -> list[str]:
    """Remove the hashes that are not imported; returns notes for the operator.

    Those of v2's users always cost the same.
    """
    names = set()
    for user in part.store.auth.users.values():
        if user.password and not is_importable_hash(user.password):
            user.password = b""
            names.add(user.name)
    reset = "; for root `vard-http backup --data-dir DIR --reset-root FILE` does"
    return [skipped_passwords_note(names) + reset * ("root" in names)] if names else []


def _lock(file: BinaryIO) -> None:
    """Take a read lock on a file of the log. Raises TransferError if a running etcd has it."""
    try:
        # etcd uses locks of open files, and flock(2) where the kernel lacks them.
        fcntl.fcntl(file, fcntl.F_OFD_SETLK, _READ_LOCK)
        fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except (BlockingIOError, PermissionError):
        raise TransferError(f"{file.name} is in use: stop its etcd first") from None
