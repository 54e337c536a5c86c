"""What a member holds, as etcd's database has it (contract 8.4)."""

from collections.abc import Iterable, Iterator, Mapping
from typing import Final

import orjson

from vard_http.config.identity import format_id
from vard_http.etcdpb.administration import StoredLease
from vard_http.etcdpb.messages import AlarmMember
from vard_http.etcdpb.protobuf import Message, encode
from vard_http.machine import Cluster, Member
from vard_http.mvcc.etcd_rows import Pair, revision_key, stored
from vard_http.mvcc.store import MvccStore

_MASK: Final = (1 << 64) - 1

Buckets = Iterator[tuple[bytes, Iterable[Pair | None]]]


def buckets(store: MvccStore, cluster: Cluster, applied: int) -> Buckets:
    """All of them with their pairs, both in byte order; as in `stored`, None is a pause."""
    members = {format_id(id).encode(): _member(one) for id, one in cluster.members.items()}
    removed = {format_id(id).encode(): b"removed" for id in cluster.removed}
    leases = {
        (lease.id & _MASK).to_bytes(8, "big"): encode(StoredLease(ID=lease.id, TTL=lease.ttl))
        for lease in store.leases
    }
    meta = {b"consistent_index": applied.to_bytes(8, "big")}
    if (compacted := store.revisions.compacted) >= 0:
        done = revision_key(compacted)
        meta |= {b"finishedCompactRev": done, b"scheduledCompactRev": done}
    access = store.access
    alarms = (AlarmMember(memberID=member, alarm=kind) for kind, member in store.alarms.raised)
    yield b"alarm", sorted((encode(alarm), b"") for alarm in alarms)
    enabled = [(b"authEnabled", b"\1")] if access.enabled else []
    yield b"auth", (*enabled, (b"authRevision", access.revision.to_bytes(8, "big")))
    yield b"authRoles", _by_name(access.roles)
    yield b"authUsers", _by_name(access.users)
    yield b"cluster", ((b"clusterVersion", (cluster.version or "3.4.0").encode()),)
    yield b"key", stored(store.revisions)
    yield b"lease", sorted(leases.items())
    yield b"members", sorted(members.items())
    yield b"members_removed", sorted(removed.items())
    yield b"meta", sorted(meta.items())


def _by_name(known: Mapping[str, Message]) -> list[Pair]:
    pairs = known.items()
    return sorted((name.encode("utf-8", "surrogateescape"), encode(one)) for name, one in pairs)


def _member(member: Member) -> bytes:
    learner = {"isLearner": True} if member.learner else {}
    started = {"name": member.name, "clientURLs": member.client_urls} if member.name else {}
    return orjson.dumps({"id": member.id, "peerURLs": member.peer_urls, **learner, **started})
