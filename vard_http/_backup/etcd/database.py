"""Loads etcd's v3 database (keys, leases, accounts and alarms) into an MVCC store."""

from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import BinaryIO, Final
from zlib import crc32

import msgspec

from vard_http._backup.errors import TransferError
from vard_http._backup.etcd.bbolt import DatabaseReader
from vard_http._protobuf import administration as pb
from vard_http._protobuf.fences import is_hand_back_fence
from vard_http._protobuf.messages import AlarmMember, AlarmType, KeyValue
from vard_http._protobuf.protobuf import DecodeError, decode
from vard_http._statemachine.mvcc.keys.etcd_rows import read_revision_key
from vard_http._statemachine.mvcc.keys.keyvalue import encode_deletion, encode_kv
from vard_http._statemachine.mvcc.keys.revisions import FIRST_REVISION, Revisions
from vard_http._statemachine.mvcc.keys.rows import Row
from vard_http._statemachine.mvcc.log.apply import SNAPSHOT_CHUNK_BYTES, V3Applier
from vard_http._statemachine.mvcc.store import MvccStore
from vard_http._util.formatting import pluralize, summarize_paths

MISSING_LEASE_SECONDS: Final = 3600
"""A lease that keys refer to but the source lacks gets this TTL, so that its holder can return."""

_MAX_LEASES_IN_NOTE: Final = 5


_FIRST_WITH_EXACT_INDEX: Final = "3.5"

Alarm = tuple[int, int]
"""The type of an alarm, and the ID of the member for which it is raised."""


class DatabaseSummary(msgspec.Struct, frozen=True, kw_only=True):
    """Holds what a database has stored, apart from its keys and accounts."""

    transaction: int | None = None
    """The number of bbolt's last transaction, or None without a file."""
    index: int = 0
    revision: int = 0
    compacted: int = 0
    version: str = ""
    """The version of the cluster."""
    last_change: KeyValue | None = None
    member_ids: frozenset[int] = frozenset()
    """These include the `removed_ids`."""
    removed_ids: frozenset[int] = frozenset()
    alarms: frozenset[Alarm] = frozenset()
    leases: frozenset[int] = frozenset()
    has_had_accounts: bool = False

    @property
    def has_exact_index(self) -> bool:
        """Returns whether etcd has stored `index` with every change, and not only with some."""
        return self.version >= _FIRST_WITH_EXACT_INDEX


class Flaws(msgspec.Struct, frozen=True):
    """Lists what a database lacks although its pages are intact."""

    missing_revision: int
    """The last revision after the compaction that lacks a change, or 0."""
    orphans: Mapping[bytes, int]
    """Maps each key whose lease is missing to that lease's ID."""


@contextmanager
def open_database(path: Path) -> Iterator[DatabaseReader]:
    """Reports content that the block cannot decode as damage. Raises TransferError and OSError."""
    with path.open("rb") as file, as_database(file, str(path)) as database:
        yield database


@contextmanager
def as_database(file: BinaryIO, name: str) -> Iterator[DatabaseReader]:
    """Works like `open_database` on an open file, which messages call `name`."""
    try:
        yield DatabaseReader(file, name)
    except (DecodeError, ValueError) as error:
        raise TransferError(f"{name} is damaged: {error}") from error


def read_summary(path: Path) -> DatabaseSummary:
    """Reads only the last page of the keys. Raises TransferError and OSError."""
    if not path.exists():
        return DatabaseSummary()
    with open_database(path) as database:
        meta = dict(database.bucket(b"meta"))
        last = database.last(b"key")
        version = dict(database.bucket(b"cluster")).get(b"clusterVersion", b"")
        removed = frozenset(int(id, 16) for id, _ in database.bucket(b"members_removed"))
        return DatabaseSummary(
            transaction=database.transaction,
            index=_consistent_index(meta),
            revision=read_revision_key(last[0])[0] if last else 0,
            compacted=_compacted(meta),
            version=version.decode("latin-1"),
            last_change=decode(KeyValue, last[1]) if last else None,
            member_ids=removed.union(int(id, 16) for id, _ in database.bucket(b"members")),
            removed_ids=removed,
            alarms=_alarms(database),
            leases=frozenset(
                int.from_bytes(id, signed=True) for id, _ in database.bucket(b"lease")
            ),
            has_had_accounts=_auth_revision(dict(database.bucket(b"auth"))) > 1,
        )


def _consistent_index(meta: Mapping[bytes, bytes]) -> int:
    return int.from_bytes(meta.get(b"consistent_index", b""), "big")


def _compacted(meta: Mapping[bytes, bytes]) -> int:
    """Returns the revision of the last compaction, even an unfinished one, or 0."""
    names = meta.keys() & {b"finishedCompactRev", b"scheduledCompactRev"}
    return max((read_revision_key(meta[name])[0] for name in names), default=0)


def _auth_revision(auth: Mapping[bytes, bytes]) -> int:
    # The revision is big-endian and starts at 1.
    return int.from_bytes(auth.get(b"authRevision", b"\1"), "big")


def _alarms(database: DatabaseReader) -> frozenset[Alarm]:
    alarms = (decode(AlarmMember, key) for key, _ in database.bucket(b"alarm"))
    return frozenset((alarm.alarm, alarm.memberID) for alarm in alarms)


def digest_keys(path: Path, compacted: int, revision: int) -> int:
    """Returns a checksum of the keys at the revision `compacted`, and their changes to `revision`.

    It does not depend on how far the database has been compacted up to there. Raises TransferError
    and OSError.
    """
    checksums: dict[int, int] = {}  # Hashes take less memory than long keys.
    of_changes = 0
    with open_database(path) as database:
        for bucket_key, value in database.bucket(b"key"):
            changed_at, _, deleted = read_revision_key(bucket_key)
            if changed_at > revision:
                break
            checksum = crc32(value, crc32(bucket_key))
            if changed_at > compacted:
                of_changes += checksum
            elif deleted:
                checksums.pop(hash(decode(KeyValue, value).key), None)
            else:
                checksums[hash(decode(KeyValue, value).key)] = checksum
    return of_changes + sum(checksums.values())


def read_database(path: Path, applier: V3Applier, *, with_index: bool = True) -> Flaws:
    """Loads a database file into the empty `applier`. Raises TransferError and OSError.

    Unless it is `with_index`, the store can be saved, but neither read nor written.
    """
    store = applier.store
    rows = store.revisions.rows

    def add_rows(batch: list[Row]) -> None:
        rows.add(batch)
        rows.flush_excess()

    with open_database(path) as database:
        flaws = convert_database(database, store, add_rows)
        for field, value in store.metadata():
            rows.set_metadata(field, value)
        if with_index:
            applier.store = MvccStore(rows)  # A new store builds its indexes from the rows.
    return flaws


def convert_database(
    database: DatabaseReader, store: MvccStore, add_rows: Callable[[list[Row]], None]
) -> Flaws:
    """Passes the changes of keys to `add_rows`, and copies all else into the empty `store`."""
    meta = dict(database.bucket(b"meta"))
    revisions = store.revisions
    revisions.compacted = _compacted(meta) or revisions.compacted
    revisions.obsolete.history_start = max(0, revisions.compacted)
    missing_revision, lease_of = _convert_keys(database, revisions, add_rows)
    store.applied = _consistent_index(meta)
    for _, value in database.bucket(b"lease"):
        lease = decode(pb.StoredLease, value)
        granted = store.leases.grant(lease.ID, lease.TTL)
        granted.checkpoint = max(0, min(lease.RemainingTTL, lease.TTL))
    orphans = {key: id for key, id in lease_of.items() if store.leases.get(id) is None}
    for id in sorted(set(orphans.values())):
        store.leases.grant(id, MISSING_LEASE_SECONDS)
    auth = dict(database.bucket(b"auth"))
    # etcd stores the flag as one byte.
    store.auth.enabled = auth.get(b"authEnabled") == b"\1"
    store.auth.revision = _auth_revision(auth)
    for _, value in database.bucket(b"authUsers"):
        user = decode(pb.User, value)
        store.auth.users[user.name] = user
    for _, value in database.bucket(b"authRoles"):
        role = decode(pb.Role, value)
        store.auth.roles[role.name] = role
    store.alarms.raised |= _alarms(database)
    return Flaws(missing_revision, orphans)


def _convert_keys(
    database: DatabaseReader, revisions: Revisions, add_rows: Callable[[list[Row]], None]
) -> tuple[int, dict[bytes, int]]:
    """Converts the bucket "key" into rows, and advances `revisions` to its end.

    Returns `Flaws.missing_revision`, and the lease of each key that has one.
    """
    lease_of: dict[bytes, int] = {}
    missing_revision = 0
    last_revision = max(FIRST_REVISION, revisions.compacted)
    number = 1
    batch: list[Row] = []
    batch_bytes = 0
    for bucket_key, value in database.bucket(b"key"):
        revision, position, deleted = read_revision_key(bucket_key)
        if revision > last_revision:
            if revision > last_revision + 1 or position:
                missing_revision = revision if position else revision - 1
            last_revision = revision
        if not value:
            # `etcdutl snapshot restore --bump-revision` writes a revision with an empty value.
            revisions.bumped_to = revision
            continue
        kv = decode(KeyValue, value)
        if not kv.key or not (deleted or 0 < kv.create_revision <= kv.mod_revision == revision):
            raise ValueError(f"the change at revision {revision} is invalid")
        if kv.lease and not deleted:
            lease_of[kv.key] = kv.lease
        else:
            lease_of.pop(kv.key, None)
        # The store's parsers rely on its own encoding.
        encoded = (
            encode_deletion(kv.key)
            if deleted
            else encode_kv(kv.key, kv.create_revision, revision, kv.version, kv.value, kv.lease)
        )
        batch.append(Row(number, revision, position, deleted, encoded))
        number += 1
        batch_bytes += len(encoded)
        if batch_bytes >= SNAPSHOT_CHUNK_BYTES:
            add_rows(batch)
            batch = []
            batch_bytes = 0
    add_rows(batch)
    revisions.revision = last_revision
    revisions.next_number = number
    return missing_revision, lease_of


def missing_leases_note(orphans: Mapping[bytes, int]) -> str:
    """Returns the note about keys whose lease was missing. `orphans` maps them to the lease's ID.

    Snapshots of vard_http up to 0.5 lack the leases that were granted while they were written. etcd
    would keep such a key forever, with a lease that can be neither renewed nor revoked.
    """
    ids = sorted(set(orphans.values()))
    named = ", ".join(f"{id:016x}" for id in ids[:_MAX_LEASES_IN_NOTE])
    if len(ids) > _MAX_LEASES_IN_NOTE:
        named += ", ..."
    return (
        f"{pluralize(len(orphans), 'key has', 'keys have')} a lease that the source lacks:"
        f" {summarize_paths(sorted(orphans))}. The keys are kept, and each such lease ({named})"
        f" is granted for {MISSING_LEASE_SECONDS} s: its keys expire then unless it is renewed."
        " `etcdctl lease revoke ID` deletes them sooner; a key that is put again without a lease"
        " stays"
    )


def alarm_notes(store: MvccStore) -> list[str]:
    """Returns a note if the store has alarms, because the new cluster then rejects writes."""
    known = {kind.value: kind.name for kind in AlarmType}
    kept = {kind for kind, member in store.alarms.raised if not is_hand_back_fence(member)}
    names = sorted(known.get(kind, str(kind)) for kind in kept)
    if not names:
        return []
    return [
        f"the source's alarms are kept ({', '.join(names)}), and block writes as they did there;"
        " once their cause is gone, run `vardctl alarm disarm`"
    ]
