"""Tests that the memory budget is enforced, and that it spares clients that keep up."""

import asyncio

import pytest

from tests.harness.waiting import until
from tests.unit._listener.support import fake_connections
from vard_http._listener import memory as memory_module
from vard_http._listener.charges import PERIOD_SECONDS
from vard_http._listener.memory import (
    STALL_TIMEOUT_SECONDS,
    STARVATION_TIMEOUT_SECONDS,
    MemoryBudget,
)


@pytest.fixture
async def advance(monkeypatch):
    """Returns a function that advances the event loop's clock and runs the timers that are due."""
    loop = asyncio.get_running_loop()
    now = [loop.time()]
    monkeypatch.setattr(loop, "time", lambda: now[0])

    async def advance(seconds):
        now[0] += seconds
        for _ in range(5):
            await asyncio.sleep(0)

    return advance


async def test_over_budget_a_stalled_connection_is_closed_before_a_larger_one(advance):
    memory = MemoryBudget(limit=100)
    (idle, stalled, reading) = fake_connections(3)
    memory.reserve(idle, 10, None, server_bytes=10)
    memory.reserve(stalled, 20, None)
    memory.reserve(reading, 20, None)
    await advance(STALL_TIMEOUT_SECONDS)
    memory.reserve(reading, 80, None, progressed=True)
    assert [idle.aborted, stalled.aborted, reading.aborted] == [False, True, False]


async def test_over_budget_the_largest_connection_is_closed_if_none_is_stalled():
    memory = MemoryBudget(limit=100)
    (old, large) = fake_connections(2)
    memory.reserve(old, 10, None)
    memory.reserve(large, 95, None)
    assert [old.aborted, large.aborted] == [False, True]
    memory.release(large)
    assert memory.used_bytes == 10


async def test_a_charge_lasts_until_it_is_freed_or_expires(advance):
    memory = MemoryBudget()
    charges = [memory.abandoned.add(1), memory.abandoned.add(10)]
    await advance(PERIOD_SECONDS)
    assert memory.used_bytes == 11
    charges.pop()
    assert memory.used_bytes == 1
    await advance(PERIOD_SECONDS)
    assert memory.used_bytes == 0
    charges.pop()
    assert memory.used_bytes == 0


async def test_a_size_that_cannot_fit_closes_no_connection():
    memory = MemoryBudget(limit=100)
    (other,) = fake_connections(1)
    memory.reserve(other, 10, None)
    assert not memory.can_reserve(200)
    assert not other.aborted


async def test_waiters_are_woken_one_at_a_time_as_memory_is_released(advance):
    memory = MemoryBudget(limit=100)
    (holder, first) = fake_connections(2)
    woken = []
    memory.reserve(holder, 30, None)
    assert memory.congested
    memory.when_uncongested(lambda: woken.append(memory.reserve(first, 30, None)))
    memory.when_uncongested(lambda: woken.append("second"))
    memory.release(holder)
    await advance(0)
    assert woken == [True]
    memory.release(first)
    await advance(0)
    assert woken == [True, "second"]


async def test_a_stalled_connection_is_closed_only_when_others_wait(advance):
    memory = MemoryBudget(limit=100)
    (stalled,) = fake_connections(1)
    memory.reserve(stalled, 30, None)
    await advance(10 * STALL_TIMEOUT_SECONDS)
    assert not stalled.aborted
    memory.when_uncongested(lambda: None)
    await advance(memory_module.CHECK_INTERVAL_SECONDS)
    assert stalled.aborted


async def test_a_busy_connection_cannot_starve_waiters(advance):
    memory = MemoryBudget(limit=100)
    (busy, small) = fake_connections(2)
    memory.reserve(small, 1, None, server_bytes=1)
    memory.reserve(busy, 30, None)
    memory.when_uncongested(lambda: None)
    for _ in range(int(STARVATION_TIMEOUT_SECONDS) + 1):
        memory.reserve(busy, 30, None, progressed=True)
        await advance(1)
    assert [busy.aborted, small.aborted] == [True, False]


async def test_a_client_that_stops_in_the_middle_of_a_request_times_out(monkeypatch):
    monkeypatch.setattr(memory_module, "CHECK_INTERVAL_SECONDS", 0)
    memory = MemoryBudget()
    (late, other) = fake_connections(2)
    memory.reserve(late, 1, 0.0)
    memory.reserve(other, 1, None)
    await until(lambda: late.aborted)
    assert not other.aborted
