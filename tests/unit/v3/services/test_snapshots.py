"""Snapshots, hashes, backups and digests are of one moment, whatever happens meanwhile."""

from __future__ import annotations

import asyncio
import errno
import hashlib
import io
import tempfile
import threading
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from types import SimpleNamespace

import orjson
import pytest

from tests.unit.replica.support import (
    AdjustableClock,
    new_storage,
    propose,
    until,
    wait_until_ready,
)
from tests.unit.replica.support import put as v2_put
from tests.unit.v3.mvcc.rows import MemoryRows
from tests.unit.v3.replicas import command_of, put, stored_replica, write
from vard_http.backup.archive import ArchiveReader
from vard_http.backup.etcd.bbolt import DatabaseReader
from vard_http.httpapi import backup as backup_route
from vard_http.httpapi.peers import PeerHandler
from vard_http.httpapi.scans import flush_history as history_settled
from vard_http.httpapi.scans import read_when_storage_idle
from vard_http.replica import ServerReplica
from vard_http.statemachine.appliers import chunk_kind
from vard_http.v3.mvcc.apply import V3Applier
from vard_http.v3.mvcc.commands import KIND_V3
from vard_http.v3.mvcc.errors import StatusError
from vard_http.v3.mvcc.etcd_rows import read_revision_key
from vard_http.v3.pb import administration as admin
from vard_http.v3.pb import messages as pb
from vard_http.v3.pb.protobuf import decode
from vard_http.v3.rpc.calls import LocalCall, ServerStream
from vard_http.v3.services import maintenance
from vard_http.v3.services.maintenance import MaintenanceService

VALUE = bytes(100_000)
KEYS = 50
"""With VALUE, they take several slices."""


@pytest.fixture
async def node(tmp_path: Path) -> AsyncIterator[ServerReplica]:
    node = stored_replica(new_storage(tmp_path / "data"), clock=AdjustableClock())
    node.start()
    await wait_until_ready(node)
    await asyncio.gather(*(put(node, b"k%02d" % number, VALUE) for number in range(KEYS)))
    yield node
    await node.stop()


def service_of(node: ServerReplica) -> MaintenanceService:
    anybody = SimpleNamespace(allow_here=lambda *_: None)
    return MaintenanceService(node, anybody, node.v3, pb.ResponseHeader, lambda done: done())


class Download:
    """A call of Snapshot whose client stops reading while it is `busy`."""

    def __init__(self, service: MaintenanceService, *, busy: bool = False) -> None:
        self.busy = busy
        self.responses: list[admin.SnapshotResponse] = []
        self.send = self.responses.append
        self.ended: asyncio.Future[StatusError | None] = asyncio.Future()
        self.receiver = ServerStream(self, admin.SnapshotRequest, service.snapshot)
        self.receiver.receive(admin.SnapshotRequest())

    def end(self, error: StatusError | None = None) -> None:
        self.ended.set_result(error)

    async def file(self) -> DatabaseReader:
        """Read on to the end, and check the framing."""
        self.busy = False
        self.receiver.resume()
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


def replace_store(node: ServerReplica) -> Callable[[], object]:
    """What a snapshot from the leader does to the v3 store."""
    leader = V3Applier(MemoryRows())
    for number in range(2 * KEYS):
        command = command_of(pb.PutRequest(key=b"other%d" % number, value=VALUE))
        leader.apply(1000 + number, KIND_V3, command.body)
    return lambda: node.v3.restore(leader.freeze()) or True


async def test_every_key_of_a_snapshot_has_its_lease(tmp_path: Path) -> None:
    """A lease is granted and used at each cycle of the event loop."""
    node = stored_replica(new_storage(tmp_path / "idle"))
    download, lease = Download(service_of(node)), 0
    while not download.ended.done():
        lease += 1
        used = pb.LeaseGrantRequest(ID=lease, TTL=9), pb.PutRequest(key=b"%d" % lease, lease=lease)
        for index, request in enumerate(used, 2 * lease):
            node.v3.apply(index, KIND_V3, command_of(request).body)
        await asyncio.sleep(0)
    file = await download.file()
    assert {kv.lease for kv in changes(file)} == leases(file) != set()
    await node.stop()


async def test_what_happens_during_a_download_is_not_in_it(node: ServerReplica) -> None:
    download = Download(service_of(node), busy=True)
    await until(lambda: bool(download.responses))
    await write(node, pb.DeleteRangeRequest(key=b"k", range_end=b"l"))
    await write(node, pb.CompactionRequest(revision=await put(node, b"later")))
    while await read_when_storage_idle(node, node.v3.sweep):
        pass
    file = await download.file()
    assert [kv.key for kv in changes(file)] == [b"k%02d" % number for number in range(KEYS)]
    assert b"finishedCompactRev" not in dict(file.bucket(b"meta"))


async def test_a_revocation_that_is_half_applied_is_left_out_whole(tmp_path: Path) -> None:
    node = stored_replica(new_storage(tmp_path / "idle"))
    part, count = node.v3, 12_000
    puts = (pb.PutRequest(key=b"%d" % number, lease=7) for number in range(count))
    for index, request in enumerate((pb.LeaseGrantRequest(ID=7, TTL=9), *puts), 1):
        part.apply(index, KIND_V3, command_of(request).body)
    service, call = service_of(node), LocalCall({}, "")
    hashed = await service.hash_kv(call, admin.HashKVRequest())
    revoke = command_of(pb.LeaseRevokeRequest(ID=7)).body
    assert part.apply(count + 2, KIND_V3, revoke) is None
    assert (await service.hash_kv(call, admin.HashKVRequest())).hash == hashed.hash
    download = Download(service, busy=True)
    await asyncio.sleep(0)
    while part.apply(count + 2, KIND_V3, revoke) is None:
        pass
    file = await download.file()
    assert leases(file) == {7}
    assert [read_revision_key(key)[2] for key, _ in file.bucket(b"key")] == [False] * count
    await node.stop()


async def test_a_snapshot_needs_no_file(
    node: ServerReplica, monkeypatch: pytest.MonkeyPatch
) -> None:
    def disk_is_full(**_: object) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(tempfile, "TemporaryFile", disk_is_full)
    assert len(changes(await Download(service_of(node)).file())) == KEYS


async def test_a_slice_is_bounded_in_bytes(
    node: ServerReplica, monkeypatch: pytest.MonkeyPatch
) -> None:
    rows, read, per_slice = node.v3.store.revisions.rows, node.v3.store.revisions.rows.read, []

    def counted(number: int) -> object:
        per_slice.append(0)
        for row in read(number):
            per_slice[-1] += len(row.kv)
            yield row

    monkeypatch.setattr(rows, "read", counted)
    await service_of(node).hash_kv(LocalCall({}, ""), admin.HashKVRequest())
    assert sum(per_slice) > KEYS * len(VALUE)
    assert max(per_slice) < (1 << 20) + 2 * len(VALUE)


async def test_a_client_that_stops_reading_blocks_no_other_and_is_dropped(
    node: ServerReplica, monkeypatch: pytest.MonkeyPatch
) -> None:
    service = service_of(node)
    stalled = Download(service, busy=True)
    await until(lambda: bool(stalled.responses))
    assert len(changes(await Download(service).file())) == KEYS
    assert len(stalled.responses) == 1
    await write(node, pb.DeleteRangeRequest(key=b"k", range_end=b"l"))
    await write(node, pb.CompactionRequest(revision=await put(node, b"later")))
    monkeypatch.setattr(maintenance, "SNAPSHOT_STALL_TIMEOUT_SECONDS", 0.01)
    stalled.receiver.resume()
    assert "too slowly" in (await stalled.ended).text
    while await read_when_storage_idle(node, node.v3.sweep):
        pass
    kept = await read_when_storage_idle(node, lambda: list(node.v3.store.revisions.rows.read(0)))
    assert [row.key for row in kept] == [b"later"]


async def test_a_download_holds_back_only_later_compactions(node: ServerReplica) -> None:
    """Else downloads that overlap would hold all of them back for ever."""
    await write(node, pb.DeleteRangeRequest(key=b"k00", range_end=b"k20"))
    revision = await put(node, b"later")
    await write(node, pb.CompactionRequest(revision=revision))
    download = Download(service_of(node), busy=True)
    await until(lambda: bool(download.responses))
    while await read_when_storage_idle(node, node.v3.sweep):
        pass
    assert node.v3.store.revisions.swept_to == revision
    assert len(changes(await download.file())) == KEYS - 20 + 1


async def test_a_client_that_never_stalls_but_never_ends_is_dropped(
    node: ServerReplica, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(maintenance, "download_timeout_seconds", lambda _: 0.05)
    slow = Download(service_of(node), busy=True)
    while not slow.ended.done():
        slow.receiver.resume()
        await asyncio.sleep(0.01)
    assert "too slowly" in slow.ended.result().text


@pytest.mark.parametrize("method", ["hash", "hash_kv"])
async def test_a_hash_fails_if_the_store_is_replaced(node: ServerReplica, method: str) -> None:
    replace = replace_store(node)
    await history_settled(node)
    hashing = asyncio.create_task(
        getattr(service_of(node), method)(LocalCall({}, ""), admin.HashKVRequest())
    )
    await asyncio.sleep(0)
    await read_when_storage_idle(node, replace)
    with pytest.raises(StatusError, match="replaced"):
        await hashing


async def test_a_snapshot_fails_if_the_store_is_replaced(node: ServerReplica) -> None:
    download = Download(service_of(node), busy=True)
    await until(lambda: bool(download.responses))
    await read_when_storage_idle(node, replace_store(node))
    download.busy = False
    download.receiver.resume()
    assert "replaced" in (await download.ended).text


async def backup_of(node: ServerReplica, monkeypatch: pytest.MonkeyPatch) -> Callable[[], object]:
    """Begin a backup; what yields its next part."""

    async def allowed(*_: object, **__: object) -> None:
        return None

    monkeypatch.setattr(backup_route, "require_administrator", allowed)
    service = SimpleNamespace(replica=node, cluster_id=(b"X-Etcd-Cluster-Id", b"1"))
    parts = (await backup_route.backup(service, None)).parts
    return lambda: read_when_storage_idle(node, lambda: next(parts, None))


async def test_a_backup_fails_if_the_store_is_replaced(
    node: ServerReplica, monkeypatch: pytest.MonkeyPatch
) -> None:
    next_part = await backup_of(node, monkeypatch)
    while len(await next_part()) < len(VALUE):
        pass
    await read_when_storage_idle(node, replace_store(node))
    with pytest.raises(StatusError, match="replaced"):
        await next_part()


async def test_a_backup_that_takes_too_long_fails(
    node: ServerReplica, monkeypatch: pytest.MonkeyPatch
) -> None:
    next_part = await backup_of(node, monkeypatch)
    await next_part()
    node.clock.ahead = 3600
    with pytest.raises(TimeoutError):
        await next_part()


async def test_the_history_in_a_backup_ends_where_its_keys_end(
    node: ServerReplica, monkeypatch: pytest.MonkeyPatch
) -> None:
    node.storage.history.set_limits(1 << 20, 1 << 60)
    await propose(node, v2_put(b"v", b"/1/before"))
    next_part = await backup_of(node, monkeypatch)
    await propose(node, v2_put(b"v", b"/1/meanwhile"))
    await history_settled(node)
    file = io.BytesIO()
    while (part := await next_part()) is not None:
        file.write(part)
    file.seek(0)
    history = b"".join(chunk for chunk in ArchiveReader(file, "").chunks() if chunk_kind(chunk))
    assert b"/before" in history
    assert b"/meanwhile" not in history


async def test_the_digest_waits_for_a_busy_disk_without_blocking_the_event_loop(
    tmp_path: Path,
) -> None:
    node = stored_replica(new_storage(tmp_path / "first"))
    node.start()
    await asyncio.gather(*(put(node, b"%d" % number, bytes(3000)) for number in range(600)))
    await read_when_storage_idle(node, lambda: node.v3.store.revisions.rows.flush_excess() or True)
    site = PeerHandler(node)
    expected = orjson.loads((await site._state()).body)["digest"]
    rows = node.v3.store.revisions.rows
    rows._young, rows._old = {}, {}
    disk_works, released = threading.Event(), []
    node.storage.defragment = lambda: released.append(disk_works.wait(5))
    hanging = asyncio.create_task(node.defragment())
    await until(lambda: node.storage.worker.is_busy_in_other_thread)
    state = asyncio.create_task(site._state())
    await asyncio.sleep(0.05)
    disk_works.set()
    await hanging
    assert released == [True]
    assert orjson.loads((await state).body)["digest"] == expected
    await node.stop()
