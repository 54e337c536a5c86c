"""Runs v2 and v3 clients on the same keys while it kills gateways and members.

The gateways serve the v2 API on top of a v3 cluster.

python -m tests.e2e.faults.gateways --behind etcd --seconds 60 --seed 1
"""

import argparse
import asyncio
import random
import sys
import time
from collections.abc import Sequence
from typing import Final, get_args

from tests.e2e.faults import checks, v3
from tests.e2e.faults.campaign import read_written_keys
from tests.e2e.faults.checks import Verdict
from tests.e2e.faults.history import History
from tests.e2e.faults.http import NoResponse, NotSent, parsed, send_request
from tests.e2e.faults.locks import LOCK, LockClient
from tests.e2e.faults.register import Request, Result
from tests.e2e.faults.watching import Watcher, retained_events
from tests.e2e.faults.workload import Client, ClientContext, RegisterClient, UniqueWriteClient
from tests.harness.servers.gateway import PREFIX, Upstream, v2_on_three
from tests.harness.servers.processes import Server
from tests.harness.timeouts import TIMEOUT_SECONDS

DIRECTORIES: Final = ("registers", "kept", "queues", "locks")
TTL_TOLERANCE_SECONDS: Final = 3
TTLS: Final = {"long": 1000, "short": 1}
"""These keys are written before the first fault, with these TTLs in seconds."""


class SameRegisters(v3.Registers):
    """Accesses the v2 clients' registers through the v3 API."""

    directory = "registers"

    async def attempt(self, key: str, request: Request) -> Result | None:
        return await super().attempt(f"{PREFIX[1:]}/{key}", request)


def run(behind: Upstream, seconds: float, seed: int, pause: float = 0.02) -> list[Verdict]:
    """Kills processes for `seconds` and returns the verdicts. See ClientContext for `pause`."""
    with v2_on_three(behind) as (cluster, gateways):
        return asyncio.run(_run_workload(cluster.servers, gateways, seconds, seed, pause))


async def _run_workload(
    members: Sequence[Server],
    gateways: Sequence[Server],
    seconds: float,
    seed: int,
    pause: float,
) -> list[Verdict]:
    started = time.monotonic()
    history = History()
    port = gateways[0].port
    v2_context = ClientContext(
        {str(peer.port): peer.port for peer in gateways}, history, started, pause
    )
    v3_context = ClientContext(
        {str(peer.port): peer.port for peer in members}, history, started, pause
    )
    for name, ttl in TTLS.items():
        await send_request(port, "PUT", f"/v2/keys/ttl/{name}", 30, {"value": name, "ttl": ttl})
    written = time.monotonic()
    since = await _index(port) + 1
    watchers = [
        Watcher(f"w{number}", v2_context, seed, directory, since, streaming=number == 1)
        for directory in DIRECTORIES
        for number in (1, 2)
    ]
    counts: dict[int, int] = {}
    clients: list[Client] = [
        *(RegisterClient(f"two{number}", v2_context, seed, counts) for number in range(3)),
        *(SameRegisters(f"three{number}", v3_context, seed, counts) for number in range(3)),
        *(UniqueWriteClient(f"p{number}", v2_context, seed) for number in range(2)),
        *(LockClient(f"l{number}", v2_context, seed) for number in range(2)),
    ]
    no_more_writes = asyncio.Event()
    no_more_watches = asyncio.Event()
    working = [asyncio.ensure_future(client.run(no_more_writes)) for client in clients]
    watching = [asyncio.ensure_future(watcher.run(no_more_watches)) for watcher in watchers]
    kills = await _kill((members, gateways), seconds, random.Random(seed))
    for server in {*members, *gateways}:
        await _wait_healthy(server)
    no_more_writes.set()
    await asyncio.gather(*working)
    index = await _index(port)
    retained = {name: await retained_events(port, name, index) for name in DIRECTORIES}
    late = await _wait_for_watchers(
        watchers, {name: events[-1].index for name, events in retained.items()}
    )
    no_more_watches.set()
    await asyncio.gather(*watching)
    final = [event for events in retained.values() for event in events]
    acknowledged = {write.index: write.key for write in history.unique_writes if write.index}
    acknowledged |= {hold.fence: LOCK for hold in history.holds}
    for record in history.records:
        if (response := record.operation.output) is not None and response.index:
            acknowledged[response.index] = f"/{record.operation.key}"
    locked = [event for event in final if event.key == LOCK]
    gaps = [
        f"{watch_log.watcher}: {watch_log.gaps}" for watch_log in history.watched if watch_log.gaps
    ]
    return [
        checks.registers_linearizable(history.records),
        checks.acknowledged_writes_survive(history.unique_writes, await read_written_keys(port)),
        checks.watches_complete(history.watched, final, acknowledged),
        checks.expect_none("every watcher catches up", late, "none is late"),
        checks.expect_none("no watcher misses cleared events", gaps, "none"),
        checks.lock_exclusive(history.holds, locked, clocks_agree=True),
        checks.expect_none(
            "TTLs are kept", await _wrong_ttls(gateways, started, written), "on all"
        ),
        checks.expect_none(
            "no unexpected responses", history.unexpected_responses, f"in spite of {kills} kills"
        ),
    ]


async def _kill(groups: Sequence[Sequence[Server]], seconds: float, rng: random.Random) -> int:
    """Kills and restarts one process at a time, alternating between groups. Returns the count."""
    until = time.monotonic() + seconds
    kills = 0
    while time.monotonic() < until:
        await asyncio.sleep(0.5 + rng.random())
        victim = rng.choice(groups[kills % len(groups)])
        victim.kill()
        await asyncio.sleep(rng.random())
        victim.spawn()
        await _wait_healthy(victim)
        kills += 1
    return kills


async def _wait_healthy(server: Server) -> None:
    """Waits until the server can serve a linearizable read."""
    async with asyncio.timeout(TIMEOUT_SECONDS):
        while True:
            try:
                if (await send_request(server.port, "GET", "/health")).status == 200:
                    return
            except NotSent, NoResponse:
                pass
            await asyncio.sleep(0.05)


async def _wait_for_watchers(watchers: Sequence[Watcher], last: dict[str, int]) -> list[str]:
    """Returns the watchers that do not reach their directory's last event in time."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while late := [
        f"{watcher.seen.watcher} is stuck at {watcher.seen.reached}"
        for watcher in watchers
        if watcher.seen.reached < last[watcher.seen.watcher.rpartition(" ")[2]]
    ]:
        if time.monotonic() > deadline:
            break
        await asyncio.sleep(0.1)
    return late


async def _index(port: int) -> int:
    return int(
        (await send_request(port, "GET", "/v2/keys/?quorum=true", 30)).head.get("X-Etcd-Index") or 0
    )


async def _wrong_ttls(gateways: Sequence[Server], started: float, written: float) -> list[str]:
    """Checks the remaining TTLs of the keys that were written between `started` and `written`."""
    violations = []
    for gateway in gateways:
        most = TTLS["long"] - (time.monotonic() - written) + TTL_TOLERANCE_SECONDS
        response = await send_request(gateway.port, "GET", "/v2/keys/ttl?quorum=true", 30)
        least = TTLS["long"] - (time.monotonic() - started) - TTL_TOLERANCE_SECONDS
        remaining = {node["key"]: node["ttl"] for node in parsed(response)["node"]["nodes"]}
        if remaining.keys() != {"/ttl/long"} or not least <= remaining["/ttl/long"] <= most:
            violations.append(f"{remaining} instead of {least:.0f} to {most:.0f} s")
    return violations


def main() -> int:
    parser = argparse.ArgumentParser(
        prog="python -m tests.e2e.faults.gateways", description=__doc__
    )
    parser.formatter_class = argparse.RawDescriptionHelpFormatter
    parser.add_argument("--behind", default="etcd", choices=get_args(Upstream))
    parser.add_argument("--seconds", type=float, default=60.0, help="length of the kill phase")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 31))
    options = parser.parse_args()
    print(f"{options.behind}, seed {options.seed}")
    verdicts = run(options.behind, options.seconds, options.seed)
    print(
        *(f"{verdict.outcome:>8}  {verdict.name}: {verdict.detail}" for verdict in verdicts),
        sep="\n",
    )
    return int(any(verdict.outcome != "holds" for verdict in verdicts))


if __name__ == "__main__":
    sys.exit(main())
