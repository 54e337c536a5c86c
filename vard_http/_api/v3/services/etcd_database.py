"""Renders a member's state as etcd's bbolt database file (v3 contract 8.4).

The Snapshot and Hash methods of the Maintenance service use it.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import partial
from itertools import chain
from typing import Final

import orjson

from vard_http._config.identity import format_id
from vard_http._gocompat.bbolt import DatabaseWriter
from vard_http._protobuf import administration as pb
from vard_http._protobuf.messages import AlarmMember
from vard_http._protobuf.protobuf import Message, encode
from vard_http._statemachine import Cluster, MemberRecord
from vard_http._statemachine.members import SYSTEM_PREFIX
from vard_http._statemachine.mvcc.keys.etcd_rows import (
    Pair,
    checksums,
    revision_key,
    stored_pairs,
)
from vard_http._statemachine.mvcc.keys.readers import Pause
from vard_http._statemachine.mvcc.store import MvccStore
from vard_http._statemachine.v2 import Directory, StoreSnapshot, encode_store_snapshot

V2_BUCKET: Final = b"vardV2"
"""Has the chunks of the v2 store by their numbers, or none if they were withheld."""

_LEASES_PER_SLICE: Final = 1000

_CONSISTENT_INDEX: Final = b"consistent_index"


def has_v2_data(v2: StoreSnapshot) -> bool:
    """Returns whether a client has used v2."""
    has_nodes = any(
        isinstance(child, Directory) and child.children
        for name, child in v2.root.children.items()
        if name != b"0"
    )
    return has_nodes or any(not event.path.startswith(SYSTEM_PREFIX) for event in v2.history)


class EtcdDatabase:
    """Represents the state at the time of construction, however long reading it takes.

    Everything except the keys is copied immediately. Keys are read by revision, in slices,
    while the caller pins the store (`scans.pinned`). A write that is
    only partly applied is left out entirely: its revision has not been reached yet, and a lease
    that it revokes still exists.
    """

    def __init__(self, store: MvccStore, cluster: Cluster, applied: int) -> None:
        """Captures the current state of `store` and `cluster`.

        `applied` is the index of the last log entry that the member has applied.
        """
        self._revisions = store.revisions
        self._revision = store.revisions.revision
        self._compacted = store.revisions.compacted
        self._leases = [
            pb.StoredLease(ID=lease.id, TTL=lease.ttl, RemainingTTL=lease.checkpoint)
            for lease in store.leases
        ]
        # The rows of a snapshot from the leader can be ahead of the member's log.
        meta = {_CONSISTENT_INDEX: max(applied, store.applied).to_bytes(8, "big")}
        if self._compacted >= 0:
            compacted_key = revision_key(self._compacted)
            meta |= {b"finishedCompactRev": compacted_key, b"scheduledCompactRev": compacted_key}
        auth_store = store.auth
        auth = {b"authRevision": auth_store.revision.to_bytes(8, "big")}
        if auth_store.enabled:
            auth[b"authEnabled"] = bytes([True])
        alarms = (AlarmMember(memberID=member, alarm=kind) for kind, member in store.alarms.raised)
        members = cluster.members.items()
        self._small_buckets: dict[bytes, Mapping[bytes, bytes]] = {
            b"alarm": {encode(alarm): b"" for alarm in alarms},
            b"auth": auth,
            b"authRoles": _by_name(auth_store.roles),
            b"authUsers": _by_name(auth_store.users),
            b"cluster": {b"clusterVersion": (cluster.version or "3.4.0").encode()},
            b"members": {format_id(id).encode(): _member(member) for id, member in members},
            b"members_removed": {format_id(id).encode(): b"removed" for id in cluster.removed},
            b"meta": meta,
        }
        self._v2_chunks: Callable[[], Iterable[bytes]] | None = None
        self.size = 0
        """The file's size in bytes. It is set once `file` yields a non-empty part."""

    @property
    def copied_bytes(self) -> int:
        """Returns the size of what was copied at the start, which is mostly users and roles."""
        pairs = chain.from_iterable(bucket.items() for bucket in self._small_buckets.values())
        return sum(len(key) + len(value) for key, value in pairs)

    def add_v2(self, v2: StoreSnapshot, *, is_withheld: bool) -> None:
        """Adds a bucket with v2's data, which etcd ignores, unless no client has used v2."""
        if has_v2_data(v2):
            self._v2_chunks = tuple if is_withheld else partial(encode_store_snapshot, v2)
            # etcd records the version when it first runs, and so marks the bucket as outdated.
            self._small_buckets[b"cluster"] = {}

    def checksums(self) -> Iterator[int | Pause]:
        """Yields a running checksum after each slice. The last one is the result of etcd's Hash."""
        crc = 0
        for name, slices in self._buckets():
            if name == b"meta":
                # etcd leaves the consistent index out of its hash.
                pairs = sorted(self._small_buckets[name].items())
                slices = iter([[pair for pair in pairs if pair[0] != _CONSISTENT_INDEX]])
            running = checksums(slices, name, crc)
            for item in running:
                if not isinstance(item, Pause):
                    crc = item
                yield item

    def file(self) -> Iterator[bytes | Pause]:
        """Yields the file in parts of bounded size.

        The file starts with meta pages that depend on everything after them. A first pass therefore
        only computes the layout, and yields empty parts.
        """
        layout = DatabaseWriter()
        for pause in self._fill(layout):
            yield pause or b""
        meta_pages = layout.finish()
        self.size = layout.size
        pages = [meta_pages]
        writer = DatabaseWriter(pages.append)
        for pause in self._fill(writer):
            if pause is not None:
                yield pause
                continue
            yield b"".join(pages)
            pages.clear()
        if writer.finish() != meta_pages:
            raise AssertionError("the store has changed between the two passes of a snapshot")
        yield b"".join(pages)

    def _fill(self, writer: DatabaseWriter) -> Iterator[Pause | None]:
        """Writes all buckets. It yields the pauses of their reads, and None after each slice."""
        for name, slices in self._buckets():
            for pairs in slices:
                if isinstance(pairs, Pause):
                    yield pairs
                else:
                    writer.put(pairs)
                    yield None
            writer.end_bucket(name)

    def _buckets(self) -> list[tuple[bytes, Iterator[list[Pair] | Pause]]]:
        """Returns all buckets in byte order, each with at least one slice of its sorted pairs."""
        buckets: dict[bytes, Iterator[list[Pair] | Pause]] = {
            name: iter([sorted(pairs.items())]) for name, pairs in self._small_buckets.items()
        }
        buckets[b"key"] = stored_pairs(self._revisions, self._revision, self._compacted)
        buckets[b"lease"] = self._lease_slices()
        if self._v2_chunks is not None:
            numbered = enumerate(self._v2_chunks())
            slices = ([(number.to_bytes(8, "big"), chunk)] for number, chunk in numbered)
            buckets[V2_BUCKET] = chain([[]], slices)
        return sorted(buckets.items())

    def _lease_slices(self) -> Iterator[list[Pair]]:
        # etcd's keys sort the ids as unsigned numbers. The `+ 1` ensures at least one slice.
        self._leases.sort(key=lambda lease: lease.ID % 2**64)
        for start in range(0, len(self._leases) + 1, _LEASES_PER_SLICE):
            yield [
                (lease.ID.to_bytes(8, "big", signed=True), encode(lease))
                for lease in self._leases[start : start + _LEASES_PER_SLICE]
            ]


def _by_name(messages: Mapping[str, Message]) -> dict[bytes, bytes]:
    """Returns the bucket for users or roles."""
    return {
        name.encode("utf-8", "surrogateescape"): encode(message)
        for name, message in messages.items()
    }


def _member(member: MemberRecord) -> bytes:
    """Returns a member as the JSON that etcd stores."""
    learner = {"isLearner": True} if member.learner else {}
    started = {"name": member.name, "clientURLs": member.client_urls} if member.name else {}
    return orjson.dumps({"id": member.id, "peerURLs": member.peer_urls, **learner, **started})
