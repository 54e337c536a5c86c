"""The Maintenance service.

It covers status, alarms, leadership transfer, defragmentation, hashes, snapshots and downgrades.
Except for alarms, each method concerns only the member that receives the request.
"""

import asyncio
import hashlib
import re
from collections.abc import Iterator
from contextlib import closing, contextmanager
from typing import Final, NoReturn

from vard_http._api.common.scans import download_timeout_seconds, pinned, room_for_download, scan
from vard_http._api.v3.backend.authorizer import Authorizer
from vard_http._api.v3.backend.backend import V3Backend
from vard_http._api.v3.backend.compaction_hash import KeysHash
from vard_http._api.v3.backend.executor import RequestExecutor
from vard_http._api.v3.rpc.calls import (
    Call,
    OnLearner,
    ServerStream,
    call_locally,
)
from vard_http._api.v3.services.declaration import Allow, OnStandby, Rpc, RpcService, Shape
from vard_http._api.v3.services.etcd_database import EtcdDatabase, has_v2_data
from vard_http._listener.addresses import host_of
from vard_http._listener.fairness.shares import Budget, Slots
from vard_http._listener.memory import Reservation
from vard_http._protobuf import administration as pb
from vard_http._protobuf.fences import OWNER_METADATA, is_hand_back_fence
from vard_http._protobuf.messages import (
    AlarmAction,
    AlarmRequest,
    AlarmResponse,
    AlarmType,
    DowngradeInfo,
    StatusRequest,
    StatusResponse,
)
from vard_http._replica import ServerReplica
from vard_http._replica.maintenance.free_space import shrink_file
from vard_http._statemachine.mvcc import errors
from vard_http._statemachine.mvcc.errors import UNAVAILABLE, Status, StatusError
from vard_http._statemachine.mvcc.keys.etcd_rows import hash_kv
from vard_http._statemachine.mvcc.keys.readers import Pause
from vard_http._storage import StorageError

_BLOB_BYTES: Final = 32 << 10
"""As in etcd, each Snapshot response carries this much of the file."""

SNAPSHOT_STALL_FRACTION: Final = 0.1
"""A download fails if its client reads nothing for this part of --download-timeout."""

MAX_CONCURRENT_SCANS: Final = 4
"""This many snapshots, and as many hashes, run concurrently. Each holds one slice in memory."""

_ALARM_NAMES: Final = {alarm.value: alarm.name for alarm in AlarmType}

_OWN_USER_AGENT: Final = b"vard-http/"
"""A standby and a hand-back send this. They take only v3's data from a snapshot."""

_NEEDS_V2_ROOT: Final = Status(
    errors.PERMISSION_DENIED,
    "permission denied: a snapshot includes v2's keys and users; log in with the name and password"
    " or the certificate of v2's root, or use `vardctl backup`",
)
_TOO_SLOW: Final = Status(UNAVAILABLE, "the client read the snapshot too slowly")
_FENCED_BY_HAND_BACK: Final = Status(
    errors.FAILED_PRECONDITION,
    "this alarm is the fence of a hand-back, and etcd may serve by now: repeat `vardctl standby"
    " hand-back` with its FILE. To abandon the move without its journal, stop etcd, delete its data"
    " and the snapshot, and run `vardctl alarm disarm`",
)
_BAD_TRANSFEREE: Final = Status(errors.FAILED_PRECONDITION, "etcdserver: bad leader transferee")
_NO_DOWNGRADE: Final = Status(errors.FAILED_PRECONDITION, "etcdserver: no inflight downgrade job")
_MALFORMED_TARGET: Final = Status(
    errors.INVALID_ARGUMENT, "etcdserver: wrong downgrade target version format"
)
_INVALID_TARGET: Final = Status(
    errors.INVALID_ARGUMENT, "etcdserver: invalid downgrade target version"
)

_DOWNGRADE_TARGET: Final = re.compile(r"[0-9]+\.[0-9]+(\.[0-9]+([-+][0-9A-Za-z.+-]+)?)?")
"""Matches MAJOR.MINOR or a semantic version."""


class MaintenanceService(RpcService):
    name = "etcdserverpb.Maintenance"

    def __init__(
        self,
        replica: ServerReplica,
        member: V3Backend,
        authorizer: Authorizer,
        executor: RequestExecutor,
        quota_bytes: int,
    ) -> None:
        self._replica = replica
        self._backend = member
        self._authorizer = authorizer
        self._executor = executor
        self._quota_bytes = quota_bytes
        self._claim = member.claim
        self._snapshot_slots = Slots(Budget.SNAPSHOTS, MAX_CONCURRENT_SCANS, member.shares)
        self._hash_slots = Slots(Budget.HASHES, MAX_CONCURRENT_SCANS, member.shares)

    @Rpc("Alarm", AlarmRequest, "maintenance/alarm", Allow.PER_REQUEST, on_standby=OnStandby.SERVE)
    async def alarm(self, call: Call, request: AlarmRequest) -> AlarmResponse:
        """Lists, raises or disarms alarms."""
        await self._authorizer.authorize_locally(call, request)
        if _disarms_hand_back(call, request):
            raise _FENCED_BY_HAND_BACK.error()
        response: AlarmResponse = await call_locally(call, self._execute_alarm, request)
        if self._claim.alarm_has_header:
            response.header = self._backend.header()
        return response

    def _execute_alarm(self, call: Call, request: AlarmRequest) -> None:
        if request.action == AlarmAction.GET:
            self._executor.read(
                call, request, lambda store: store.alarm(request), serializable=False
            )
        else:
            self._executor.propose(call, request)

    @Rpc(
        "Status",
        StatusRequest,
        "maintenance/status",
        Allow.USERS,
        on_learner=OnLearner.SERVE,
        is_urgent=True,
    )
    async def status(self, call: Call, request: StatusRequest) -> StatusResponse:
        replica = self._replica
        problems = [] if self._backend.has_leader else [errors.NO_LEADER.text]
        for alarm, member_id in sorted(self._backend.store.alarms.raised):
            # etcd prints an AlarmMember in protobuf's text format, with the trailing space.
            problems.append(f"memberID:{member_id} alarm:{_ALARM_NAMES.get(alarm, alarm)} ")
        status = StatusResponse(
            header=self._backend.header(),
            version=self._claim.version,
            dbSize=self._backend.store.allocated_size,
            leader=replica.leader,
            raftIndex=replica.commit_index,
            raftTerm=replica.term,
            raftAppliedIndex=replica.applied,
            errors=problems,
            dbSizeInUse=self._backend.store.size_in_use,
            isLearner=self._backend.is_learner(),
            storageVersion=self._claim.storage_version,
        )
        if self._claim.status_has_quota:
            status.dbSizeQuota = self._quota_bytes
            status.downgradeInfo = DowngradeInfo()
        return status

    @Rpc("Downgrade", pb.DowngradeRequest, "maintenance/downgrade", Allow.ROOT_LOCALLY)
    async def downgrade(self, call: Call, request: pb.DowngradeRequest) -> NoReturn:
        """Rejects every request: the stored format does not depend on the claimed version."""
        if request.action == pb.DowngradeAction.CANCEL:
            raise _NO_DOWNGRADE.error()
        if not _DOWNGRADE_TARGET.fullmatch(request.version):
            raise _MALFORMED_TARGET.error()
        raise _INVALID_TARGET.error()

    @Rpc(
        "MoveLeader",
        pb.MoveLeaderRequest,
        "maintenance/transfer-leadership",
        Allow.ROOT,
        on_standby=OnStandby.SERVE,
    )
    async def move_leader(self, call: Call, request: pb.MoveLeaderRequest) -> pb.Headed:
        """Transfers leadership to a voter. Only the leader accepts this request."""
        replica = self._replica
        target = request.targetID
        if not replica.is_leader:
            raise errors.NOT_LEADER.error()
        if target not in replica.voters:
            raise _BAD_TRANSFEREE.error()
        if target != replica.me and not await replica.leadership.transfer(target):
            raise errors.TIMED_OUT.error()
        return pb.Headed()

    @Rpc(
        "Defragment",
        pb.DefragmentRequest,
        "maintenance/defragment",
        Allow.ROOT_LOCALLY,
        on_standby=OnStandby.SERVE,
    )
    async def defragment(self, call: Call, request: pb.DefragmentRequest) -> pb.Headed:
        """Returns this member's free space to the file system, while it keeps serving."""
        # Compacted rows must be deleted first, so that their space is reclaimed too.
        await self._backend.wait_until_compacted()
        self._replica.metrics.defragmentations += 1
        try:
            await shrink_file(self._replica)
        except StorageError as error:
            raise StatusError(errors.UNKNOWN, str(error)) from None
        finally:
            self._replica.metrics.defragmentations -= 1
        return pb.Headed()

    @Rpc("Hash", pb.HashRequest, "maintenance/hash", Allow.ROOT_LOCALLY, on_standby=OnStandby.SERVE)
    async def hash(self, call: Call, request: pb.HashRequest) -> pb.HashResponse:
        """Hashes all buckets. etcd has this only for tests: members with equal keys may differ."""
        async with self._hash_slots.hold(host_of(call.peer)):
            with self._database() as database:
                header = self._backend.header()
                checksum = await self._final_checksum(database.checksums())
        return pb.HashResponse(header=header, hash=checksum)

    @contextmanager
    def _database(self) -> Iterator[EtcdDatabase]:
        """Yields the current state in etcd's format, and counts its copies in the memory budget."""
        with pinned(self._backend.store) as store:
            database = EtcdDatabase(store, self._replica.cluster, self._replica.applied)
            reservation, size = Reservation(), database.copied_bytes
            self._backend.memory.reserve(reservation, size, None, server_bytes=size)
            try:
                yield database
            finally:
                self._backend.memory.release(reservation)

    @Rpc(
        "HashKV",
        pb.HashKVRequest,
        "maintenance/hashkv",
        Allow.ROOT_LOCALLY,
        on_standby=OnStandby.SERVE,
    )
    async def hash_kv(self, call: Call, request: pb.HashKVRequest) -> pb.HashKVResponse:
        """Hashes the keys as etcd does. `compact_revision` is -1 before the first compaction."""
        async with self._hash_slots.hold(host_of(call.peer)):
            # The revision is chosen after this wait, during which it could have been compacted.
            recorded = await self._backend.compaction_hasher.hash_of(request.revision)
            header = self._backend.header()
            revision = request.revision or header.revision
            result = recorded or await self._hash_keys(revision, is_current=not request.revision)
        response = pb.HashKVResponse(
            header=header, hash=result.hash, compact_revision=result.compacted
        )
        if self._claim.hash_has_revision:
            response.hash_revision = revision
        return response

    async def _hash_keys(self, revision: int, *, is_current: bool) -> KeysHash:
        """Hashes the stored keys at `revision`. Raises StatusError if it cannot be read."""
        with pinned(self._backend.store) as store:
            revisions = store.revisions
            compacted = revisions.compacted
            if revision > revisions.revision:
                raise errors.FUTURE_REVISION.error()
            oldest = compacted if self._claim.hashes_compacted_revision else compacted + 1
            if 0 < revision < oldest and not is_current:
                raise errors.COMPACTED.error()
            checksum = await self._final_checksum(hash_kv(revisions, revision, compacted))
        return KeysHash(checksum, compacted)

    async def _final_checksum(self, checksums: Iterator[int | Pause]) -> int:
        """Computes a running checksum slice by slice, and returns its last value."""
        return [crc async for crc in scan(self._replica, checksums)][-1]

    @Rpc(
        "Snapshot",
        pb.SnapshotRequest,
        "maintenance/snapshot",
        Allow.ROOT_LOCALLY,
        shape=Shape.SERVER_STREAM,
        on_learner=OnLearner.SERVE,
    )
    async def snapshot(self, stream: ServerStream, request: pb.SnapshotRequest) -> None:
        """Streams this member's state as an etcd database file, followed by its SHA-256.

        Nothing is written to disk: pages are generated as fast as the client reads them. Compacted
        rows cannot be deleted meanwhile, so a client that stalls or is very slow gets an error.
        """
        async with self._snapshot_slots.hold(host_of(stream.call.peer)):
            download = await room_for_download(self._replica)
            with closing(download), self._database() as database:
                is_withheld = not self._authorizer.may_read_all_of_v2(stream.call)
                v2 = self._replica.store.freeze()
                if is_withheld and has_v2_data(v2) and not _takes_only_v3(stream.call):
                    raise _NEEDS_V2_ROOT.error()
                database.add_v2(v2, is_withheld=is_withheld)
                size = self._backend.store.size + self._replica.store.size
                try:
                    async with asyncio.timeout(download_timeout_seconds(self._replica, size)):
                        await self._send_database(stream, database)
                except TimeoutError:
                    raise _TOO_SLOW.error() from None

    async def _send_database(self, stream: ServerStream, database: EtcdDatabase) -> None:
        """Sends the file in blobs, then its digest. Raises TimeoutError if the client stalls."""
        version = self._claim.storage_version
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
                remaining = database.size - sent
                response = pb.SnapshotResponse(
                    remaining_bytes=remaining, blob=blob, version=version
                )
                stall_seconds = SNAPSHOT_STALL_FRACTION * self._replica.settings.download_timeout
                await stream.send(response, stall_seconds)
        stream.call.send(pb.SnapshotResponse(blob=digest.digest(), version=version))


def _disarms_hand_back(call: Call, request: AlarmRequest) -> bool:
    """Returns whether the request would remove the fence of a hand-back without its owner."""
    return (
        request.action == AlarmAction.DEACTIVATE
        and request.alarm == AlarmType.CORRUPT
        and is_hand_back_fence(request.memberID)
        and OWNER_METADATA.encode() not in call.metadata
    )


def _takes_only_v3(call: Call) -> bool:
    return call.metadata.get(b"user-agent", b"").startswith(_OWN_USER_AGENT)
