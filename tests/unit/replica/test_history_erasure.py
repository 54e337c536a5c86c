"""The erasure of purged history on a member that has no room for the copy of its database."""

import asyncio
import shutil
import time
from types import SimpleNamespace

import msgspec

from tests.unit.replica.support import (
    Network,
    new_storage,
    propose,
    start_with_first_as_leader,
    until,
)
from tests.unit.v3.replicas import put, stored_replica
from vard_http.replica import history_erasure
from vard_http.statemachine import ApplierCommand, purges
from vard_http.v3.mvcc.key_history import Purge


async def test_waiting_for_room_costs_no_election_and_no_further_snapshot(tmp_path, monkeypatch):
    network = Network()
    nodes = [stored_replica(new_storage(tmp_path / f"{me}", me, 3), network) for me in (1, 2, 3)]
    await start_with_first_as_leader(nodes)
    leader = next(node for node in nodes if node.is_leader)
    leader.settings = msgspec.structs.replace(
        leader.settings, data_dir=str(tmp_path), election_timeout=0.001
    )  # so that even this small file takes too long to be copied by a leader
    attempts = []

    def no_room(path):
        attempts.append(path)
        return SimpleNamespace(free=0)

    monkeypatch.setattr(history_erasure, "POLL_SECONDS", 0.01)
    monkeypatch.setattr(history_erasure, "RETRY_SECONDS", 0.01)
    term, eraser = leader.term, history_erasure.HistoryEraser(leader)
    body = purges.encode(Purge(b"", 0, 0, time.time_ns()))
    index = await propose(leader, ApplierCommand(purges.KIND, body))
    with monkeypatch.context() as patch:
        patch.setattr(shutil, "disk_usage", no_room)
        running = asyncio.create_task(eraser.run())
        await until(lambda: eraser.error)
        assert "are free" in eraser.error
        assert (leader.is_leader, leader.term) == (True, term)
        snapshot, seen = leader.raft.state.snapshot, len(attempts)
        await put(leader, b"meanwhile")
        await until(lambda: len(attempts) > seen + 2)
        assert (leader.term, leader.raft.state.snapshot) == (term, snapshot)
    await until(lambda: eraser.erased == index)
    running.cancel()
    await asyncio.gather(*(node.stop() for node in nodes))
