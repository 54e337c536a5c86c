"""Opens or creates a data directory, and checks that it belongs to this member."""

from pathlib import Path
from typing import TYPE_CHECKING

from vard_http._storage import drafts, files
from vard_http._storage.bulk import BulkDatabase
from vard_http._storage.codec import checksum, signed, unsigned
from vard_http._storage.commit_record import COMMIT_RECORD, read_record
from vard_http._storage.completeness import require_recorded_writes
from vard_http._storage.database import Database
from vard_http._storage.durable import INSERT_HARD_STATE, Identity, hard_state_row
from vard_http._storage.errors import StorageError, damaged, unusable
from vard_http._storage.etcd_origin import has_etcd_files
from vard_http._storage.lock import DirectoryLock
from vard_http._storage.notes import NOTES
from vard_http._storage.sql import require_sqlite
from vard_http._storage.storage import Storage
from vard_http._util.data_directory import DATABASE
from vard_http._util.files import create_directory, is_present
from vard_http.raft.messages import HardState

if TYPE_CHECKING:
    from sqlite_utils import Migrations

_INSERT_IDENTITY = "INSERT INTO identity VALUES (1, ?, ?, ?, ?)"


def exists(data_dir: Path) -> bool:
    """Returns whether `data_dir` has a database, even a damaged one. Raises StorageError."""
    try:
        return is_present(data_dir / DATABASE)
    except OSError as error:
        raise unusable(data_dir, error) from error


def require_database(data_dir: Path) -> None:
    """Raises StorageError unless `exists`."""
    if exists(data_dir):
        return
    if has_etcd_files(data_dir):
        raise StorageError(
            f"{data_dir} is an etcd data directory, and holds no {DATABASE}; start a member on it"
            " first"
        )
    raise StorageError(f"{data_dir} holds no {DATABASE}; check the path of the data directory")


def open_storage(
    data_dir: Path,
    identity: Identity | None,
    *,
    migrations: Migrations | None = None,
    quick: bool = False,
) -> Storage:
    """Opens the database in `data_dir`. If it is missing and `identity` is given, creates it.

    Raises StorageError, without replacing or deleting anything, if the directory is in use, or
    if the database is another member's, another program's, damaged, or of a newer schema. Tests
    pass `migrations` to act as another version. With `quick`, the bulk of a large file is not
    checked, so the caller has to run `Storage.verify_slice` later.
    """
    require_sqlite()
    try:
        if identity is None:
            require_database(data_dir)
        create_directory(data_dir)
        lock = DirectoryLock(data_dir)
        try:
            return _open_locked(data_dir / DATABASE, lock, identity, migrations, quick)
        except BaseException:
            lock.release()
            raise
    except OSError as error:
        raise unusable(data_dir, error) from error


def create_storage(staging: Path, identity: Identity) -> Storage:
    """Creates a BulkDatabase in the empty directory `staging`. Raises StorageError and OSError."""
    require_sqlite()
    _create(staging / DATABASE, identity, None)
    return Storage(BulkDatabase(staging / DATABASE), DirectoryLock(staging), identity)


def _open_locked(
    path: Path,
    lock: DirectoryLock,
    identity: Identity | None,
    migrations: Migrations | None,
    quick: bool,
) -> Storage:
    if identity is not None and not is_present(path):
        _create(path, identity, migrations)
    opened = Database(path, migrations, quick=quick, check_content=require_recorded_writes)
    try:
        stored = read_identity(opened)
        if identity is not None and stored != identity:
            raise StorageError(
                f"{path} belongs to {stored}, but this process was started as {identity}; correct "
                "the configuration or the path of the data directory"
            )
        return Storage(opened, lock, stored)
    except BaseException:
        opened.close()
        raise


def _create(path: Path, identity: Identity, migrations: Migrations | None) -> None:
    """Creates the database with the member's identity and an empty hard state."""
    wal = files.wal_path(path)
    if is_present(wal):
        raise damaged(wal, f"the database it belongs to, {path.name}, is missing")
    record = read_record(path.parent)
    if record is not None and record.is_about(identity.cluster_id, identity.node_id):
        raise damaged(
            path,
            f"it is missing, but {COMMIT_RECORD} shows that it had reached {record.position} (put"
            f" it back, or delete {COMMIT_RECORD} if you have deleted the data on purpose)",
        )
    for name in (NOTES, COMMIT_RECORD):
        path.with_name(name).unlink(missing_ok=True)  # It is about an earlier database.
    crc = checksum(identity.cluster_id, identity.node_id, identity.name)
    ids = (signed(identity.cluster_id), signed(identity.node_id))
    rows: drafts.Inserts = (
        (_INSERT_IDENTITY, (*ids, identity.name, crc)),
        (INSERT_HARD_STATE, hard_state_row(HardState())),
    )
    drafts.create(path, migrations, rows)


def read_identity(opened: Database) -> Identity:
    rows = opened.query("SELECT cluster_id, node_id, name, crc FROM identity")
    if len(rows) != 1:
        raise damaged(opened.path, "the identity of its member is missing")
    cluster_id, node_id, name, crc = rows[0]
    identity = Identity(unsigned(cluster_id), unsigned(node_id), name)
    if checksum(identity.cluster_id, identity.node_id, identity.name) != crc:
        raise damaged(opened.path, "the identity of its member fails its checksum")
    return identity
