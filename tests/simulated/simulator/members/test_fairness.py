"""One client floods complete members, and a modest one must hardly notice.

Code takes no virtual time, so the bandwidth between the members stands in for their capacity.
"""

import asyncio
import json
from base64 import b64encode
from dataclasses import dataclass
from math import inf

import pytest

from tests.simulated.simulator.members.api import Api, Failed
from tests.simulated.simulator.members.loaded_cluster import DEFAULTS
from tests.simulated.simulator.members.run import simulated_world
from tests.simulated.simulator.schedule import Schedule
from tests.simulated.simulator.system.process import Machine, Process
from vard_http._listener.fairness import costs, scheduler
from vard_http._protobuf.messages import (
    LeaseLeasesRequest,
    PutRequest,
    RangeRequest,
    RequestOp,
    TxnRequest,
)
from vard_http._replica.requests.proposals import Proposals

pytestmark = pytest.mark.ci

PROFILE = f"members:size=3,{DEFAULTS},slow_disk"
FLOODER = "127.0.9.2"
VALUE = b"v" * 50_000
IN_FLIGHT = 60
CONNECTIONS = 6
MICROSECONDS_PER_BYTE = 0.03
MAX_SLOWDOWN = 12
"""A put through a follower may wait twice for a full window of the flood to cross a link."""


def put(api, host):
    return api.call(host, "KV/Put", PutRequest(b"flood", VALUE))


def txn(api, host):
    writes = [RequestOp(request_put=PutRequest(b"%d" % n, VALUE[:5000])) for n in range(10)]
    return api.call(host, "KV/Txn", TxnRequest(success=writes))


def json_put(api, host):
    body = {"key": "aw==", "value": b64encode(VALUE).decode()}
    return api.request(host, "POST", "/v3/kv/put", body)


def v2_put(api, host):
    return api.request(host, "PUT", "/v2/keys/k?noValueOnSuccess=true", f"value={VALUE.decode()}")


@dataclass
class Outcome:
    slowdown: float
    held_back: list
    metrics: str


async def modest_p90(world, host):
    now = asyncio.get_running_loop().time
    latencies = []
    for method, request in [("KV/Put", PutRequest(b"m")), ("KV/Range", RangeRequest(b"m"))] * 5:
        await asyncio.sleep(0.02)
        started = now()
        await world.api.call(host, method, request)
        latencies.append(now() - started)
    return sorted(latencies)[-2]


async def flood(send, host, is_over):
    async def repeat(api):
        while not is_over():
            await send(api, host)

    apis = [Api() for _ in range(CONNECTIONS)]
    for api in apis:
        await send(api, host)
    await asyncio.gather(*(repeat(apis[number % CONNECTIONS]) for number in range(IN_FLIGHT)))


async def measure(world, send, route):
    world.system.network.byte_time = MICROSECONDS_PER_BYTE
    world.site.start()
    await world.site.until_serving()
    (leader,) = world.site.leaders
    hosts = {"leader": leader, "follower": next(h for h in world.hosts if h is not leader)}
    flooded, used = (hosts[role] for role in route)
    term = leader.replica.raft.term
    idle = await modest_p90(world, used)

    is_over = False
    flooder = Process(Machine(world.system, "flooder", FLOODER))
    flooding = flooder.create_task(flood(send, flooded, lambda: is_over))
    loaded = await modest_p90(world, used)
    is_over = True
    while not flooding.done():  # noqa: ASYNC110
        await asyncio.sleep(0.1)
    flooding.result()
    assert leader.replica.raft.term == term

    report = json.loads(await world.api.request(used, "POST", "/vard/traffic", {}))
    metrics = await world.api.request(flooded, "GET", "/metrics")
    return Outcome(loaded / idle, report["held_back"], metrics.decode())


def simulate(send, route=("leader", "leader")):
    with simulated_world(PROFILE, 0, Schedule()) as (world, run):
        return run(measure(world, send, route))


@pytest.mark.parametrize(
    ("send", "route"),
    [
        (put, ("leader", "leader")),
        (txn, ("leader", "follower")),
        (json_put, ("follower", "leader")),
        (v2_put, ("follower", "follower")),
    ],
)
def test_a_flood_waits_and_is_named_while_a_modest_client_is_served(send, route):
    outcome = simulate(send, route)
    assert outcome.slowdown < MAX_SLOWDOWN
    assert [row["client"]["address"] for row in outcome.held_back] == [FLOODER]
    assert f'vard_held_back_requests{{address="{FLOODER}"}}' in outcome.metrics


def test_the_same_flood_does_harm_without_the_limits(monkeypatch):
    monkeypatch.setattr(scheduler, "QUEUE_SECONDS", inf)
    assert simulate(put).slowdown > MAX_SLOWDOWN


async def window_over_slow_links(world):
    world.system.network.delays = (50_000,)
    world.site.start()
    await world.site.until_serving()
    (leader,) = world.site.leaders
    await put(world.api, leader)
    for _ in range(4):
        await asyncio.gather(*(small_txn(world.api, leader) for _ in range(20)))
    return leader.member.service.fairness.window


def small_txn(api, host):
    writes = [RequestOp(request_put=PutRequest(b"%d" % number)) for number in range(128)]
    return api.call(host, "KV/Txn", TxnRequest(success=writes))


def test_the_window_covers_the_round_trip_of_a_slow_link(monkeypatch):
    monkeypatch.setattr(scheduler, "_MIN_BULK_COST", inf)
    with simulated_world(PROFILE, 0, Schedule()) as (world, run):
        assert 0.1 <= run(window_over_slow_links(world)) < 0.13


async def seconds_of_a_local_read_without_quorum(world):
    world.site.start()
    await world.site.until_serving()
    (leader,) = world.site.leaders
    await put(world.api, leader)
    for host in world.hosts:
        if host is not leader:
            host.kill()
    await asyncio.sleep(3)
    writes = asyncio.gather(*(put(world.api, leader) for _ in range(200)), return_exceptions=True)
    await asyncio.sleep(0.5)
    now = asyncio.get_running_loop().time
    started = now()
    await world.api.call(leader, "KV/Range", RangeRequest(b"m", serializable=True))
    seconds = now() - started
    await writes
    return seconds


def test_writes_that_wait_for_a_quorum_do_not_hold_up_local_reads():
    with simulated_world(PROFILE, 0, Schedule()) as (world, run):
        assert run(seconds_of_a_local_read_without_quorum(world)) < 1


async def timed(request):
    """Returns the seconds that a request takes, and its error."""
    now = asyncio.get_running_loop().time
    started = now()
    try:
        await request
    except Failed as error:
        return now() - started, str(error)
    return now() - started, ""


async def serving_leader(world):
    world.site.start()
    await world.site.until_serving()
    (leader,) = world.site.leaders
    await put(world.api, leader)
    return leader


async def latency_after_slowdown(world, slowed):
    leader = await serving_leader(world)
    followers = [host for host in world.hosts if host is not leader]
    for host in {"all": world.hosts, "followers": followers, "leader": [leader]}[slowed]:
        host.write_times = (25_000,)
    used = followers[0] if slowed == "leader" else leader
    await put(world.api, used)
    requests = []
    for _ in range(200):
        request = world.api.call(used, "KV/Put", PutRequest(b"k"))
        requests.append(asyncio.create_task(timed(request)))
        await asyncio.sleep(0.01)
    return sorted(await asyncio.gather(*requests))[180][0]


@pytest.mark.parametrize("slowed", ["all", "followers", "leader"])
def test_an_ordinary_load_does_not_queue_when_disks_become_slower(slowed, monkeypatch):
    monkeypatch.setattr(scheduler, "_MIN_BULK_COST", inf)

    def p90(utilization):
        monkeypatch.setattr(costs, "REQUEST", utilization / 100)
        with simulated_world(PROFILE, 0, Schedule()) as (world, run):
            return run(latency_after_slowdown(world, slowed))

    assert p90(0.7) < 1.25 * p90(0)


async def read_behind_queued_writes(world, send):
    leader = await serving_leader(world)
    api = world.api
    writes = asyncio.gather(*(timed(send(api, leader)) for _ in range(40)))
    await asyncio.sleep(0.1)
    local = RangeRequest(b"m", serializable=True)
    quorum = RangeRequest(b"m")
    reads = [
        api.call(leader, "KV/Range", local),
        api.call(leader, "KV/Txn", TxnRequest(success=[RequestOp(request_range=local)])),
        api.request(leader, "POST", "/v3/kv/range", {"key": "bQ==", "serializable": True}),
        api.request(leader, "GET", "/v2/keys/"),
        api.call(leader, "KV/Range", quorum),
        api.call(leader, "KV/Txn", TxnRequest(success=[RequestOp(request_range=quorum)])),
        api.call(leader, "Lease/LeaseLeases", LeaseLeasesRequest()),
    ]
    return [await timed(read) for read in reads], await writes


@pytest.mark.parametrize("send", [put, json_put, v2_put])
def test_queued_writes_delay_no_read_and_time_out_from_their_arrival(send, monkeypatch):
    monkeypatch.setattr(costs, "PER_BYTE", 2e-6)  # One write fills the window.
    flush = Proposals.flush
    monkeypatch.setattr(Proposals, "flush", lambda self, room: hangs or flush(self, room))
    hangs = False

    def hang_and_send(api, host):
        nonlocal hangs
        hangs = True
        return send(api, host)

    with simulated_world(PROFILE, 0, Schedule()) as (world, run):
        reads, writes = run(read_behind_queued_writes(world, hang_and_send))
    assert all(seconds < 0.05 and not error for seconds, error in reads), reads
    assert all(
        seconds < 7.5 and "etcdserver: request timed out" in error for seconds, error in writes
    ), writes
