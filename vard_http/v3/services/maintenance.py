"""This module implements the Maintenance service.

It covers status, alarms, leadership transfer, defragmentation, hashes and snapshots. Except for
alarms, each method concerns only the member that receives the request.
"""

import asyncio
import hashlib
from collections.abc import Iterator
from typing import Final

from vard_http.httpapi.scans import download_timeout_seconds, pinned, scan
from vard_http.replica import ServerReplica, await_callback
from vard_http.storage import StorageError
from vard_http.v3.mvcc import errors
from vard_http.v3.mvcc.errors import UNAVAILABLE, Status, StatusError
from vard_http.v3.mvcc.etcd_rows import hash_kv
from vard_http.v3.pb import administration as pb
from vard_http.v3.pb.messages import (
    AlarmAction,
    AlarmRequest,
    AlarmType,
    StatusRequest,
    StatusResponse,
)
from vard_http.v3.rpc.calls import (
    Call,
    Methods,
    ServerStream,
    Streaming,
    Unary,
    service_methods,
    task_handler,
)
from vard_http.v3.services.authorizer import Authorizer
from vard_http.v3.services.etcd_database import EtcdDatabase
from vard_http.v3.services.executor import RequestExecutor
from vard_http.v3.services.member import MemberHost

_BLOB_BYTES: Final = 32 << 10
"""As in etcd, each Snapshot response carries this much of the file."""

SNAPSHOT_STALL_TIMEOUT_SECONDS: Final = 60.0
"""A snapshot download fails if its client reads nothing for this long."""

MAX_CONCURRENT_SCANS: Final = 4
"""This many snapshots, and as many hashes, run concurrently. Each holds one slice in memory."""

_ALARM_NAMES: Final = {alarm.value: alarm.name for alarm in AlarmType}

_TOO_SLOW: Final = Status(UNAVAILABLE, "the client read the snapshot too slowly")
_BAD_TRANSFEREE: Final = Status(errors.FAILED_PRECONDITION, "etcdserver: bad leader transferee")


class MaintenanceService:
    """Serves etcdserverpb.Maintenance."""

    def __init__(
        self,
        replica: ServerReplica,
        member: MemberHost,
        authorizer: Authorizer,
        executor: RequestExecutor,
    ) -> None:
        self._replica = replica
        self._member = member
        self._authorizer = authorizer
        self._executor = executor
        self._snapshot_slots = asyncio.Semaphore(MAX_CONCURRENT_SCANS)
        self._hash_slots = asyncio.Semaphore(MAX_CONCURRENT_SCANS)

    def methods(self) -> Methods:
        return service_methods(
            "etcdserverpb.Maintenance",
            {
                "Alarm": Unary(AlarmRequest, self.alarm),
                "Status": Unary(StatusRequest, self.status),
                "MoveLeader": Unary(pb.MoveLeaderRequest, task_handler(self.move_leader)),
                "Defragment": Unary(pb.DefragmentRequest, task_handler(self.defragment)),
                "Hash": Unary(pb.HashRequest, task_handler(self.hash)),
                "HashKV": Unary(pb.HashKVRequest, task_handler(self.hash_kv)),
                "Snapshot": Streaming(
                    lambda call: ServerStream(call, pb.SnapshotRequest, self.snapshot)
                ),
            },
        )

    def alarm(self, call: Call, request: AlarmRequest) -> None:
        """Lists, raises or disarms alarms."""
        self._authorizer.authorize_locally(call, request)
        if request.action == AlarmAction.GET:
            self._executor.read(
                call, request, lambda store: store.alarm(request), serializable=False
            )
        else:
            self._executor.propose(call, request)

    def status(self, call: Call, request: StatusRequest) -> None:
        self._authorizer.admit(call, request, lambda: call.respond(self._current_status()))

    def _current_status(self) -> StatusResponse:
        replica = self._replica
        problems = [] if self._member.has_leader else [errors.NO_LEADER.text]
        for alarm, member_id in sorted(self._member.store.alarms.raised):
            # etcd prints an AlarmMember in protobuf's text format, with the trailing space.
            problems.append(f"memberID:{member_id} alarm:{_ALARM_NAMES.get(alarm, alarm)} ")
        return StatusResponse(
            header=self._member.header(),
            version=replica.settings.claimed_version,
            dbSize=replica.storage.file_bytes,
            leader=replica.leader,
            raftIndex=replica.raft.commit_index,
            raftTerm=replica.term,
            raftAppliedIndex=replica.applied,
            errors=problems,
            dbSizeInUse=min(replica.storage.file_bytes, replica.machine.snapshot_bytes),
            isLearner=self._member.is_learner(),
        )

    async def move_leader(self, call: Call, request: pb.MoveLeaderRequest) -> pb.Headed:
        """Transfers leadership to a voter. Only the leader accepts this request."""
        await self._authorizer.authorize(call, request)
        replica = self._replica
        target = request.targetID
        if not replica.is_leader:
            raise errors.NOT_LEADER.error()
        if target not in replica.raft.configuration.voters:
            raise _BAD_TRANSFEREE.error()
        if target != replica.me and not await replica.leadership.transfer(target):
            raise errors.TIMED_OUT.error()
        return pb.Headed()

    async def defragment(self, call: Call, request: pb.DefragmentRequest) -> pb.Headed:
        """Rewrites this member's database file without its free space."""
        self._authorizer.authorize_locally(call, request)
        # Compacted rows must be deleted first, so that their space is reclaimed too.
        await await_callback(lambda done: self._member.when_compacted(lambda: done(None)))
        try:
            await self._replica.defragment()
        except StorageError as error:
            raise StatusError(errors.UNKNOWN, str(error)) from None
        return pb.Headed()

    async def hash(self, call: Call, request: pb.HashRequest) -> pb.HashResponse:
        """Hashes all buckets. etcd has this only for tests: members with equal keys may differ."""
        self._authorizer.authorize_locally(call, request)
        async with self._hash_slots:
            with pinned(self._member.store) as store:
                header = self._member.header()
                database = EtcdDatabase(store, self._replica.cluster, self._replica.applied)
                checksum = await self._final_checksum(database.checksums())
        return pb.HashResponse(header=header, hash=checksum)

    async def hash_kv(self, call: Call, request: pb.HashKVRequest) -> pb.HashKVResponse:
        """Hashes the keys as etcd does. `compact_revision` is -1 before the first compaction."""
        self._authorizer.authorize_locally(call, request)
        async with self._hash_slots:
            with pinned(self._member.store) as store:
                revisions = store.revisions
                compacted = revisions.compacted
                if request.revision > revisions.revision:
                    raise errors.FUTURE_REVISION.error()
                if 0 < request.revision <= compacted:
                    raise errors.COMPACTED.error()
                header = self._member.header()
                revision = request.revision or revisions.revision
                checksum = await self._final_checksum(hash_kv(revisions, revision, compacted))
        return pb.HashKVResponse(header=header, hash=checksum, compact_revision=compacted)

    async def _final_checksum(self, checksums: Iterator[int]) -> int:
        """Computes a running checksum slice by slice, and returns its last value."""
        return [crc async for crc in scan(self._replica, checksums)][-1]

    async def snapshot(self, stream: ServerStream, request: pb.SnapshotRequest) -> None:
        """Streams this member's v3 state as an etcd database file, followed by its SHA-256.

        Nothing is written to disk: pages are generated as fast as the client reads them. Compacted
        rows cannot be deleted meanwhile, so a client that stalls or is very slow gets an error.
        """
        self._authorizer.authorize_locally(stream.call, request)
        async with self._snapshot_slots:
            with pinned(self._member.store) as store:
                database = EtcdDatabase(store, self._replica.cluster, self._replica.applied)
                try:
                    async with asyncio.timeout(download_timeout_seconds(store.size)):
                        await self._send_database(stream, database)
                except TimeoutError:
                    raise _TOO_SLOW.error() from None

    async def _send_database(self, stream: ServerStream, database: EtcdDatabase) -> None:
        """Sends the file in blobs, then its digest. Raises TimeoutError if the client stalls."""
        digest = hashlib.sha256()
        sent = 0
        buffer = bytearray()
        async for part in scan(self._replica, database.file()):
            digest.update(part)
            buffer += part
            # Only the last blob of the file may be shorter than _BLOB_BYTES.
            while buffer and len(buffer) >= min(_BLOB_BYTES, database.size - sent):
                blob = bytes(buffer[:_BLOB_BYTES])
                del buffer[:_BLOB_BYTES]
                sent += len(blob)
                response = pb.SnapshotResponse(remaining_bytes=database.size - sent, blob=blob)
                await stream.send(response, SNAPSHOT_STALL_TIMEOUT_SECONDS)
        stream.call.send(pb.SnapshotResponse(blob=digest.digest()))
