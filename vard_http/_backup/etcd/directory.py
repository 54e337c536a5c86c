"""Reads a stopped etcd's data directory, or a file from `etcdctl snapshot save`.

It recovers the state as etcd would at startup: it loads the newest v2 snapshot and the v3 database,
then replays the write-ahead log.
"""

import hashlib
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import BinaryIO, Final

from vard_http._backup.archive import Content
from vard_http._backup.errors import TransferError
from vard_http._backup.etcd.apply_rules import Release
from vard_http._backup.etcd.database import alarm_notes, read_database, read_position
from vard_http._backup.etcd.messages import Position
from vard_http._backup.etcd.requests import replay_log
from vard_http._backup.etcd.snapshot import restore_snapshot
from vard_http._backup.etcd.wal import entries_after, read_wal, wal_files
from vard_http._backup.recovery.spool import Spool
from vard_http._backup.target_directory import scratch_directory
from vard_http._config.identity import format_id
from vard_http._gocompat.encoding import KEYS_PREFIX
from vard_http._statemachine import ServerMachine
from vard_http._statemachine.members import read_cluster
from vard_http._statemachine.mvcc.keys.revisions import FIRST_REVISION
from vard_http._statemachine.mvcc.log.apply import V3Applier
from vard_http._statemachine.v2 import Directory, Store
from vard_http._statemachine.v2.auth_store import ROLES_PATH, USERS_PATH
from vard_http._storage import Identity, open_storage
from vard_http._util import system
from vard_http._util.formatting import pluralize

_PAGE_BYTES: Final = 4096


def read_data_directory(
    data_dir: Path,
    wal_dir: Path | None = None,
    target: Path | None = None,
    release: Release | None = None,
) -> Content:
    """Returns the v2 and v3 data in `data_dir`, without changing it. Its etcd must be stopped.

    Entries at the end of the log are applied even if they are not known to be committed, because
    any of them may have been acknowledged. Temporary files are created in or next to `target`.
    Raises TransferError and OSError.
    """
    wal_directory = wal_dir or data_dir / "member" / "wal"
    if not wal_directory.is_dir():
        raise TransferError(
            f"{data_dir} is not an etcd data directory: there is no {wal_directory}"
        )
    files = wal_files(wal_directory)
    with ExitStack() as open_files, _temporary_v3_store(target) as applier:
        for path in files:
            _lock(open_files.enter_context(path.open("rb")))
        return _read(data_dir, files, applier, release)


def read_snapshot_file(
    path: Path, target: Path | None = None, *, skip_hash_check: bool = False
) -> Content:
    """Returns the v3 data in a file from `etcdctl snapshot save`. Raises TransferError, OSError.

    Such a file ends with the SHA-256 of its pages. A plain copy of etcd's database has no checksum,
    and is accepted too.
    """
    size = path.stat().st_size
    digest = hashlib.sha256()
    with path.open("rb") as file:
        for _ in range(size // _PAGE_BYTES):
            digest.update(file.read(_PAGE_BYTES))
        end = file.read()
    notes = []
    if end not in (b"", digest.digest()):
        if not skip_hash_check:
            raise TransferError(
                f"{path} is damaged: it ends with {end[:32].hex()}, not with its checksum; use"
                " another snapshot, or --skip-hash-check"
            )
        notes.append(f"{path} does not match its checksum, which --skip-hash-check ignores")
    with _temporary_v3_store(target) as applier:
        notes += read_database(path, applier) + alarm_notes(applier.store)
        # etcd's file may lack a consistent_index, but a store at index 0 would count as empty.
        applier.store.applied = max(1, applier.store.applied)
        chunks = Spool(target, ServerMachine((applier,)).freeze_appliers())
    index = applier.store.applied
    return Content(ServerMachine(), 0, index, 1, digest.hexdigest()[:8], chunks, notes)


def _read(
    data_dir: Path, files: Sequence[Path], applier: V3Applier, release: Release | None
) -> Content:
    wal = read_wal(files)
    committed = {position for position in wal.snapshots if position.index <= wal.state.commit}
    machine = ServerMachine()
    start = Position(0, 0)
    store = machine.store
    snapshots = data_dir / "member" / "snap"
    # etcd writes a snapshot file before its WAL record, so a file without one may be incomplete.
    for position in sorted(committed, reverse=True):
        path = snapshots / f"{position.term:016x}-{position.index:016x}.snap"
        if path.exists():
            restore_snapshot(store, path, position)
            start = position
            break
    database = _find_database(snapshots, start)
    _, stored_version = read_position(database)
    notes = read_database(database, applier) if database.exists() else []
    log = entries_after(wal.entries, start.index)
    notes += replay_log(store, applier, log, release, stored_version)
    if start.index and not database.exists():
        if applier.store.applied:
            raise TransferError(f"{database} is missing; use another member's data directory")
        notes.append(f"there is no {database}, so only v2 data is imported")
    last = Position(log[-1].index, log[-1].term) if log else start
    if last.index < wal.state.commit:
        raise TransferError(
            f"etcd's log ends at entry {last.index}, but {wal.state.commit} were committed;"
            " use another member's directory"
        )
    if wal.is_torn:
        # A file that was cut short, or has lost a sector, looks just like an interrupted write.
        notes.append(
            f"warning: {files[-1]} cannot be read beyond entry {last.index}. That is harmless if"
            " etcd crashed while it wrote the next entry. If the file is damaged or cut, this copy"
            " lacks all later writes; use another member's directory"
        )
    if applier.store.applied > last.index:
        # This is no error, because a crash before a sync can cause it too, and etcd then starts.
        notes.append(
            f"warning: etcd's database has entry {applier.store.applied}, but its log ends at"
            f" {last.index}. If the last .wal file is missing or cut, this copy lacks the latest"
            " writes; use another member's directory"
        )
    roots = map(store.peek, (KEYS_PREFIX, USERS_PATH, ROLES_PATH))
    has_v2 = any(isinstance(root, Directory) and root.children for root in roots)
    if not has_v2 and applier.store.revisions.revision == FIRST_REVISION:
        raise TransferError(f"{data_dir} holds no keys")
    notes += _notes(store, wal.member.node, last, wal.state.commit) + alarm_notes(applier.store)
    chunks = list(ServerMachine((applier,)).freeze_appliers())
    term = max(wal.state.term, last.term)
    return Content(machine, wal.member.cluster, last.index, term, f"{last.index:x}", chunks, notes)


def _find_database(snapshots: Path, start: Position) -> Path:
    """Returns the database that the log continues after `start`. Raises TransferError."""
    database = snapshots / "db"
    index, _ = read_position(database)
    if index >= start.index:
        return database
    # A follower that was killed while it installed the leader's snapshot has not renamed it yet.
    received = snapshots / f"{start.index:016x}.snap.db"
    if received.exists():
        return received
    if index:
        raise TransferError(
            f"{database} ends at entry {index}, before etcd's snapshot at {start.index}; use"
            " another member's data directory"
        )
    return database


@contextmanager
def _temporary_v3_store(target: Path | None) -> Iterator[V3Applier]:
    """Yields an empty v3 store in a temporary directory, on the disk of the new data directory."""
    with scratch_directory(target) as directory:
        storage = open_storage(Path(directory), Identity(1, 1, "import"))
        with closing(storage):
            yield V3Applier(storage.revisions)


def _notes(store: Store, member: int, last: Position, commit: int) -> list[str]:
    """Returns the notes that help the operator to choose the member with the most complete log."""
    notes = [
        f"member {format_id(member)} of etcd, whose log ends at entry {last.index} of term"
        f" {last.term}"
    ]
    members = len(read_cluster(store).members)
    if members > 1 and last.index > commit:
        entries = pluralize(last.index - commit, "entry is", "entries are")
        notes.append(
            f"at the end of the log, {entries} kept although not known to be committed;"
            f" of the {members} members the one with the highest term, then index, has every entry"
        )
    return notes


def _lock(file: BinaryIO) -> None:
    """Takes a read lock on a WAL file. Raises TransferError if a running etcd has locked it."""
    try:
        system.lock_shared(file.fileno())
    except (BlockingIOError, PermissionError):
        raise TransferError(f"{file.name} is in use: stop its etcd first") from None
