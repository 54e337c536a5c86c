"""A member that stopped while it installed a snapshot has v3 rows that are ahead of its log."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from tests.unit.replica.support import (
    CLUSTER,
    Network,
    start_with_first_as_leader,
    until,
    wait_until_ready,
)
from tests.unit.v3.mvcc.rows import MemoryRows
from tests.unit.v3.replicas import command_of, keys_of, put, stored_replica
from vard_http.backup.archive import read_backup, write_archive
from vard_http.backup.new_cluster import make_data_directory, plan_cluster
from vard_http.backup.stopped_member import read_member
from vard_http.raft import Configuration, HardState, SnapshotMeta
from vard_http.replica.log_gap import close_log_gap
from vard_http.replica.start import bootstrap_entries, force_new_cluster
from vard_http.statemachine import ServerMachine, replay
from vard_http.storage import Identity, Storage, open_storage
from vard_http.v3.mvcc.apply import V3Applier
from vard_http.v3.pb.messages import PutRequest

OLD = [b"old%02d" % number for number in range(60)]
META = SnapshotMeta(10, 2, Configuration((1, 2, 3)))


def interrupted(directory: Path, me: int = 1, *, rows_on_disk: bool = False) -> Storage:
    """A member of three that has stored a snapshot at index 10 whose rows reach index 70."""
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


async def check_writes_last(directory: Path) -> None:
    """The member alone in `directory` takes writes, and has them and the old keys on restart."""
    written = []
    for key in (b"x", b"y"):
        node = stored_replica(open_storage(directory, None))
        node.start()
        try:
            await wait_until_ready(node)
            written.append(key)
            await put(node, key)
            assert keys_of(node) == [*OLD, *written]
        finally:
            await node.stop()


@pytest.mark.parametrize("rows_on_disk", [False, True])
async def test_a_forced_member_takes_writes(tmp_path: Path, rows_on_disk: bool) -> None:
    """Forcing is as version 0.5 did it, so this covers a directory that was forced before, too."""
    storage = interrupted(tmp_path, rows_on_disk=rows_on_disk)
    force_new_cluster(storage, storage.recover())
    storage.close()
    await check_writes_last(tmp_path)


@pytest.mark.parametrize("rows_on_disk", [False, True])
async def test_a_restored_backup_of_it_begins_behind_its_rows(
    tmp_path: Path, rows_on_disk: bool
) -> None:
    interrupted(tmp_path / "old", rows_on_disk=rows_on_disk).close()
    content, file = read_member(tmp_path / "old"), tmp_path / "backup"
    file.write_bytes(b"".join(write_archive(content.header, content.chunks())))
    content = read_backup(file)
    make_data_directory(tmp_path / "new", plan_cluster("new", "", "", content), content)
    storage = open_storage(tmp_path / "new", None)
    assert storage.recover().snapshot.index == META.index + len(OLD)
    storage.close()
    await check_writes_last(tmp_path / "new")


async def test_a_follower_leaves_its_log_to_the_leader(tmp_path: Path) -> None:
    node = stored_replica(interrupted(tmp_path))
    assert node.raft.state.log.last_index == META.index
    await node.stop()


async def test_the_leader_fills_the_log_if_all_members_are_ahead_of_it(tmp_path: Path) -> None:
    network = Network()
    nodes = [stored_replica(interrupted(tmp_path / f"{me}", me), network) for me in (1, 2, 3)]
    try:
        await start_with_first_as_leader(nodes)
        await asyncio.gather(*map(close_log_gap, nodes))
        assert await put(nodes[1], b"x") == len(OLD) + 2
        await until(lambda: all(keys_of(node) == [*OLD, b"x"] for node in nodes))
    finally:
        await asyncio.gather(*(node.stop() for node in nodes))
