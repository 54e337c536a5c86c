"""Counts what backups and a standby cost in a simulated day, and compares that with the budget.

    python -m tests.simulated.simulator.members.background [--hours N] [FEATURE ...]

Three members hold 1 MB, which counts as too large to hash. Their leader restarts halfway. For a
standby, each side has one member, since only one of each uses the link. Raft's timers and the polls
in `_LOCAL_POLLS` are slower than by default, which saves time, and changes nothing that is counted.

With fewer --hours, all hourly and daily work still happens as often as in a day, and only the polls
and the writes between are fewer.
"""

import argparse
import asyncio
import contextlib
import gc
import sys
import tomllib
from collections import Counter
from itertools import count, product
from pathlib import Path

import pyrage
import pytest

from tests.simulated.simulator.members.api import Failed
from tests.simulated.simulator.members.host import Host
from tests.simulated.simulator.members.run import simulated_world
from tests.simulated.simulator.schedule import Schedule
from tests.simulated.simulator.system import tcp
from vard_http._backup.continuous import audit
from vard_http._backup.locations.local import Draft, LocalDirectory
from vard_http._backup.scheduled import verifier
from vard_http._protobuf.messages import PutRequest
from vard_http._protobuf.protobuf import encode
from vard_http._standby import verification
from vard_http._standby.source import SourceConnection

BUDGET = tomllib.loads(Path(__file__).with_name("background.toml").read_text())
LOADS = ("idle", "busy")

_KEPT_BACKUPS = 12
"""With the default of 24, none would expire in a day."""

_KEYS = 1000
_VALUE_BYTES = 1000
_FILES_PER_LISTING = 1000
_CALL_OVERHEAD_BYTES = 68
"""A unary call has five HTTP/2 frames, two gRPC prefixes, and HPACK's indexes of its headers."""

_PROFILE = (
    "members:auto_rejoin=0,budget_percent=0,append_bytes=1048576,skew_percent=0,election_ms=20000,"
    "snapshot_count=10000,catch_up_entries=5000,counts_as_large=0,history_bytes=0,pre_vote=1,kill"
)
_FLAGS = {
    "heartbeat-interval": 4000,
    "enable-fairness": "false",
    "auto-compaction-retention": "1m",
    "corrupt-check-time": "0s",
    "claim-version": "3.5.30",
}

_LOCAL_POLLS = {
    "_backup.scheduled.room.CHECK_INTERVAL_SECONDS": 60,
    "_backup.continuous.service.POLL_SECONDS": 2,
    "_monitoring.reports.statistics._READING_INTERVAL_SECONDS": 30,
    "_peer.outbound.INBOUND_CHECK_SECONDS": 60,
    "_rejoin.detection.SERVING_INTERVAL_SECONDS": 600,
    "_rejoin.supervisor.CHECK_INTERVAL_SECONDS": 60,
    "_replica.cluster.incarnation.IDLE_POLL_SECONDS": 5,
    "_replica.cluster.introduction.INTERVAL_SECONDS": 60,
    "_replica.cycle.loop.HOUSEKEEPING_INTERVAL_SECONDS": 10,
    "_replica.cycle.loop.LEADER_TICK_INTERVAL_SECONDS": 10,
    "_replica.maintenance.free_space.CHECK_INTERVAL_SECONDS": 60,
    "_history.erasure.POLL_SECONDS": 60,
    "_replica.maintenance.indexing.CHECK_INTERVAL_SECONDS": 60,
    "_standby.local._RECHECK_SECONDS": 60,
    "_standby.service.REFRESH_SECONDS": 60,
    "_standby.startup.POLL_SECONDS": 60,
    "_api.v3.backend.backend.TICK_INTERVAL_SECONDS": 10,
    "_api.v3.integrity.hash_check.POLL_INTERVAL_SECONDS": 3600,
    "_api.v3.leases.lessor.LEASE_CHECK_INTERVAL_SECONDS": 60,
    "_api.common.accounting.recorder.TICK_INTERVAL_SECONDS": 60,
}
"""None of these sets the rate of requests to the bucket or the source."""


def _install_meters(patch, world, costs):
    """The directory stands in for a bucket, so each call counts as the request that it would be."""
    list_files = LocalDirectory.files

    def meter(owner, method, name, amount=lambda *_: 1):
        original = getattr(owner, method)

        def metered(*arguments):
            costs[name] += amount(*arguments)
            return original(*arguments)

        patch.setattr(owner, method, metered)

    def list_in_pages(*arguments):
        costs["lists"] += 1
        for number, file in enumerate(list_files(*arguments)):
            costs["lists"] += number > 0 and number % _FILES_PER_LISTING == 0
            yield file

    def between_sites(connection, data):
        subnets = {address.rpartition(".")[0] for address in connection._route}
        return len(data) if subnets == {"127.0.1", "127.0.2"} else 0

    meter(Draft, "publish", "puts")
    meter(Draft, "write", "uploaded_bytes", lambda _, data: len(data))
    meter(LocalDirectory, "open", "gets")
    patch.setattr(LocalDirectory, "files", list_in_pages)
    meter(verifier.Verifier, "record_written", "lists")
    meter(tcp.Connection, "write", "link_bytes", between_sites)
    meter(SourceConnection, "call", "calls")


def _replay_repeated_calls(patch, world, costs):
    """Until the source applies an entry, a repeated call is counted, but gets the last response.

    A standby makes a million calls a day, and HTTP/2 would take most of the simulation's time.
    """
    (source,) = world.site.hosts
    send = SourceConnection.call
    last = {}

    async def call(connection, method, request, *arguments):
        body = encode(request)
        state = (connection, source.replica.applied)
        known_state, response, size = last.get((method, body), (None, None, 0))
        if state == known_state:
            costs["link_bytes"] += size
            return response
        response = await send(connection, method, request, *arguments)
        size = _CALL_OVERHEAD_BYTES + len(body) + len(encode(response))
        last[method, body] = state, response, size
        return response

    patch.setattr(SourceConnection, "call", call)


def _shorten_day(patch, hours):
    for module, name in (
        (verification, "COMPARISON_INTERVAL_SECONDS"),
        (verification, "IDLE_INTERVAL_SECONDS"),
        (verifier, "REREAD_SECONDS"),
    ):
        patch.setattr(module, name, getattr(module, name) * hours / 24)


async def _put(world, number):
    value = world.system.stream(f"value {number}").randbytes(_VALUE_BYTES)
    for leader in world.site.leaders:
        with contextlib.suppress(Failed):
            await world.api.call(leader, "KV/Put", PutRequest(b"%d" % (number % _KEYS), value))


async def _put_one_per_second(world, burst):
    for first in count(_KEYS, burst):
        puts = (_put(world, number) for number in range(first, first + burst))
        await asyncio.gather(*puts, asyncio.sleep(burst))


async def _free_memory(world):
    """The simulator keeps every task, and collects no garbage."""
    while True:
        await asyncio.sleep(600)
        for process in world.system.processes:
            process.tasks = [task for task in process.tasks if not task.done()]
        gc.collect(0)


async def _operate(world, feature, load, hours, costs):
    world.site.start()
    await world.site.until_serving()
    for number in range(_KEYS):
        await _put(world, number)
    if world.standby:
        world.standby.start()
    await asyncio.sleep(60)
    costs.clear()
    world.spawn(_free_memory(world))
    if load == "busy":
        # Bursts are cheaper to simulate, and a scheduled backup sees only their result.
        world.spawn(_put_one_per_second(world, burst=20 if feature == "scheduled" else 1))
    await asyncio.sleep(hours * 1800)
    (leader,) = (world.standby or world.site).leaders
    leader.kill()
    await asyncio.sleep(hours * 1800)
    metrics = await world.api.request(leader, "GET", "/metrics")
    assert b'_failing{reason=""} 0' in metrics, "a feature that has stopped costs nothing"
    costs["stored_bytes"] = sum(path.stat().st_size for path in world.bucket.directory.iterdir())


def measure(feature, load, hours, *, replays=True):
    """Returns the costs that are not zero, without those of the first minute."""
    costs = Counter()
    sizes = "size=1,standby_size=1" if feature == "standby" else "size=3"
    profile = f"{_PROFILE},{sizes}"
    with (
        simulated_world(profile, 0, Schedule()) as (world, run),
        pytest.MonkeyPatch.context() as patch,
    ):
        world.end_monitoring()
        patch.setattr(Host, "_after_turn", lambda _: None)
        for name, value in _LOCAL_POLLS.items():
            patch.setattr(f"vard_http.{name}", value)
        patch.setattr(verification, "MAX_HASHED_BYTES", 0)
        patch.setattr(audit, "is_url", lambda _: True)
        _shorten_day(patch, hours)
        if replays and world.standby:
            _replay_repeated_calls(patch, world, costs)
        _install_meters(patch, world, costs)
        backups = {
            "backup-dir": world.bucket.directory,
            "backup-interval": f"{3600 * hours / 24:.3f}s",
            "backup-keep": _KEPT_BACKUPS,
            "backup-continuous": feature == "continuous",
            "backup-recipient": pyrage.x25519.Identity.generate().to_public(),
        }
        for host in world.hosts:
            host.flags |= _FLAGS if world.standby else _FLAGS | backups
        run(_operate(world, feature, load, hours, costs))
    return +costs


def excess(feature, load, hours, costs):
    """Returns the costs that are over their budget."""

    def allowed(name):
        limit = BUDGET[feature][load].get(name, {})
        return limit.get("daily", 0) + hours * limit.get("hourly", 0)

    return {name: cost for name, cost in costs.items() if cost > allowed(name)}


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--hours", type=float, default=24)
    parser.add_argument("features", nargs="*", default=list(BUDGET))
    arguments = parser.parse_args()
    has_excess = False
    for feature, load in product(arguments.features, LOADS):
        costs = measure(feature, load, arguments.hours)
        over = excess(feature, load, arguments.hours, costs)
        print(
            feature,
            load,
            dict(costs),
            f"OVER BUDGET: {', '.join(over)}" if over else "",
            flush=True,
        )
        has_excess |= bool(over)
    return int(has_excess)


if __name__ == "__main__":
    sys.exit(main())
