"""Checks that acknowledged writes survive simulated power cuts.

It writes to one member and cuts the power at a random file operation, sometimes during startup.
Meanwhile the member compacts, expires its key history and shrinks its file. Unsynced data is lost
completely or partly. After each successful restart, every acknowledged write must be present.

With --slow-syncs, three members lose power while the syncs of some are slow or hang.

python -m tests.e2e.faults.power --cuts 100 --seed 1
"""

import argparse
import asyncio
import random
import shutil
import signal
import sys
import time
from pathlib import Path
from typing import Final

from tests.e2e.faults.http import NoResponse, NotSent
from tests.e2e.faults.members import Member, create_members
from tests.e2e.faults.power_clients import (
    CLIENTS,
    FLAGS,
    PowerCuts,
    Writer,
    read_leaves,
    run_clients,
)
from tests.e2e.faults.power_cluster import cut_cluster_power
from tests.e2e.faults.shim import MISSING, Policy, compiled
from tests.e2e.faults.testbed import leader_known

OPERATIONS: Final = (1, 10, 100, 1000, 4000)
"""The cut comes after at most this many file operations; one limit is chosen at random."""
FRESH_START_PROBABILITY: Final = 0.1
"""The member starts with an empty directory before this fraction of the cuts."""
START_SECONDS: Final = 60.0
STOP_SECONDS: Final = 60.0


async def cut_power(cuts: int, seed: int, library: Path, *, lies: bool = False) -> PowerCuts:
    """Cuts the power of one member `cuts` times, or more if it has not completed a compaction yet.

    With `lies`, fsync reports success without syncing, so acknowledged writes get lost.
    """
    rng = random.Random(seed)
    [member] = create_members(1, library, FLAGS)
    result = PowerCuts()
    try:
        assert member.shim is not None
        member.shim.set(journal=1, sync_lies=int(lies))
        writers = [Writer(number, member, rng) for number in range(CLIENTS)]
        while (result.cuts < cuts or not result.compactions) and not result.violations:
            await _run_one_cut(member, writers, rng, result)
        if not result.violations:
            await _start(member, writers, result)
        result.acknowledged = sum(writer.acknowledged for writer in writers)
        for name in ("dropped", "torn", "kept", "names_dropped"):
            setattr(result, name, member.shim.get(name))
        return result
    finally:
        member.close()


async def _run_one_cut(
    member: Member, writers: list[Writer], rng: random.Random, result: PowerCuts
) -> None:
    assert member.shim is not None
    early = rng.random() < 0.3
    stopping = rng.random() < 0.2
    after = rng.randint(1, rng.choice(OPERATIONS[:3] if early else OPERATIONS))
    policy = rng.choice(list(Policy))
    seed = rng.getrandbits(31)
    if rng.random() < FRESH_START_PROBABILITY:
        shutil.rmtree(member.directory / "data", ignore_errors=True)
        for writer in writers:
            writer.forget()
        result.fresh += 1
    if early:
        member.shim.arm(after, policy, seed)
    if await _start(member, writers, result):
        if stopping:
            result.at_stop += await _stop(member, writers, rng.randint(1, 12), policy, seed)
        elif not early:
            member.shim.arm(after, policy, seed)
        await run_clients(member, writers, result)
    elif not result.violations:
        result.at_start += 1
    if not result.violations:
        status = member.wait_end(STOP_SECONDS)
        result.cuts = member.shim.get("cuts")
        member.shim.set(cut_after=0)
        if status not in (-signal.SIGKILL, -signal.SIGTERM):
            result.violations.append(f"ended with status {status}: {member.last_log_line()}")


async def _stop(
    member: Member, writers: list[Writer], after: int, policy: Policy, seed: int
) -> bool:
    """Stops the member gracefully during writes. Returns whether the cut interrupted that."""
    assert member.shim is not None
    cuts = member.shim.get("cuts")
    writing = [asyncio.ensure_future(writer.run()) for writer in writers]
    await asyncio.sleep(0.2)
    if member.alive:
        member.shim.arm(after, policy, seed)
        member.signal(signal.SIGTERM)
    await asyncio.gather(*writing)
    member.wait_end(STOP_SECONDS)
    return member.shim.get("cuts") > cuts


async def _start(member: Member, writers: list[Writer], result: PowerCuts) -> bool:
    """Starts the member and verifies all acknowledged writes. Returns False if it exits first."""
    member.spawn()
    deadline = time.monotonic() + START_SECONDS
    while await leader_known(member) is None:
        if not member.alive:
            return False
        if time.monotonic() > deadline:
            result.violations.append(f"does not serve: {member.last_log_line()}")
            return False
    try:
        leaves = await read_leaves(member)
    except NotSent, NoResponse:
        return False
    result.verified += 1
    result.violations += [loss for writer in writers for loss in writer.losses(leaves)]
    return True


def describe(result: PowerCuts, seed: int) -> str:
    """Formats the result as readable text."""
    lines = [
        f"power cuts: {result.cuts} (seed {seed}), {result.at_start} of them before it served"
        f", {result.at_stop} while it stopped, {result.fresh} times a new member",
        f"restarts verified: {result.verified}, acknowledged writes: {result.acknowledged}"
        f", compactions with defragmentation: {result.compactions}",
        f"writes that were not synced: {result.dropped} dropped, {result.torn} torn,"
        f" {result.kept} kept; {result.names_dropped} names dropped",
    ]
    if result.in_sync:
        lines.append(
            f"members cut during a delayed sync: {result.in_sync}"
            f", with more applied than their hanging disk held: {result.ahead}"
        )
    lines += [f"violated: {violation}" for violation in result.violations[:10]]
    return "\n".join([*lines, "violated" if result.violations else "holds"]) + "\n"


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.e2e.faults.power", description=__doc__)
    parser.add_argument("--cuts", type=int, default=100)
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 31))
    parser.add_argument("--lies", action="store_true", help="make fsync succeed without syncing")
    parser.add_argument("--slow-syncs", action="store_true", help="cut a cluster with slow disks")
    options = parser.parse_args()
    library = compiled()
    if library is None:
        print(MISSING)
        return 0
    run = cut_cluster_power if options.slow_syncs else cut_power
    result = asyncio.run(run(options.cuts, options.seed, library, lies=options.lies))
    print(describe(result, options.seed), end="")
    return 1 if result.violations else 0


if __name__ == "__main__":
    sys.exit(main())
