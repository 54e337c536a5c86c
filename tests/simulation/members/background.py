"""Counts what backups and a standby cost in a simulated day, and compares that with the budget.

    python -m tests.simulation.members.background [--hours N] [FEATURE ...]

Three members hold 1 MB, which counts as too large to hash. Their leader restarts halfway. Raft's
timers are slower than by default, which saves time, and changes nothing that is counted.

A whole day takes hours to simulate. With fewer --hours, all hourly and daily work still happens as
often as in a day, and only the polls and the writes between are fewer.
"""

import argparse
import asyncio
import contextlib
import sys
import tomllib
from collections import Counter
from itertools import count, product
from pathlib import Path

import pyrage
import pytest

from tests.simulation.members.api import Failed
from tests.simulation.members.run import simulated_world
from tests.simulation.schedule import Schedule
from tests.simulation.system import tcp
from vard_http.backup.background import verifier
from vard_http.backup.continuous import audit
from vard_http.backup.places.local import Draft, LocalDirectory
from vard_http.pb.messages import PutRequest
from vard_http.standby import verification
from vard_http.standby.source import SourceConnection

BUDGET = tomllib.loads(Path(__file__).with_name("background.toml").read_text())
LOADS = ("idle", "busy")

_KEPT_BACKUPS = 12
"""With the default of 24, none would expire in a day."""

_KEYS = 1000
_VALUE_BYTES = 1000
_FILES_PER_LISTING = 1000
_PROFILE = (
    "members:size=3,budget_percent=0,append_bytes=1048576,skew_percent=0,election_ms=5000,"
    "snapshot_count=10000,catch_up_entries=5000,counts_as_large=0,history_bytes=0,pre_vote=1,kill"
)
_FLAGS = {
    "heartbeat-interval": 1000,
    "auto-compaction-retention": "1m",
    "corrupt-check-time": "0s",
    "claim-version": "3.5.30",
}


def _install_meters(patch, world, costs):
    """The directory stands in for a bucket, so each call counts as the request that it would be."""

    def meter(owner, method, name, amount=lambda *_: 1):
        original = getattr(owner, method)

        def metered(*arguments):
            costs[name] += amount(*arguments)
            return original(*arguments)

        patch.setattr(owner, method, metered)

    def pages(_, prefix="", after=""):
        names = (path.name for path in world.bucket.directory.iterdir())
        return (
            1
            + sum(name > after and name.startswith(prefix) for name in names) // _FILES_PER_LISTING
        )

    def between_sites(connection, data):
        subnets = {address.rpartition(".")[0] for address in connection._route}
        return len(data) if subnets == {"127.0.1", "127.0.2"} else 0

    meter(Draft, "publish", "puts")
    meter(Draft, "write", "uploaded_bytes", lambda _, data: len(data))
    meter(LocalDirectory, "open", "gets")
    meter(LocalDirectory, "files", "lists", pages)
    meter(verifier.Verifier, "record_written", "lists")
    meter(tcp.Connection, "write", "link_bytes", between_sites)
    meter(SourceConnection, "call", "calls")


def _shorten_day(patch, hours):
    for module, name in (
        (verification, "COMPARISON_INTERVAL_SECONDS"),
        (verification, "IDLE_INTERVAL_SECONDS"),
        (verifier, "REREAD_SECONDS"),
    ):
        patch.setattr(module, name, getattr(module, name) * hours / 24)


async def _put(world, number):
    value = world.system.stream(f"value {number}").randbytes(_VALUE_BYTES)
    with contextlib.suppress(Failed):
        await world.site.call("KV/Put", PutRequest(b"%d" % (number % _KEYS), value))


async def _put_each_second(world):
    for number in count(_KEYS):
        await asyncio.gather(_put(world, number), asyncio.sleep(1))


async def _operate(world, load, hours, costs):
    world.site.start()
    await world.site.until_serving()
    for number in range(_KEYS):
        await _put(world, number)
    if world.standby:
        world.standby.start()
    await asyncio.sleep(60)
    costs.clear()
    if load == "busy":
        world.spawn(_put_each_second(world))
    await asyncio.sleep(hours * 1800)
    (leader,) = (world.standby or world.site).leaders
    leader.kill()
    await asyncio.sleep(hours * 1800)
    metrics = await world.api.request(leader, "GET", "/metrics")
    assert b'_failing{reason=""} 0' in metrics, "a feature that has stopped costs nothing"
    costs["stored_bytes"] = sum(path.stat().st_size for path in world.bucket.directory.iterdir())


def measure(feature, load, hours):
    """Returns the costs that are not zero, without those of the first minute."""
    costs = Counter()
    profile = f"{_PROFILE},standby_size={int(feature == 'standby')}"
    with (
        simulated_world(profile, 0, Schedule()) as (world, run),
        pytest.MonkeyPatch.context() as patch,
    ):
        world.end_monitoring()
        patch.setattr(verification, "MAX_HASHED_BYTES", 0)
        patch.setattr(audit, "is_url", lambda _: True)
        _shorten_day(patch, hours)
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
        run(_operate(world, load, hours, costs))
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
