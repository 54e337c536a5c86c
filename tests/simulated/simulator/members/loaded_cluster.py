"""Simulates a cluster under a steady load, for tests that then inject one fault."""

import asyncio
from dataclasses import dataclass, field

from tests.simulated.simulator.members.api import Failed
from tests.simulated.simulator.members.run import simulated_world
from tests.simulated.simulator.schedule import Schedule
from tests.simulated.simulator.system.clock import SECOND
from vard_http._protobuf.messages import PutRequest, RangeRequest

PROFILE = (
    "members:size=3,budget_percent=0,append_bytes=1048576,skew_percent=0,slice_ms=0,pre_vote=1,"
    "election_ms=1000,snapshot_count=100,catch_up_entries=5000,history_bytes=67108864,slow_disk"
)
VALUE = b"v" * 1000
FAST_SECONDS = 0.0002
MAX_STEPS = 500_000


REQUESTS = {
    "v3": (
        lambda api, host: api.call(host, "KV/Put", PutRequest(b"k", VALUE)),
        lambda api, host: api.call(host, "KV/Range", RangeRequest(b"k")),
    ),
    "v2": (
        lambda api, host: api.request(host, "PUT", "/v2/keys/k", f"value={VALUE.decode()}"),
        lambda api, host: api.request(host, "GET", "/v2/keys/k?quorum=true", allow=[404]),
    ),
}


@dataclass
class Latencies:
    puts: list = field(default_factory=list)
    gets: list = field(default_factory=list)
    errors: list = field(default_factory=list)


def set_sync(host, seconds):
    host.write_times = (int(seconds * SECOND / 2),)  # It passes before and after a commit.


async def load(world, seconds, api="v3", rate=50, hosts=None):
    """Sends puts and gets at random times, each `rate` times a second."""
    now = asyncio.get_running_loop().time
    rng = world.system.stream(f"load at {now()}")
    latencies = Latencies()

    async def send(request, host, results):
        started = now()
        try:
            await request(world.api, host)
        except Failed as error:
            latencies.errors.append(str(error))
        results.append(now() - started)

    kinds = [*zip(REQUESTS[api], (latencies.puts, latencies.gets), strict=True)]
    end = now() + seconds
    async with asyncio.TaskGroup() as tasks:
        while now() < end:
            await asyncio.sleep(rng.expovariate(2 * rate))
            request, results = rng.choice(kinds)
            tasks.create_task(send(request, rng.choice(hosts or world.hosts), results))
    return latencies


async def start(world, priorities=()):
    for host, priority in zip(world.hosts, priorities, strict=False):
        host.flags["leader-priority"] = priority
    for host in world.hosts:
        set_sync(host, FAST_SECONDS)
        host.turn_times = (20, 100)
    world.site.start()
    await world.site.until_serving()
    return leader_of(world)


def leader_of(world):
    (leader,) = world.site.leaders
    return leader


def follower_of(world):
    return next(host for host in world.hosts if host is not leader_of(world))


def simulate(scenario, profile=PROFILE, seed=0):
    with simulated_world(profile, seed, Schedule()) as (world, run):
        world.system.max_steps = MAX_STEPS
        return run(scenario(world))


DEFAULTS = "budget_percent=0,append_bytes=80000,skew_percent=0,election_ms=1000,snapshot_count=9999"
