"""Delays the syncs of members, and crashes members while their writes are under way."""

import asyncio
import random
import time
from collections.abc import Sequence
from typing import Final

from tests.e2e.faults.members import Member
from tests.e2e.faults.shim import HANG_US, Crash, Policy
from tests.e2e.faults.testbed import Testbed

POLICIES = tuple(Policy)
SYNC_WAIT_SECONDS: Final = 1.0
"""A member that begins no write in this time is killed while it is idle."""


def delay_syncs(members: Sequence[Member], microseconds: int) -> str:
    """Returns a description. A delay of 0 also releases the syncs that wait."""
    for member in members:
        member.shim.set(sync_delay_us=microseconds)
    effect = "hangs" if microseconds == HANG_US else f"takes {microseconds / 1000:g} ms"
    return f"fsync {effect} at {_names(members)}"


async def crash_in_sync(
    testbed: Testbed, members: Sequence[Member], crash: Crash, rng: random.Random
) -> str:
    """Ends each member in its current or next sync, and returns a description.

    The members stay down, and their syncs have no delay at their next start.
    """
    testbed.check_unexpected_exits()
    testbed.down |= {member.name for member in members}
    before = _crashes(members)
    for member in members:
        member.shim.set(cut_policy=rng.choice(POLICIES), cut_seed=rng.getrandbits(31))
    for member in members:
        # Only a delayed sync can crash, and no further one may complete.
        member.shim.set(sync_delay_us=HANG_US, crash_in_sync=crash)
    deadline = time.monotonic() + SYNC_WAIT_SECONDS
    while time.monotonic() < deadline:
        if not any(member.alive for member in members):
            break
        await asyncio.sleep(0.01)
    for member in members:
        testbed.kill(member)
        member.shim.set(sync_delay_us=0, crash_in_sync=0)
    how = "kill" if crash == Crash.KILL else "power cut at"
    return f"{how} {_names(members)}, {_crashes(members) - before} of them during a sync"


def _crashes(members: Sequence[Member]) -> int:
    return sum(member.shim.get("crashes_in_sync") for member in members)


def _names(members: Sequence[Member]) -> str:
    return "+".join(sorted(member.name for member in members))
