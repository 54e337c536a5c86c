"""Tests when a leader holds proposals back, and what ends the wait."""

import asyncio

import pytest

from tests.harness.in_process.replicas import propose, put
from tests.harness.waiting import until
from tests.unit._replica.cycle.disk_spy import DiskSpy
from vard_http._replica import scheduler


@pytest.fixture
async def blocked_disk(replica, storage, monkeypatch):
    """Blocks the write of an entry, which a sole voter cannot commit meanwhile."""
    await propose(replica, put())
    await until(lambda: not replica.is_storage_busy)
    disk = DiskSpy(storage, monkeypatch)
    disk.gate.clear()
    replica.proposals.propose(put(), lambda _: None)
    await until(lambda: disk.threads)
    yield disk
    disk.gate.set()


async def test_proposals_wait_for_the_end_of_the_write(replica, blocked_disk, monkeypatch):
    monkeypatch.setattr(scheduler, "MAX_PROPOSAL_DELAY_SECONDS", 3600)
    await until(lambda: not replica.scheduler._is_timer_set)
    log_end = replica.log_end
    outcomes = []
    for _ in range(3):
        replica.proposals.propose(put(), outcomes.append)
        replica.scheduler.schedule()  # A cycle for another reason does not take them either.
        await asyncio.sleep(0)
    assert replica.log_end == log_end
    blocked_disk.gate.set()
    await until(lambda: len(outcomes) == 3)


async def test_proposals_enter_the_log_while_the_disk_hangs(replica, blocked_disk):
    last_index, _ = replica.log_end
    for count in range(1, 4):
        replica.proposals.propose(put(), lambda _: None)
        await until(lambda count=count: replica.log_end[0] >= last_index + count)
    assert not blocked_disk.appended
