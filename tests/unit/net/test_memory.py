"""The bytes that wait for clients are bounded, and clients that keep up are not closed for it."""

import asyncio

import pytest

from tests.unit.net.test_limits import some
from tests.unit.replica.support import until
from vard_http.net import memory as memory_module
from vard_http.net.memory import STALL_TIMEOUT_SECONDS, STARVATION_TIMEOUT_SECONDS, MemoryBudget


@pytest.fixture
async def advance(monkeypatch):
    """Return a function that lets seconds pass on the event loop's clock."""
    loop = asyncio.get_running_loop()
    now = [loop.time()]
    monkeypatch.setattr(loop, "time", lambda: now[0])

    async def advance(seconds):
        now[0] += seconds
        for _ in range(5):
            await asyncio.sleep(0)

    return advance


async def test_beyond_the_limit_a_stalled_connection_goes_before_a_larger_one(advance):
    memory, (idle, stalled, reading) = MemoryBudget(limit=100), some(3)
    memory.reserve(idle, 10, None, server_bytes=10)
    memory.reserve(stalled, 20, None)
    memory.reserve(reading, 20, None)
    await advance(STALL_TIMEOUT_SECONDS)
    memory.reserve(reading, 80, None, progressed=True)
    assert [idle.aborted, stalled.aborted, reading.aborted] == [False, True, False]


async def test_without_a_stalled_connection_the_largest_goes():
    memory, (old, large) = MemoryBudget(limit=100), some(2)
    memory.reserve(old, 10, None)
    memory.reserve(large, 95, None)
    assert [old.aborted, large.aborted] == [False, True]
    memory.release(large)
    assert memory.used_bytes == 10


async def test_what_cannot_fit_closes_nobody():
    memory, (other,) = MemoryBudget(limit=100), some(1)
    memory.reserve(other, 10, None)
    assert not memory.can_reserve(200)
    assert not other.aborted


async def test_responses_wait_in_turn_until_there_is_room(advance):
    memory, (holder, first), woken = MemoryBudget(limit=100), some(2), []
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
    memory, (stalled,) = MemoryBudget(limit=100), some(1)
    memory.reserve(stalled, 30, None)
    await advance(10 * STALL_TIMEOUT_SECONDS)
    assert not stalled.aborted
    memory.when_uncongested(lambda: None)
    await advance(memory_module.CHECK_INTERVAL_SECONDS)
    assert stalled.aborted


async def test_a_busy_connection_cannot_make_others_wait_for_ever(advance):
    memory, (busy, small) = MemoryBudget(limit=100), some(2)
    memory.reserve(small, 1, None, server_bytes=1)
    memory.reserve(busy, 30, None)
    memory.when_uncongested(lambda: None)
    for _ in range(int(STARVATION_TIMEOUT_SECONDS) + 1):
        memory.reserve(busy, 30, None, progressed=True)
        await advance(1)
    assert [busy.aborted, small.aborted] == [True, False]


async def test_a_client_that_stops_in_the_middle_of_a_request_is_closed(monkeypatch):
    monkeypatch.setattr(memory_module, "CHECK_INTERVAL_SECONDS", 0)
    memory, (late, other) = MemoryBudget(), some(2)
    memory.reserve(late, 1, 0.0)
    memory.reserve(other, 1, None)
    await until(lambda: late.aborted)
    assert not other.aborted
