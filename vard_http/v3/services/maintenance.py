"""The service Maintenance, as far as it is about the member that is asked."""

import asyncio
import hashlib
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import Final

from vard_http.httpapi.scans import download_timeout_seconds, pinned, scan
from vard_http.replica import ServerReplica, await_callback
from vard_http.storage import StorageError
from vard_http.v3.mvcc import errors
from vard_http.v3.mvcc.apply import V3Applier
from vard_http.v3.mvcc.errors import UNAVAILABLE, Status, StatusError
from vard_http.v3.mvcc.etcd_rows import hash_kv
from vard_http.v3.pb import administration as pb
from vard_http.v3.pb.messages import ResponseHeader
from vard_http.v3.rpc.calls import (
    Call,
    Method,
    Methods,
    ServerStream,
    Streaming,
    Unary,
    task_handler,
)
from vard_http.v3.services.authorizer import Authorizer
from vard_http.v3.services.etcd_database import EtcdDatabase

_BLOB_BYTES: Final = 32 << 10
"""Of one response of Snapshot, as in etcd."""

SNAPSHOT_STALL_TIMEOUT_SECONDS: Final = 60.0
"""A snapshot ends when its client has read nothing for so long."""

MAX_CONCURRENT_SCANS: Final = 4
"""Snapshots at a time, and hashes at a time; others wait. Each has a slice in memory."""

_TOO_SLOW: Final = Status(UNAVAILABLE, "the client read the snapshot too slowly")
_BAD_TRANSFEREE: Final = Status(errors.FAILED_PRECONDITION, "etcdserver: bad leader transferee")


@dataclass(eq=False)
class MaintenanceService:
    """Each method answers once what it was asked for is done."""

    node: ServerReplica
    door: Authorizer
    part: V3Applier
    header: Callable[[], ResponseHeader]
    when_compacted: Callable[[Callable[[], None]], None]
    _snapshots: asyncio.Semaphore = field(
        default_factory=lambda: asyncio.Semaphore(MAX_CONCURRENT_SCANS)
    )
    _hashes: asyncio.Semaphore = field(
        default_factory=lambda: asyncio.Semaphore(MAX_CONCURRENT_SCANS)
    )

    def methods(self) -> Methods:
        named: dict[str, Method] = {
            "MoveLeader": Unary(pb.MoveLeaderRequest, task_handler(self.move_leader)),
            "Defragment": Unary(pb.DefragmentRequest, task_handler(self.defragment)),
            "Hash": Unary(pb.HashRequest, task_handler(self.hash)),
            "HashKV": Unary(pb.HashKVRequest, task_handler(self.hash_kv)),
            "Snapshot": Streaming(
                lambda call: ServerStream(call, pb.SnapshotRequest, self.snapshot)
            ),
        }
        return {f"/etcdserverpb.Maintenance/{name}".encode(): one for name, one in named.items()}

    async def move_leader(self, call: Call, request: pb.MoveLeaderRequest) -> pb.Headed:
        await self.door.authorize(call, request)
        node, target = self.node, request.targetID
        if not node.is_leader:
            raise errors.NOT_LEADER.error()
        if target not in node.raft.configuration.voters:
            raise _BAD_TRANSFEREE.error()
        if target != node.me and not await node.leadership.transfer(target):
            raise errors.TIMED_OUT.error()
        return pb.Headed()

    async def defragment(self, call: Call, request: pb.DefragmentRequest) -> pb.Headed:
        self.door.authorize_locally(call, request)
        # What compactions have freed is to be given back, too.
        await await_callback(lambda done: self.when_compacted(lambda: done(None)))
        try:
            await self.node.defragment()
        except StorageError as error:
            raise StatusError(errors.UNKNOWN, str(error)) from None
        return pb.Headed()

    async def hash(self, call: Call, request: pb.HashRequest) -> pb.HashResponse:
        """Hash all buckets. Members with equal keys may differ: etcd has it for tests only."""
        self.door.authorize_locally(call, request)
        async with self._hashes:
            with pinned(self.part.store) as store:
                header = self.header()
                database = EtcdDatabase(store, self.node.cluster, self.node.applied)
                found = await self._final_checksum(database.checksums())
        return pb.HashResponse(header=header, hash=found)

    async def hash_kv(self, call: Call, request: pb.HashKVRequest) -> pb.HashKVResponse:
        """Hash the keys as etcd does; a store that was never compacted reports -1."""
        self.door.authorize_locally(call, request)
        async with self._hashes:
            with pinned(self.part.store) as store:
                revisions, compacted = store.revisions, store.revisions.compacted
                if request.revision > revisions.revision:
                    raise errors.FUTURE_REVISION.error()
                if 0 < request.revision <= compacted:
                    raise errors.COMPACTED.error()
                header, revision = self.header(), request.revision or revisions.revision
                found = await self._final_checksum(hash_kv(revisions, revision, compacted))
        return pb.HashKVResponse(header=header, hash=found, compact_revision=compacted)

    async def _final_checksum(self, checksums: Iterator[int]) -> int:
        return [crc async for crc in scan(self.node, checksums)][-1]

    async def snapshot(self, client: ServerStream, request: pb.SnapshotRequest) -> None:
        """Stream this member's v3 state as a database file of etcd, followed by its SHA-256.

        Nothing is written to disk, and pages are made as fast as the client reads them. Compacted
        rows stay until the end, so a client that stalls or is very slow gets an error.
        """
        self.door.authorize_locally(client.call, request)
        async with self._snapshots:
            with pinned(self.part.store) as store:
                database = EtcdDatabase(store, self.node.cluster, self.node.applied)
                try:
                    async with asyncio.timeout(download_timeout_seconds(store.size)):
                        await self._send(client, database)
                except TimeoutError:
                    raise _TOO_SLOW.error() from None

    async def _send(self, client: ServerStream, database: EtcdDatabase) -> None:
        """Raises TimeoutError if the client stops reading."""
        digest, sent, waiting = hashlib.sha256(), 0, bytearray()
        async for part in scan(self.node, database.file()):
            digest.update(part)
            waiting += part
            while waiting and len(waiting) >= min(_BLOB_BYTES, database.size - sent):
                blob = bytes(waiting[:_BLOB_BYTES])
                del waiting[:_BLOB_BYTES]
                sent += len(blob)
                response = pb.SnapshotResponse(remaining_bytes=database.size - sent, blob=blob)
                await client.send(response, SNAPSHOT_STALL_TIMEOUT_SECONDS)
        client.call.send(pb.SnapshotResponse(blob=digest.digest()))
