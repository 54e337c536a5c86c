"""Tests of recovery when v3 rows are ahead of the log after an interrupted snapshot
install.
"""

import asyncio
from pathlib import Path

import pytest

from tests.harness.in_process.replicas import (
    CLUSTER,
    Network,
    start_with_first_as_leader,
    wait_until_ready,
)
from tests.harness.in_process.v3_rows import MemoryRows
from tests.harness.waiting import until
from tests.unit._api.v3.replicas import command_of, keys_of, put, stored_replica
from vard_http._backup.archive import write_archive
from vard_http._backup.archive_content import read_backup
from vard_http._backup.new_cluster import make_data_directory, plan_cluster
from vard_http._backup.stopped_member import read_member
from vard_http._protobuf.messages import PutRequest
from vard_http._replica.maintenance.log_gap import close_log_gap
from vard_http._replica.start import bootstrap_entries, force_new_cluster
from vard_http._statemachine import ServerMachine, replay
from vard_http._statemachine.mvcc.log.apply import V3Applier
from vard_http._storage import Identity, Storage, open_storage
from vard_http.raft import Configuration, HardState, SnapshotMeta

OLD = [b"old%02d" % number for number in range(60)]
META = SnapshotMeta(10, 2, Configuration((1, 2, 3)))


def interrupted_storage(directory: Path, me: int = 1, *, rows_on_disk: bool = False) -> Storage:
    """Returns a member's storage with a snapshot at index 10 whose rows reach index 70."""
    leader = ServerMachine((V3Applier(MemoryRows()),))
    for entry in bootstrap_entries({id: (f"http://127.0.0.1:{2380 + id}",) for id in (1, 2, 3)}):
        replay(leader, entry)
    for index, key in enumerate(OLD, META.index + 1):
        leader.apply(index, command_of(PutRequest(key=key)))
    storage = open_storage(directory, Identity(CLUSTER, me, f"node{me}"))
    storage.recover()
    for number, chunk in enumerate([*leader.freeze(), *leader.freeze_persistent()]):
        storage.receive_chunk(META, number, chunk)
    storage.install_snapshot(META, HardState(META.term, 0, META.index))
    if rows_on_disk:
        ServerMachine((V3Applier(storage.revisions),)).restore(storage.read_snapshot(META))
        storage.write_slice()
    storage.close()
    return open_storage(directory, None)


async def check_writes_persist(directory: Path) -> None:
    """Checks that the single member in `directory` accepts writes and loses no key in a restart."""
    written = []
    for key in (b"x", b"y"):
        replica = stored_replica(open_storage(directory, None))
        replica.start()
        try:
            await wait_until_ready(replica)
            written.append(key)
            await put(replica, key)
            assert keys_of(replica) == [*OLD, *written]
        finally:
            await replica.stop()


@pytest.mark.parametrize("rows_on_disk", [False, True])
async def test_a_forced_member_accepts_writes(tmp_path: Path, rows_on_disk: bool) -> None:
    """Version 0.5 forced a cluster in the same way, so this also covers its directories."""
    storage = interrupted_storage(tmp_path, rows_on_disk=rows_on_disk)
    force_new_cluster(storage, storage.recover())
    storage.close()
    await check_writes_persist(tmp_path)


@pytest.mark.parametrize("rows_on_disk", [False, True])
async def test_a_restored_backup_starts_its_log_at_the_index_of_the_rows(
    tmp_path: Path, rows_on_disk: bool
) -> None:
    interrupted_storage(tmp_path / "old", rows_on_disk=rows_on_disk).close()
    content = read_member(tmp_path / "old")
    file = tmp_path / "backup"
    file.write_bytes(b"".join(write_archive(content.header, content.chunks())))
    content = read_backup(file)
    make_data_directory(tmp_path / "new", plan_cluster("new", "", "", content), content)
    storage = open_storage(tmp_path / "new", None)
    assert storage.recover().snapshot.index == META.index + len(OLD)
    storage.close()
    await check_writes_persist(tmp_path / "new")


async def test_a_follower_does_not_fill_its_own_log(tmp_path: Path) -> None:
    replica = stored_replica(interrupted_storage(tmp_path))
    assert replica.raft.state.log.last_index == META.index
    await replica.stop()


async def test_the_leader_fills_the_log_if_all_members_are_ahead_of_it(tmp_path: Path) -> None:
    network = Network()
    replicas = [
        stored_replica(interrupted_storage(tmp_path / f"{me}", me), network) for me in (1, 2, 3)
    ]
    try:
        await start_with_first_as_leader(replicas)
        await asyncio.gather(*map(close_log_gap, replicas))
        assert await put(replicas[1], b"x") == len(OLD) + 2
        await until(lambda: all(keys_of(replica) == [*OLD, b"x"] for replica in replicas))
    finally:
        await asyncio.gather(*(replica.stop() for replica in replicas))
