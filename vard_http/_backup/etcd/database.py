"""Loads etcd's v3 database (keys, leases, accounts and alarms) into an MVCC store."""

from collections.abc import Iterator, Mapping
from itertools import count, islice
from pathlib import Path
from typing import Final

from vard_http._backup.errors import TransferError
from vard_http._backup.etcd.bbolt import DatabaseReader
from vard_http._protobuf import administration as pb
from vard_http._protobuf.fences import is_hand_back_fence
from vard_http._protobuf.messages import AlarmMember, AlarmType, KeyValue
from vard_http._protobuf.protobuf import DecodeError, decode, encode
from vard_http._statemachine.mvcc.keys.etcd_rows import read_revision_key
from vard_http._statemachine.mvcc.keys.keyvalue import encode_deletion, parse_index_fields
from vard_http._statemachine.mvcc.keys.rows import Row
from vard_http._statemachine.mvcc.log.apply import V3Applier
from vard_http._statemachine.mvcc.store import MvccStore
from vard_http._util.formatting import pluralize, summarize_paths

_ROWS_PER_BATCH: Final = 500

MISSING_LEASE_SECONDS: Final = 3600
"""A lease that keys refer to but the source lacks gets this TTL, so that its holder can return."""

_MAX_LEASES_IN_NOTE: Final = 5


def read_database(path: Path, applier: V3Applier) -> list[str]:
    """Loads a database file into `applier`. Returns notes for the operator.

    Raises TransferError and OSError.
    """
    with path.open("rb") as file:
        try:
            return _fill(applier, DatabaseReader(file, str(path)))
        except (DecodeError, ValueError) as error:
            raise TransferError(f"{path} is damaged: {error}") from error


def read_position(path: Path) -> tuple[int, str]:
    """Returns the last log index and the cluster version in a database, as far as it has them."""
    if not path.exists():
        return 0, ""
    with path.open("rb") as file:
        database = DatabaseReader(file, str(path))
        index = dict(database.bucket(b"meta")).get(b"consistent_index", b"")
        version = dict(database.bucket(b"cluster")).get(b"clusterVersion", b"")
    return int.from_bytes(index, "big"), version.decode("latin-1")


def _fill(applier: V3Applier, database: DatabaseReader) -> list[str]:
    """Copies the buckets of etcd's database into the store, and returns notes for the operator."""
    store = applier.store
    rows = store.revisions.rows
    meta = dict(database.bucket(b"meta"))
    revisions = store.revisions

    def key_changes() -> Iterator[tuple[bytes, bytes]]:
        """Yields the entries that change a key, and advances the revision over all entries."""
        for bucket_key, value in database.bucket(b"key"):
            revisions.revision = max(revisions.revision, read_revision_key(bucket_key)[0])
            # `etcdutl snapshot restore --bump-revision` writes a revision with an empty value.
            if value:
                yield bucket_key, value
            else:
                revisions.bumped_to = revisions.revision

    changes = map(_row, count(1), key_changes())
    last = None
    lease_of: dict[bytes, int] = {}
    while batch := list(islice(changes, _ROWS_PER_BATCH)):
        for row in batch:
            key, _, _, lease_id = parse_index_fields(row.kv, row.revision)
            if lease_id:
                lease_of[key] = lease_id
            else:
                lease_of.pop(key, None)
        rows.add(batch)
        rows.flush_excess()
        last = batch[-1]
    for name in (b"finishedCompactRev", b"scheduledCompactRev"):
        if name in meta:
            revisions.compacted = max(revisions.compacted, read_revision_key(meta[name])[0])
    revisions.revision = max(revisions.revision, revisions.compacted)
    revisions.obsolete.history_start = max(0, revisions.compacted)
    revisions.next_number = last.number + 1 if last else 1
    store.applied = int.from_bytes(meta.get(b"consistent_index", b""), "big")
    for _, value in database.bucket(b"lease"):
        lease = decode(pb.StoredLease, value)
        granted = store.leases.grant(lease.ID, lease.TTL)
        granted.checkpoint = max(0, min(lease.RemainingTTL, lease.TTL))
    orphans = {key: id for key, id in lease_of.items() if store.leases.get(id) is None}
    for id in sorted(set(orphans.values())):
        store.leases.grant(id, MISSING_LEASE_SECONDS)
    auth = dict(database.bucket(b"auth"))
    # etcd stores the flag as one byte. The revision is big-endian and starts at 1.
    store.auth.enabled = auth.get(b"authEnabled") == b"\1"
    store.auth.revision = int.from_bytes(auth.get(b"authRevision", b"\1"), "big")
    for _, value in database.bucket(b"authUsers"):
        user = decode(pb.User, value)
        store.auth.users[user.name] = user
    for _, value in database.bucket(b"authRoles"):
        role = decode(pb.Role, value)
        store.auth.roles[role.name] = role
    for key, _ in database.bucket(b"alarm"):
        alarm = decode(AlarmMember, key)
        store.alarms.raised.add((alarm.alarm, alarm.memberID))
    for field, value in store.metadata():
        rows.set_metadata(field, value)
    applier.store = MvccStore(rows)  # a new store builds its indexes from the rows
    return [missing_leases_note(orphans)] if orphans else []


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


def _row(number: int, pair: tuple[bytes, bytes]) -> Row:
    """Converts an entry of the "key" bucket into the encoding that the store relies on."""
    revision, position, deleted = read_revision_key(pair[0])
    kv = decode(KeyValue, pair[1])
    if not kv.key:
        raise ValueError(f"revision {revision} has no key")
    encoded = encode_deletion(kv.key) if deleted else encode(kv)
    return Row(number, revision, position, deleted, encoded)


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
