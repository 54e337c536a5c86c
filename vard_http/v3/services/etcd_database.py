"""A member's v3 state at one moment, in the form of etcd's database file (contract 8.4)."""

from collections.abc import Iterator, Mapping
from typing import Final

import orjson

from vard_http.backup.etcd.bbolt import DatabaseWriter
from vard_http.config.identity import format_id
from vard_http.statemachine import Cluster, Member
from vard_http.v3.mvcc.etcd_rows import Pair, checksums, revision_key, stored_pairs
from vard_http.v3.mvcc.store import MvccStore
from vard_http.v3.pb import administration as pb
from vard_http.v3.pb.messages import AlarmMember
from vard_http.v3.pb.protobuf import Message, encode

_LEASES_PER_SLICE: Final = 1000


class EtcdDatabase:
    """The state at the moment of construction, however long it takes to read.

    Everything but the keys is copied at once. Keys are read by revision, in steps for which the
    storage must be free; the caller pins the store meanwhile (`scans.pinned`). A write that is
    being applied in slices is left out as a whole: its revision is not reached yet, and a lease
    that it revokes still exists.
    """

    def __init__(self, store: MvccStore, cluster: Cluster, applied: int) -> None:
        """`applied` is the index of the last log entry that the member has applied."""
        self._revisions = revisions = store.revisions
        self._revision, self._compacted = revisions.revision, revisions.compacted
        self._leases = [(lease.id, lease.ttl) for lease in store.leases]
        # The rows of a snapshot from the leader can be ahead of the member's log.
        meta = {b"consistent_index": max(applied, store.applied).to_bytes(8, "big")}
        if self._compacted >= 0:
            done = revision_key(self._compacted)
            meta |= {b"finishedCompactRev": done, b"scheduledCompactRev": done}
        access = store.auth
        auth = {b"authRevision": access.revision.to_bytes(8, "big")}
        if access.enabled:
            auth[b"authEnabled"] = bytes([True])
        alarms = (AlarmMember(memberID=member, alarm=kind) for kind, member in store.alarms.raised)
        members = cluster.members.items()
        self._small: dict[bytes, Mapping[bytes, bytes]] = {
            b"alarm": {encode(alarm): b"" for alarm in alarms},
            b"auth": auth,
            b"authRoles": _by_name(access.roles),
            b"authUsers": _by_name(access.users),
            b"cluster": {b"clusterVersion": (cluster.version or "3.4.0").encode()},
            b"members": {format_id(id).encode(): _member(member) for id, member in members},
            b"members_removed": {format_id(id).encode(): b"removed" for id in cluster.removed},
            b"meta": meta,
        }
        self.size = 0
        """Bytes of the file; known from the first non-empty part of `file` on."""

    def checksums(self) -> Iterator[int]:
        """Compute etcd's Hash in steps; the last number is the hash."""
        crc = 0
        for name, slices in self._buckets():
            hashed = ([pair for pair in some if pair[0] != b"consistent_index"] for some in slices)
            running = checksums(hashed, name, crc)
            for crc in running:
                yield crc

    def file(self) -> Iterator[bytes]:
        """Yield the file in parts of bounded size, which are empty during the layout pass."""
        layout = DatabaseWriter()
        for _ in self._fill(layout):
            yield b""
        meta_pages = layout.finish()
        self.size = layout.size
        pages = [meta_pages]
        writer = DatabaseWriter(pages.append)
        for _ in self._fill(writer):
            yield b"".join(pages)
            pages.clear()
        if writer.finish() != meta_pages:
            raise AssertionError("the store has changed between the two passes of a snapshot")
        yield b"".join(pages)

    def _fill(self, writer: DatabaseWriter) -> Iterator[None]:
        for name, slices in self._buckets():
            for pairs in slices:
                writer.put(pairs)
                yield
            writer.end_bucket(name)

    def _buckets(self) -> list[tuple[bytes, Iterator[list[Pair]]]]:
        """Return all buckets in byte order, each with at least one slice of its sorted pairs."""
        buckets = {name: iter([sorted(pairs.items())]) for name, pairs in self._small.items()}
        buckets[b"key"] = stored_pairs(self._revisions, self._revision, self._compacted)
        buckets[b"lease"] = self._lease_slices()
        return sorted(buckets.items())

    def _lease_slices(self) -> Iterator[list[Pair]]:
        # etcd's key is the id as an unsigned number.
        self._leases.sort(key=lambda lease: lease[0] % 2**64)
        for start in range(0, len(self._leases) + 1, _LEASES_PER_SLICE):
            yield [
                (id.to_bytes(8, "big", signed=True), encode(pb.StoredLease(ID=id, TTL=ttl)))
                for id, ttl in self._leases[start : start + _LEASES_PER_SLICE]
            ]


def _by_name(known: Mapping[str, Message]) -> dict[bytes, bytes]:
    return {name.encode("utf-8", "surrogateescape"): encode(one) for name, one in known.items()}


def _member(member: Member) -> bytes:
    learner = {"isLearner": True} if member.learner else {}
    started = {"name": member.name, "clientURLs": member.client_urls} if member.name else {}
    return orjson.dumps({"id": member.id, "peerURLs": member.peer_urls, **learner, **started})
