"""Checks the erasure of purged history when the disk is too full to defragment."""

import asyncio
import shutil
import time
from types import SimpleNamespace

import msgspec

from tests.harness.in_process.replicas import (
    Network,
    new_storage,
    propose,
    start_with_first_as_leader,
)
from tests.harness.waiting import until
from tests.unit._api.v3.replicas import put, stored_replica
from vard_http._history import erasure as history_erasure
from vard_http._statemachine import ApplierCommand, purges
from vard_http._statemachine.key_history import Purge


async def test_waiting_for_disk_space_causes_no_election_or_extra_snapshot(tmp_path, monkeypatch):
    network = Network()
    replicas = [stored_replica(new_storage(tmp_path / f"{me}", me, 3), network) for me in (1, 2, 3)]
    await start_with_first_as_leader(replicas)
    leader = next(replica for replica in replicas if replica.is_leader)
    # With this timeout, a leader would step down to defragment even this small file.
    leader.settings = msgspec.structs.replace(
        leader.settings, data_dir=str(tmp_path), election_timeout=0.001
    )
    attempts = []

    def no_free_space(path):
        attempts.append(path)
        return SimpleNamespace(free=0)

    monkeypatch.setattr(history_erasure, "POLL_SECONDS", 0.01)
    monkeypatch.setattr(history_erasure, "RETRY_SECONDS", 0.01)
    term = leader.term
    eraser = history_erasure.HistoryEraser(leader)
    body = purges.encode(Purge(b"", 0, 0, time.time_ns()))
    index = await propose(leader, ApplierCommand(purges.KIND, body))
    with monkeypatch.context() as patch:
        patch.setattr(shutil, "disk_usage", no_free_space)
        running = asyncio.create_task(eraser.run())
        await until(lambda: eraser.error)
        assert "are free" in eraser.error
        assert (leader.is_leader, leader.term) == (True, term)
        snapshot = leader.raft.state.snapshot
        seen = len(attempts)
        await put(leader, b"meanwhile")
        await until(lambda: len(attempts) > seen + 2)
        assert (leader.term, leader.raft.state.snapshot) == (term, snapshot)
    await until(lambda: eraser.erased == index)
    running.cancel()
    await asyncio.gather(*(replica.stop() for replica in replicas))
