"""Cuts the power of three members while the syncs of some of them are slow or hang.

Those members can have applied more than their disks hold. After each cut, any two members must have
every write that was acknowledged or read, and the third must then agree with them.
"""

import asyncio
import random
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from tests.e2e.faults import members
from tests.e2e.faults.http import NoResponse, NotSent, send_request
from tests.e2e.faults.members import Member
from tests.e2e.faults.power_clients import (
    FLAGS,
    Leaves,
    PowerCuts,
    Writer,
    read_leaves,
    run_clients,
)
from tests.e2e.faults.shim import HANG_US, Crash
from tests.e2e.faults.slow_disks import crash_in_sync, delay_syncs
from tests.e2e.faults.testbed import START_SECONDS, RecoveryFailed, Testbed

DELAYS_US: Final = (20_000, 200_000, HANG_US, HANG_US)
SLOW_MEMBERS: Final = (1, 1, 1, 2, 3)
"""Mostly one member is slow, because only then the others commit without it."""
FAST_RANGE_SECONDS: Final = (0.1, 0.5)
SLOW_RANGE_SECONDS: Final = (0.1, 2.0)
"""The clients write for a time in the first range, and then with slow syncs for one in this."""
MARKER: Final = "/power/marker"


async def cut_cluster_power(
    cuts: int, seed: int, library: Path, *, lies: bool = False
) -> PowerCuts:
    """With `lies`, fsync reports success without syncing, so acknowledged writes get lost."""
    rng = random.Random(seed)
    # The links draw a number for each frame, which must not change the cuts of a seed.
    testbed = Testbed(3, library, random.Random(seed), (*members.FLAGS, *FLAGS))
    result = PowerCuts()
    # Each member gets a writer of v2 and one of v3.
    writers = [
        Writer(number, member, random.Random(rng.random()))
        for number, member in enumerate(testbed.members * 2)
    ]
    try:
        await testbed.start()
        for member in testbed.members:
            member.shim.set(sync_lies=int(lies))
        while result.cuts < cuts and not result.violations:
            served = await _write_and_cut(testbed, writers, rng, result)
            await _restart_and_verify(testbed, writers, served, rng, result)
    except RecoveryFailed as error:
        result.violations.append(str(error))
    finally:
        result.violations += testbed.unexpected_exits
        result.acknowledged = sum(writer.acknowledged for writer in writers)
        shims = [member.shim for member in testbed.members]
        result.in_sync = sum(shim.get("crashes_in_sync") for shim in shims)
        for name in ("dropped", "torn", "kept", "names_dropped"):
            setattr(result, name, sum(shim.get(name) for shim in shims))
        await testbed.close()
    return result


async def _write_and_cut(
    testbed: Testbed, writers: list[Writer], rng: random.Random, result: PowerCuts
) -> list[Leaves]:
    """Returns what the slow members served just before the cut."""
    slow = rng.sample(testbed.members, rng.choice(SLOW_MEMBERS))
    others = [member for member in testbed.members if member not in slow]
    delay_us = rng.choice(DELAYS_US)
    clients = asyncio.ensure_future(run_clients(rng.choice(testbed.members), writers, result))
    await asyncio.sleep(rng.uniform(*FAST_RANGE_SECONDS))
    delay_syncs(slow, delay_us)
    marker = str(result.cuts)
    marking = asyncio.ensure_future(_put_marker((others or slow)[0], marker))
    await asyncio.sleep(rng.uniform(*SLOW_RANGE_SECONDS))
    served = []
    for member in slow:
        with suppress(NotSent, NoResponse):
            served.append(await read_leaves(member, local=True))
    if delay_us == HANG_US:
        result.ahead += sum(MARKER in each and each[MARKER][0] == marker for each in served)
    # All members end, because a survivor could commit a write after it was verified as absent.
    for victims in rng.choice([[testbed.members], [slow, others], [others, slow]]):
        await crash_in_sync(testbed, victims, Crash.POWER_CUT, rng)
    await asyncio.gather(clients, marking)
    result.cuts += 1
    return served


async def _put_marker(member: Member, value: str) -> None:
    with suppress(NotSent, NoResponse):
        await send_request(member.port, "PUT", f"/v2/keys{MARKER}?value={value}")


async def _restart_and_verify(
    testbed: Testbed,
    writers: list[Writer],
    served: Sequence[Leaves],
    rng: random.Random,
    result: PowerCuts,
) -> None:
    """Starts a bare majority first, which lacks a write that only one disk had stored."""
    first, second, last = rng.sample(testbed.members, 3)
    testbed.restart(first)
    testbed.restart(second)
    await testbed.wait_serving([first, second])
    leaves = await _read_with_quorum(first)
    result.violations += [loss for writer in writers for loss in writer.losses(leaves)]
    result.violations += [loss for earlier in served for loss in lost_reads(earlier, leaves)]
    testbed.restart(last)
    for member in (second, last):
        if await _read_with_quorum(member) != leaves:
            result.violations.append(f"{member.name} has other keys than {first.name}")
    result.verified += 1


def lost_reads(served: Leaves, leaves: Leaves) -> Iterator[str]:
    """Yields the keys that are older than a member had served them. Only v3 keys get deleted."""
    for key, (value, index) in served.items():
        if key not in leaves:
            is_lost = not key.startswith("/v3/")
        else:
            is_lost = leaves[key] != (value, index) and leaves[key][1] <= index
        if is_lost:
            yield f"{key} was read at {index}, and that write is lost"


async def _read_with_quorum(member: Member) -> Leaves:
    """Repeats the read while the member starts, or a leader is elected. Raises RecoveryFailed."""
    deadline = time.monotonic() + START_SECONDS
    while member.alive and time.monotonic() < deadline:
        with suppress(NotSent, NoResponse):
            return await read_leaves(member)
        await asyncio.sleep(0.05)
    raise RecoveryFailed(f"{member.name} serves no read: {member.last_log_line()}")
