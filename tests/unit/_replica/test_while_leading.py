"""Checks that a leader's job ends with its term, whatever else happens at that moment."""

import asyncio
import contextlib
from types import SimpleNamespace

from vard_http._replica.replica import Replica


async def test_a_job_ends_with_its_term_although_its_own_timeout_has_just_expired():
    observers = []
    steps = []

    def observing(observer):
        observers.append(observer)
        return contextlib.nullcontext()

    def lose_leadership():
        leadership.leader = 2
        observers[0]()

    async def job():
        try:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(0):
                    # This runs after the timeout has cancelled the task, and before that wakes up.
                    asyncio.get_running_loop().call_soon(lose_leadership)
                    await asyncio.Event().wait()
            steps.append("a step after the term")
        finally:
            has_ended.set()

    has_ended = asyncio.Event()
    leadership = SimpleNamespace(leader=1, observing=observing)
    replica = SimpleNamespace(me=1, leadership=leadership, _run_once_current=lambda job: job())
    leading = asyncio.create_task(Replica.while_leading(replica, job))
    await has_ended.wait()
    leading.cancel()
    await asyncio.wait([leading])
    assert steps == []
