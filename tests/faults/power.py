"""Checks that acknowledged writes survive simulated power cuts.

It writes to one member and cuts the power at a random file operation, sometimes during startup.
Meanwhile the member compacts, expires its key history and shrinks its file. Unsynced data is lost
completely or partly. After each successful restart, every acknowledged write must be present.

python -m tests.faults.power --cuts 100 --seed 1
"""

from __future__ import annotations

import argparse
import asyncio
import random
import shutil
import signal
import sys
import time
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from msgspec import Struct

from tests.faults import v3
from tests.faults.http import Connection, NoResponse, NotSent, parsed, send_request
from tests.faults.members import Member, create_members
from tests.faults.shim import MISSING, Policy, compiled
from tests.faults.testbed import leader_known
from tests.harness.v3 import to_base64

CLIENTS: Final = 4
KEYS: Final = 30
FLAGS: Final = ("--snapshot-count=100", "--history-bytes=100000")
"""The limits are so low that the log and the key history are trimmed all the time."""
VALUE_BYTES: Final = (10, 500, 2000, 9000)
"""The larger two are shared by the log and the v3 rows, and the largest spans several pages."""
DELETE_PROBABILITY: Final = 0.2
OPERATIONS: Final = (1, 10, 100, 1000, 4000)
"""The cut comes after at most this many file operations; one limit is chosen at random."""
FRESH_START_PROBABILITY: Final = 0.1
"""The member starts with an empty directory before this fraction of the cuts."""
START_SECONDS: Final = 60.0
STOP_SECONDS: Final = 60.0


class PowerCuts(Struct):
    """Summarizes a series of cuts. `violations` lists lost writes and failed starts."""

    cuts: int = 0
    at_start: int = 0
    at_stop: int = 0
    fresh: int = 0
    verified: int = 0
    acknowledged: int = 0
    compactions: int = 0
    dropped: int = 0
    torn: int = 0
    kept: int = 0
    names_dropped: int = 0
    violations: list[str] = []


class Writer:
    """Overwrites its keys in rotation, and tracks each key's acknowledged and possible values.

    Writers with an odd number use the v3 API, and also delete keys. None stands for an absent key.
    """

    def __init__(self, number: int, member: Member, rng: random.Random) -> None:
        self._name = f"c{number}"
        self._v3 = number % 2 == 1
        self._connection = Connection(member.port)
        self._rng = rng
        self._count = 0
        self.acknowledged = 0
        self.confirmed: dict[str, tuple[str, int] | None] = {}
        self.doubtful: dict[str, set[str | None]] = {}

    async def run(self) -> None:
        """Writes until the member dies."""
        try:
            while True:
                await self._write()
        except (NotSent, NoResponse):
            return

    def forget(self) -> None:
        """Forgets all writes, because the member's data was deleted."""
        self.confirmed.clear()
        self.doubtful.clear()

    async def _write(self) -> None:
        self._count += 1
        key = f"/{'v3' if self._v3 else 'power'}/{self._name}-{self._count % KEYS}"
        if self._v3 and self._rng.random() < DELETE_PROBABILITY:
            await self._delete(key)
        else:
            await self._put(key)
        self.doubtful[key].clear()
        self.acknowledged += 1

    async def _delete(self, key: str) -> None:
        self.doubtful.setdefault(key, set()).add(None)
        await _call_v3(self._connection, "kv/deleterange", key=to_base64(key))
        self.confirmed[key] = None

    async def _put(self, key: str) -> None:
        value = f"{self._count} " + "x" * self._rng.choice(VALUE_BYTES)
        self.doubtful.setdefault(key, set()).add(value)
        if self._v3:
            fields = {"key": to_base64(key), "value": to_base64(value)}
            response = await self._connection.request("POST", "/v3/kv/put", fields)
        else:
            response = await self._connection.request("PUT", f"/v2/keys{key}", {"value": value})
        if response.status not in (200, 201):
            raise NoResponse(f"{response}")
        body = parsed(response)
        index = body["header"]["revision"] if self._v3 else body["node"]["modifiedIndex"]
        self.confirmed[key] = (value, int(index))

    def losses(self, leaves: Mapping[str, tuple[str, int]]) -> list[str]:
        """Returns the keys that have neither their acknowledged value nor one sent after it.

        The values in `leaves` become the expected values from now on.
        """
        violations = []
        for key in self.confirmed.keys() | self.doubtful.keys():
            confirmed = self.confirmed.get(key)
            actual = leaves.get(key)
            later = (None if actual is None else actual[0]) in self.doubtful.get(key, ())
            rising = confirmed is None or actual is None or actual[1] > confirmed[1]
            if actual != confirmed and not (later and rising):
                violations.append(
                    f"{key} is {_short(actual)}, acknowledged was {_short(confirmed)}"
                )
            self.confirmed[key] = actual
            self.doubtful.get(key, set()).clear()
        return violations


async def _call_v3(connection: Connection, path: str, **fields: object) -> Any:
    """Returns the response to a v3 request. Raises NotSent or NoResponse unless it succeeds."""
    response = await connection.request("POST", f"/v3/{path}", fields)
    if response.status != 200:
        raise NoResponse(f"{response}")
    return parsed(response)


async def _compact_repeatedly(member: Member, result: PowerCuts) -> None:
    """Compacts up to the current revision and defragments, until the member dies."""
    connection = Connection(member.port)
    with suppress(NotSent, NoResponse):
        while True:
            # The put creates a revision that is not compacted yet.
            written = await _call_v3(connection, "kv/put", key=to_base64("/compactor"))
            await _call_v3(connection, "kv/compaction", revision=written["header"]["revision"])
            await _call_v3(connection, "maintenance/defragment")
            result.compactions += 1


async def _run_clients(member: Member, writers: list[Writer], result: PowerCuts) -> None:
    """Writes and compacts until the member dies."""
    await asyncio.gather(_compact_repeatedly(member, result), *(writer.run() for writer in writers))


def _short(content: tuple[str, int] | None) -> str:
    return "absent" if content is None else f"{content[0][:12]!r} at {content[1]}"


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
        await _run_clients(member, writers, result)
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
        leaves = await _leaves(member)
    except (NotSent, NoResponse):
        return False
    result.verified += 1
    result.violations += [loss for writer in writers for loss in writer.losses(leaves)]
    return True


async def _leaves(member: Member) -> dict[str, tuple[str, int]]:
    response = await send_request(member.port, "GET", "/v2/keys/power?quorum=true", timeout=10)
    nodes: list[Any] = parsed(response)["node"].get("nodes", []) if response.status == 200 else []
    leaves = {node["key"]: (node["value"], node["modifiedIndex"]) for node in nodes}
    return leaves | await v3.read_prefix(member.port, "/v3/", "mod_revision")


def describe(result: PowerCuts, seed: int) -> str:
    """Formats the result as readable text."""
    lines = [
        f"power cuts: {result.cuts} (seed {seed}), {result.at_start} of them before it served"
        f", {result.at_stop} while it stopped, {result.fresh} times a new member",
        f"restarts verified: {result.verified}, acknowledged writes: {result.acknowledged}"
        f", compactions with defragmentation: {result.compactions}",
        f"writes that were not synced: {result.dropped} dropped, {result.torn} torn,"
        f" {result.kept} kept; {result.names_dropped} names dropped",
        *(f"violated: {violation}" for violation in result.violations[:10]),
    ]
    return "\n".join([*lines, "violated" if result.violations else "holds"]) + "\n"


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.faults.power", description=__doc__)
    parser.add_argument("--cuts", type=int, default=100)
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 31))
    parser.add_argument("--lies", action="store_true", help="make fsync succeed without syncing")
    options = parser.parse_args()
    library = compiled()
    if library is None:
        print(MISSING)
        return 0
    result = asyncio.run(cut_power(options.cuts, options.seed, library, lies=options.lies))
    print(describe(result, options.seed), end="")
    return 1 if result.violations else 0


if __name__ == "__main__":
    sys.exit(main())
