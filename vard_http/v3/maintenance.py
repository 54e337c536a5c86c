"""The service Maintenance, as far as it is about the member that is asked."""

import asyncio
import hashlib
import os
import tempfile
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import BinaryIO, Final

import orjson
from google_crc32c import extend

from vard_http.config.identity import format_id
from vard_http.etcdpb import administration as pb
from vard_http.etcdpb.messages import AlarmMember, ResponseHeader
from vard_http.etcdpb.protobuf import Message, encode
from vard_http.machine import Cluster, Member
from vard_http.mvcc import errors
from vard_http.mvcc.errors import UNAVAILABLE, Status, StatusError
from vard_http.mvcc.etcd_rows import Pair, revision_key, stored
from vard_http.mvcc.part import V3
from vard_http.mvcc.store import MvccStore
from vard_http.node import ServerReplica
from vard_http.storage import StorageError
from vard_http.transfer.etcd.bbolt import DatabaseWriter
from vard_http.v3.calls import Call, Method, Methods, OneAsked, Streaming, Unary, in_task
from vard_http.v3.door import Door

_BLOB: Final = 32 << 10

_UNREAD_SECONDS: Final = 60.0
"""So long a client may take nothing."""


Bucket = tuple[bytes, Iterable[Pair | None]]
"""Its name and its pairs; as in `stored`, None is a pause."""

_BAD_TRANSFEREE: Final = Status(errors.FAILED_PRECONDITION, "etcdserver: bad leader transferee")


@dataclass(eq=False)
class Maintenance:
    """Each method answers once what it was asked for is done."""

    node: ServerReplica
    door: Door
    part: V3
    header: Callable[[], ResponseHeader]
    _turn: asyncio.Lock = field(default_factory=asyncio.Lock)

    def methods(self) -> Methods:
        named: dict[str, Method] = {
            "MoveLeader": Unary(pb.MoveLeaderRequest, in_task(self.move_leader)),
            "Defragment": Unary(pb.DefragmentRequest, in_task(self.defragment)),
            "Hash": Unary(pb.HashRequest, in_task(self.hash)),
            "HashKV": Unary(pb.HashKVRequest, in_task(self.hash_kv)),
            "Snapshot": Streaming(lambda call: OneAsked(call, pb.SnapshotRequest, self.snapshot)),
        }
        return {f"/etcdserverpb.Maintenance/{name}".encode(): one for name, one in named.items()}

    async def move_leader(self, call: Call, request: pb.MoveLeaderRequest) -> pb.Headed:
        await self.door.allow(call, request)
        node, target = self.node, request.targetID
        if not node.is_leader:
            raise errors.NOT_LEADER.error()
        if target not in node.raft.configuration.voters:
            raise _BAD_TRANSFEREE.error()
        if target != node.me and not await node.leadership.hand_over(target):
            raise errors.TIMED_OUT.error()
        return pb.Headed()

    async def defragment(self, call: Call, request: pb.DefragmentRequest) -> pb.Headed:
        self.door.allow_here(call, request)
        try:
            await self.node.defragment()
        except StorageError as error:
            raise StatusError(errors.UNKNOWN, str(error)) from None
        return pb.Headed()

    async def hash(self, call: Call, request: pb.HashRequest) -> pb.HashResponse:
        """Of all buckets: the same on no two members. For tests only, as etcd says."""
        self.door.allow_here(call, request)
        header, crc = self.header(), 0
        with self.part.held() as store:
            for name, pairs in buckets(store, self.node.cluster, self.node.applied):
                kept = (pair for pair in pairs if not (pair and pair[0] == b"consistent_index"))
                crc = await _checksum(kept, extend(crc, name))
        return pb.HashResponse(header=header, hash=crc)

    async def hash_kv(self, call: Call, request: pb.HashKVRequest) -> pb.HashKVResponse:
        """As etcd's for the same content; that of a store never compacted has -1."""
        self.door.allow_here(call, request)
        with self.part.held() as store:
            revisions, compacted = store.revisions, store.revisions.compacted
            if request.revision > revisions.revision:
                raise errors.FUTURE_REVISION.error()
            if 0 < request.revision <= compacted:
                raise errors.COMPACTED.error()
            header = self.header()
            pairs = stored(revisions, request.revision or revisions.revision)
            found = await _checksum(pairs, extend(0, b"key"))
        return pb.HashKVResponse(header=header, hash=found, compact_revision=compacted)

    async def snapshot(self, client: OneAsked, request: pb.SnapshotRequest) -> None:
        """All that this member has of v3, as a database file of etcd; one is made at a time.

        The file has no name, so none can stay behind. It is built first and then sent: a client who
        reads slowly holds nothing back but that file, and not for long.
        """
        self.door.allow_here(client.call, request)
        try:
            async with self._turn:
                with tempfile.TemporaryFile(dir=self.node.settings.data_dir) as file:
                    await self._build(file)
                    await _send(client, file)
        except TimeoutError:
            raise StatusError(UNAVAILABLE, "the snapshot was not read") from None
        except OSError as failure:
            reason = f"no snapshot can be made: {failure.strerror}"
            raise StatusError(UNAVAILABLE, reason) from None

    async def _build(self, file: BinaryIO) -> None:
        """Write what is there now. Raises StatusError if it is replaced meanwhile."""
        writer = DatabaseWriter(file)
        with self.part.held() as store:
            for name, pairs in buckets(store, self.node.cluster, self.node.applied):
                waiting: list[Pair] = []
                for pair in pairs:
                    if pair is not None:
                        waiting.append(pair)
                        continue
                    await asyncio.to_thread(writer.put, waiting)
                    waiting.clear()
                    if store is not self.part.store:
                        raise StatusError(UNAVAILABLE, "the leader has replaced this member's data")
                await asyncio.to_thread(writer.put, waiting)
                writer.end_bucket(name)
        writer.finish()


async def _checksum(pairs: Iterable[Pair | None], crc: int) -> int:
    """CRC-32C of all pairs, after `crc`; calculated in a thread, a slice at a time."""
    slice = bytearray()
    for pair in pairs:
        if pair is not None:
            slice += pair[0] + pair[1]
        elif slice:
            crc = await asyncio.to_thread(extend, crc, bytes(slice))
            slice.clear()
        else:
            await asyncio.sleep(0)
    return await asyncio.to_thread(extend, crc, bytes(slice))


async def _send(client: OneAsked, file: BinaryIO) -> None:
    """Send all of `file`, then its digest. Raises TimeoutError if the client stops reading."""
    digest = hashlib.sha256()
    left = file.seek(0, os.SEEK_END)
    file.seek(0)
    while blob := file.read(_BLOB):
        digest.update(blob)
        left -= len(blob)
        await client.send(pb.SnapshotResponse(remaining_bytes=left, blob=blob), _UNREAD_SECONDS)
    client.call.send(pb.SnapshotResponse(blob=digest.digest()))


def buckets(store: MvccStore, cluster: Cluster, applied: int) -> Iterator[Bucket]:
    """What a member holds, as etcd's database has it (contract 8.4), all in byte order."""
    members = {format_id(id).encode(): _member(one) for id, one in cluster.members.items()}
    removed = {format_id(id).encode(): b"removed" for id in cluster.removed}
    leases = {
        (lease.id % 2**64).to_bytes(8, "big"): encode(pb.StoredLease(ID=lease.id, TTL=lease.ttl))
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
