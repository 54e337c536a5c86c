"""Checks that snapshots, hashes and backups are consistent despite concurrent writes."""

import asyncio
import errno
import hashlib
import io
import tempfile
import threading
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import orjson
import pytest

from tests.harness.in_process.replicas import (
    AdjustableClock,
    new_storage,
    propose,
    wait_until_ready,
)
from tests.harness.in_process.replicas import put as v2_put
from tests.harness.in_process.v3_api import FakeMember
from tests.harness.in_process.v3_rows import MemoryRows
from tests.harness.timeouts import TIMEOUT_SECONDS
from tests.harness.waiting import until
from tests.unit._api.v3.replicas import command_of, put, stored_replica, write
from vard_http._api.common.scans import flush_history, read_when_storage_idle
from vard_http._api.http.peers import PeerHandler
from vard_http._api.http.sites import Reach, SitePolicy
from vard_http._api.v3.backend.backend import V3Backend
from vard_http._api.v3.backend.compaction_hash import CompactionHasher
from vard_http._api.v3.rpc.calls import LocalCall, ServerStream
from vard_http._api.v3.services import maintenance
from vard_http._api.v3.services.maintenance import MaintenanceService
from vard_http._backup import endpoint as backup_route
from vard_http._backup.archive import ArchiveReader
from vard_http._backup.etcd.bbolt import DatabaseReader
from vard_http._listener.memory import MemoryBudget
from vard_http._protobuf import administration as admin
from vard_http._protobuf import messages as pb
from vard_http._protobuf.protobuf import decode
from vard_http._replica import ServerReplica
from vard_http._statemachine.appliers import chunk_kind
from vard_http._statemachine.mvcc.errors import StatusError
from vard_http._statemachine.mvcc.keys.etcd_rows import read_revision_key
from vard_http._statemachine.mvcc.log.apply import V3Applier
from vard_http._statemachine.mvcc.log.commands import KIND_V3
from vard_http._statemachine.mvcc.store import MvccStore
from vard_http._storage.read_pool import ReadPool
from vard_http._storage.value_cache import ValueCache

VALUE = bytes(100_000)
KEYS = 50
"""Reading this many values takes several slices."""


@pytest.fixture
async def replica(tmp_path: Path) -> AsyncIterator[ServerReplica]:
    replica = stored_replica(new_storage(tmp_path / "data"), clock=AdjustableClock())
    replica.start()
    await wait_until_ready(replica)
    await asyncio.gather(*(put(replica, b"k%02d" % number, VALUE) for number in range(KEYS)))
    yield replica
    await replica.stop()


def service_of(replica: ServerReplica) -> MaintenanceService:
    """Returns a Maintenance service that authorizes every call."""
    member = FakeMember()
    member.applier = replica.v3
    member.compaction_hasher = CompactionHasher(replica, on_done=lambda: None)
    authorizer = SimpleNamespace(
        authorize_locally=lambda *_: None, may_read_all_of_v2=lambda _: True
    )
    return MaintenanceService(replica, member, authorizer, executor=None, quota_bytes=0)


class Download:
    """Acts as a Snapshot call whose client does not read while `busy` is set."""

    peer = "127.0.0.1:1"

    def __init__(self, service: MaintenanceService, *, busy: bool = False) -> None:
        self.busy = busy
        self.responses: list[admin.SnapshotResponse] = []
        self.send = self.responses.append
        self.ended: asyncio.Future[StatusError | None] = asyncio.Future()
        self.stream = ServerStream(self, admin.SnapshotRequest, service.snapshot)
        self.stream.receive(admin.SnapshotRequest())

    def end(self, error: StatusError | None = None) -> None:
        self.ended.set_result(error)

    async def file(self) -> DatabaseReader:
        """Reads to the end, checks the blob sizes and the digest, and returns the database."""
        self.busy = False
        self.stream.resume()
        assert await self.ended is None
        *blobs, digest = (response.blob for response in self.responses)
        data = b"".join(blobs)
        assert hashlib.sha256(data).digest() == digest
        assert {len(blob) for blob in blobs[:-1]} == {32 << 10}
        assert self.responses[0].remaining_bytes == len(data) - len(blobs[0])
        assert self.responses[-2].remaining_bytes == 0
        return DatabaseReader(io.BytesIO(data), "snapshot")


def changes(file: DatabaseReader) -> list[pb.KeyValue]:
    return [decode(pb.KeyValue, value) for _, value in file.bucket(b"key")]


def leases(file: DatabaseReader) -> set[int]:
    return {decode(admin.StoredLease, value).ID for _, value in file.bucket(b"lease")}


def replace_store(replica: ServerReplica) -> Callable[[], object]:
    """Returns a function that replaces the v3 store, as a snapshot from the leader does."""
    leader = V3Applier(MemoryRows())
    for number in range(2 * KEYS):
        command = command_of(pb.PutRequest(key=b"other%d" % number, value=VALUE))
        leader.apply(1000 + number, KIND_V3, command.body)
    return lambda: replica.v3.restore(leader.freeze()) or True


async def test_every_key_of_a_snapshot_has_its_lease(tmp_path: Path) -> None:
    """A lease is granted and used in each iteration of the event loop."""
    replica = stored_replica(new_storage(tmp_path / "idle"))
    download = Download(service_of(replica))
    lease = 0
    while not download.ended.done():
        lease += 1
        grant = pb.LeaseGrantRequest(ID=lease, TTL=9)
        use = pb.PutRequest(key=b"%d" % lease, lease=lease)
        for index, request in enumerate((grant, use), 2 * lease):
            replica.v3.apply(index, KIND_V3, command_of(request).body)
        await asyncio.sleep(0)
    file = await download.file()
    assert {kv.lease for kv in changes(file)} == leases(file) != set()
    await replica.stop()


async def test_writes_during_a_download_are_not_in_the_snapshot(replica: ServerReplica) -> None:
    download = Download(service_of(replica), busy=True)
    await until(lambda: bool(download.responses))
    await write(replica, pb.DeleteRangeRequest(key=b"k", range_end=b"l"))
    await write(replica, pb.CompactionRequest(revision=await put(replica, b"later")))
    while await read_when_storage_idle(replica, replica.v3.sweep):
        pass
    file = await download.file()
    assert [kv.key for kv in changes(file)] == [b"k%02d" % number for number in range(KEYS)]
    assert b"finishedCompactRev" not in dict(file.bucket(b"meta"))


@pytest.mark.ci
async def test_a_partly_applied_revocation_is_omitted_entirely(tmp_path: Path) -> None:
    replica = stored_replica(new_storage(tmp_path / "idle"))
    applier = replica.v3
    count = 12_000  # Deleting this many keys takes several slices.
    puts = (pb.PutRequest(key=b"%d" % number, lease=7) for number in range(count))
    for index, request in enumerate((pb.LeaseGrantRequest(ID=7, TTL=9), *puts), 1):
        applier.apply(index, KIND_V3, command_of(request).body)
    service = service_of(replica)
    call = LocalCall({}, "")
    hashed = await service.hash_kv(call, admin.HashKVRequest())
    revoke = command_of(pb.LeaseRevokeRequest(ID=7)).body
    assert applier.apply(count + 2, KIND_V3, revoke) is None
    assert (await service.hash_kv(call, admin.HashKVRequest())).hash == hashed.hash
    download = Download(service, busy=True)
    await asyncio.sleep(0)
    while applier.apply(count + 2, KIND_V3, revoke) is None:
        pass
    file = await download.file()
    assert leases(file) == {7}
    assert [read_revision_key(key)[2] for key, _ in file.bucket(b"key")] == [False] * count
    await replica.stop()


async def test_a_snapshot_needs_no_temporary_file(
    replica: ServerReplica, monkeypatch: pytest.MonkeyPatch
) -> None:
    def disk_is_full(**_: object) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(tempfile, "TemporaryFile", disk_is_full)
    assert len(changes(await Download(service_of(replica)).file())) == KEYS


async def test_a_slice_is_bounded_in_bytes(
    replica: ServerReplica, monkeypatch: pytest.MonkeyPatch
) -> None:
    rows = replica.v3.store.revisions.rows
    read = rows.read
    per_slice = []

    def counted(number: int) -> object:
        per_slice.append(0)
        for row in read(number):
            per_slice[-1] += len(row.kv)
            yield row

    monkeypatch.setattr(rows, "read", counted)
    await service_of(replica).hash_kv(LocalCall({}, ""), admin.HashKVRequest())
    assert sum(per_slice) > KEYS * len(VALUE)
    assert max(per_slice) < (1 << 20) + 2 * len(VALUE)


async def test_a_client_that_stops_reading_blocks_no_other_and_is_dropped(
    replica: ServerReplica, monkeypatch: pytest.MonkeyPatch
) -> None:
    service = service_of(replica)
    stalled = Download(service, busy=True)
    await until(lambda: bool(stalled.responses))
    assert len(changes(await Download(service).file())) == KEYS
    assert len(stalled.responses) == 1
    await write(replica, pb.DeleteRangeRequest(key=b"k", range_end=b"l"))
    await write(replica, pb.CompactionRequest(revision=await put(replica, b"later")))
    monkeypatch.setattr(
        maintenance, "SNAPSHOT_STALL_FRACTION", 0.01 / replica.settings.download_timeout
    )
    stalled.stream.resume()
    assert "too slowly" in (await stalled.ended).text
    while await read_when_storage_idle(replica, replica.v3.sweep):
        pass
    revisions = replica.v3.store.revisions
    assert revisions.swept_to == revisions.compacted


async def test_a_download_holds_back_only_later_compactions(replica: ServerReplica) -> None:
    """Otherwise overlapping downloads would block all compactions forever."""
    await write(replica, pb.DeleteRangeRequest(key=b"k00", range_end=b"k20"))
    revision = await put(replica, b"later")
    await write(replica, pb.CompactionRequest(revision=revision))
    download = Download(service_of(replica), busy=True)
    await until(lambda: bool(download.responses))
    while await read_when_storage_idle(replica, replica.v3.sweep):
        pass
    assert replica.v3.store.revisions.swept_to == revision
    assert len(changes(await download.file())) == KEYS - 20 + 1


async def test_a_client_that_never_stalls_but_never_ends_is_dropped(
    replica: ServerReplica, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(maintenance, "download_timeout_seconds", lambda *_: 0.05)
    slow = Download(service_of(replica), busy=True)
    while not slow.ended.done():
        slow.stream.resume()
        await asyncio.sleep(0.01)
    assert "too slowly" in slow.ended.result().text


@pytest.mark.parametrize("method", ["hash", "hash_kv"])
async def test_a_hash_fails_if_the_store_is_replaced(replica: ServerReplica, method: str) -> None:
    hashing = asyncio.create_task(
        getattr(service_of(replica), method)(LocalCall({}, ""), admin.HashKVRequest())
    )
    await asyncio.sleep(0)
    replica.v3.store = MvccStore(MemoryRows())
    with pytest.raises(StatusError, match="replaced"):
        await hashing


async def test_a_snapshot_fails_if_the_store_is_replaced(replica: ServerReplica) -> None:
    download = Download(service_of(replica), busy=True)
    await until(lambda: bool(download.responses))
    await read_when_storage_idle(replica, replace_store(replica))
    download.busy = False
    download.stream.resume()
    assert "replaced" in (await download.ended).text


async def backup_of(replica: ServerReplica) -> Callable[[], object]:
    """Starts a backup, and returns a function that reads its next part."""
    v2_api = SimpleNamespace(cluster_id=(b"X-Etcd-Cluster-Id", b"1"))
    service = SimpleNamespace(replica=replica, v2_api=v2_api)
    parts = (await backup_route.backup(service, SimpleNamespace(query=b""))).parts
    return lambda: read_when_storage_idle(replica, lambda: next(parts, None))


async def test_a_backup_fails_if_the_store_is_replaced(replica: ServerReplica) -> None:
    next_part = await backup_of(replica)
    while len(await next_part()) < len(VALUE):
        pass
    await read_when_storage_idle(replica, replace_store(replica))
    with pytest.raises(StatusError, match="replaced"):
        await next_part()


async def test_a_backup_that_takes_too_long_fails(replica: ServerReplica) -> None:
    next_part = await backup_of(replica)
    await next_part()
    replica.clock.ahead = 3600
    with pytest.raises(TimeoutError):
        await next_part()


async def test_the_history_in_a_backup_ends_where_its_keys_end(
    replica: ServerReplica, monkeypatch: pytest.MonkeyPatch
) -> None:
    replica.storage.history.set_limits(1 << 20, 1 << 60)
    await propose(replica, v2_put(b"v", b"/1/before"))
    next_part = await backup_of(replica)
    await propose(replica, v2_put(b"v", b"/1/meanwhile"))
    await flush_history(replica)
    file = io.BytesIO()
    while (part := await next_part()) is not None:
        file.write(part)
    file.seek(0)
    history = b"".join(chunk for chunk in ArchiveReader(file, "").chunks() if chunk_kind(chunk))
    assert b"/before" in history
    assert b"/meanwhile" not in history


async def test_the_digest_can_be_read_while_a_write_hangs(
    tmp_path: Path,
) -> None:
    replica = stored_replica(new_storage(tmp_path / "first"))
    replica.start()
    await asyncio.gather(*(put(replica, b"%d" % number, bytes(3000)) for number in range(600)))
    await read_when_storage_idle(
        replica, lambda: replica.v3.store.revisions.rows.flush_excess() or True
    )
    handler = PeerHandler(replica, SitePolicy(), Reach.NETWORK)
    expected = orjson.loads((await handler._state()).body)["digest"]
    rows = replica.v3.store.revisions.rows
    # Emptying the cache forces the digest to read from disk.
    rows._cache = ValueCache(0)
    disk_works = threading.Event()
    hanging = asyncio.create_task(replica.disk.run_job(lambda: disk_works.wait(TIMEOUT_SECONDS)))
    await until(lambda: replica.storage.worker.is_busy_in_other_thread)
    assert orjson.loads((await handler._state()).body)["digest"] == expected
    disk_works.set()
    assert await hanging
    await replica.stop()


async def test_compactions_hashes_and_snapshots_read_no_row_in_the_event_loop(replica, monkeypatch):
    threads = set()
    query = ReadPool.query

    def recording_query(*arguments):
        threads.add(threading.current_thread())
        return query(*arguments)

    member = V3Backend(replica, 1 << 20, 1 << 30, MemoryBudget())
    revision = await put(replica, b"k00", b"new")
    monkeypatch.setattr(ReadPool, "query", recording_query)
    await write(replica, pb.CompactionRequest(revision=revision))
    await member.wait_until_compacted()
    member.close()
    service = service_of(replica)
    await service.hash_kv(LocalCall({}, ""), admin.HashKVRequest())
    assert len(changes(await Download(service).file())) == KEYS
    assert threads
    assert threading.main_thread() not in threads


async def test_a_deadline_is_not_lost_if_the_client_resumes_at_that_moment() -> None:
    stream = ServerStream(Mock(busy=True), pb.RangeRequest, Mock())
    sending = asyncio.create_task(stream.send(pb.RangeResponse(), timeout=3600))
    await asyncio.sleep(0)
    stream.resume()
    sending.cancel()
    with pytest.raises(asyncio.CancelledError):
        await sending
