"""The queues of `net.fairness`, in virtual time."""

import asyncio
import functools
from collections import Counter
from math import inf
from random import Random
from unittest import mock

import pytest

from tests.harness.tiers import first_in_smoke
from tests.simulated.simulator.system.process import Machine, Process, System
from tests.simulated.simulator.system.seams import simulated_system
from vard_http._api.v2.listings.queue import ListingQueue, Rendering
from vard_http._listener.fairness import costs, queues
from vard_http._listener.fairness.scheduler import QUEUE_SECONDS, SLICE_SECONDS, FairScheduler
from vard_http._listener.fairness.shares import ScanLock, SharePolicy
from vard_http._replica.slices import SliceScheduler
from vard_http._util import clocks

pytestmark = pytest.mark.smoke


def in_virtual_time(test):
    @functools.wraps(test)
    def run(**arguments):
        with simulated_system(0) as system:
            System.running = process = Process(Machine(system, "member", "127.0.9.1"))
            system.run(process.create_task(test(**arguments)))

    return run


def new_scheduler(lightest_elsewhere=costs.REQUEST):
    """By default another member has a modest client, so the queue is short."""
    scheduler = FairScheduler()
    scheduler.lightest_elsewhere = lightest_elsewhere
    scheduler.enable()
    return scheduler


def submit(flow, cost, start=lambda ticket: None):
    ticket = flow.request(cost, clocks.monotonic())
    if ticket.is_waiting:
        ticket.wait(lambda: start(ticket))
    else:
        start(ticket)
    return ticket


def keep_sending(flow, cost, served):
    def finish(ticket):
        ticket.release()
        served[flow] += cost
        submit(flow, cost, start)

    def start(ticket):
        asyncio.get_running_loop().call_later(0.005, finish, ticket)

    submit(flow, cost, start)


@pytest.mark.parametrize("seed", first_in_smoke(range(30)))
@in_virtual_time
async def test_each_request_starts_once_and_in_order_and_leaves_nothing(seed):
    rng = Random(seed)
    scheduler = new_scheduler()
    flows = [scheduler.new_flow(rng.choice("ab")) for _ in range(rng.choice([1, 3, 40]))]
    submitted = []
    started = []
    withdrawn = set()

    def start(ticket):
        started.append(ticket)
        client = ticket.flow.client
        limit = scheduler.bulk_capacity if client.backlog.needs_long_queue else scheduler.capacity
        assert ticket.uses_reserve or client.window_cost - ticket.cost < limit + 1e-9
        client.spend(rng.choice([0, 0.002]))
        ticket.add_cost(rng.choice([0, 0, 0.01]))
        if delay := rng.choice([0, 0.001, 0.02, 1000]):
            asyncio.get_running_loop().call_later(delay, ticket.release)
        else:
            ticket.release()

    for _ in range(200):
        submitted.append(submit(rng.choice(flows), rng.choice([costs.REQUEST, 0.004]), start))
        if rng.random() < 0.1:
            ticket = rng.choice(submitted)
            if ticket not in started:
                withdrawn.add(ticket)
            ticket.abandon()
            scheduler.set_round_trip(rng.choice([0, 0, 0.05]))
            await asyncio.sleep(rng.random() / 20)
    await asyncio.sleep(100)

    for flow in flows:
        expected = [each for each in submitted if each.flow is flow and each not in withdrawn]
        assert [each for each in started if each.flow is flow] == expected
    await asyncio.sleep(1000)
    for flow in flows:
        client = flow.client
        assert not any([flow.running, flow.waiting, client.running, client.flows])
        assert (client.window_cost, client.reserve_cost) == pytest.approx((0, 0))
    assert scheduler.held_back() == []
    assert scheduler.cost_in_flight == pytest.approx(0)


@in_virtual_time
async def test_connections_of_one_client_get_equal_work_whatever_their_requests_cost():
    scheduler = new_scheduler()
    served = Counter()
    for cost, in_flight in [(costs.REQUEST, 1000), (0.001, 20), (0.008, 100)]:
        flow = scheduler.new_flow("a")
        for _ in range(in_flight):
            keep_sending(flow, cost, served)
    await asyncio.sleep(1)
    assert len(served) == 3
    assert min(served.values()) > 0.9 * max(served.values())


@in_virtual_time
async def test_flooding_clients_share_one_window_and_delay_nobody_else():
    scheduler = new_scheduler()
    flooders = [scheduler.new_flow(address) for address in "abc"]
    for flow in flooders * 100:
        keep_sending(flow, 0.001, Counter())
    await asyncio.sleep(1)
    assert sum(flow.client.window_cost for flow in flooders) < 2 * QUEUE_SECONDS
    assert not submit(scheduler.new_flow("d"), 0.01).is_waiting
    assert not submit(scheduler.new_flow("a", [b"user"]), 0.01).is_waiting
    assert not submit(scheduler.new_flow("a"), costs.REQUEST).is_waiting


@in_virtual_time
async def test_giving_requests_up_does_not_get_around_the_window():
    flow = new_scheduler().new_flow("a")
    first, second = (submit(flow, QUEUE_SECONDS) for _ in range(2))
    first.abandon()
    await asyncio.sleep(QUEUE_SECONDS)
    assert second.is_waiting
    await asyncio.sleep(queues.MIN_HOLD_SECONDS / 2)
    assert not second.is_waiting


@in_virtual_time
async def test_clients_take_turns_for_long_reads():
    slices = SliceScheduler(None, clocks.monotonic, None)
    order = []
    for address in "aaaabb":
        slices.for_client(address).schedule(functools.partial(order.append, address))
    await asyncio.sleep(1)
    assert "".join(order) == "ababaa"


@in_virtual_time
async def test_clients_take_turns_on_the_event_loop():
    scheduler = new_scheduler()
    order = []

    def work(client):
        order.append(client.identity.address)
        client.spend(SLICE_SECONDS)

    for address in "aaaabb":
        client = scheduler.new_flow(address).client
        client.defer(functools.partial(work, client))
    await asyncio.sleep(1)
    assert "".join(order) == "ababaa"


@in_virtual_time
async def test_nobody_waits_below_the_capacity_however_small_its_window_is():
    scheduler = new_scheduler()
    scheduler.window = costs.REQUEST
    flow = scheduler.new_flow("a")
    assert not any(submit(flow, QUEUE_SECONDS / 10).is_waiting for _ in range(10))


@pytest.mark.ci
@pytest.mark.parametrize(
    ("address", "cost", "interval", "is_modest"),
    [
        pytest.param("b", costs.REQUEST, 1, True, id="rare requests"),
        pytest.param("b", 0.001, 0.02, True, id="a smaller load"),
        pytest.param("a", costs.REQUEST, 0.1, True, id="another program on the host"),
        pytest.param("b", costs.REPORT, 3, False, id="scrapes"),
        pytest.param("b", 0.01, 0.02, False, id="a similar load"),
    ],
)
@in_virtual_time
async def test_the_queue_is_short_only_beside_a_modest_client(address, cost, interval, is_modest):
    scheduler = new_scheduler(inf)
    keep_sending(scheduler.new_flow("a"), 0.004, Counter())
    other = scheduler.new_flow(address)
    for _ in range(round(6 / interval)):
        await asyncio.sleep(interval)
        submit(other, cost).release()
    await asyncio.sleep(0.25)
    assert (scheduler.capacity == QUEUE_SECONDS) == is_modest
    await asyncio.sleep(3)
    assert scheduler.capacity > QUEUE_SECONDS


@pytest.mark.parametrize("utilization", first_in_smoke([0.5, 0.6, 0.7]))
@pytest.mark.parametrize("burst", [0, 100, 1000])
@in_virtual_time
async def test_a_fixed_rate_that_needs_larger_batches_gets_them(utilization, burst):
    cost = 0.001
    flow = new_scheduler().new_flow("a")
    started = []

    async def commit_batches():
        while True:
            batch = started.copy()
            started.clear()
            await asyncio.sleep(0.003 + cost * len(batch))
            for ticket in batch:
                ticket.release()

    committing = asyncio.create_task(commit_batches())
    tickets = [submit(flow, cost, started.append) for _ in range(burst)]
    for _ in range(10_000):
        tickets.append(submit(flow, cost, started.append))
        await asyncio.sleep(cost / utilization)
    committing.cancel()
    assert not any(ticket.is_waiting or ticket.waited_seconds for ticket in tickets[-1000:])


@in_virtual_time
async def test_a_flood_that_has_grown_returns_to_the_short_queue():
    flow = new_scheduler().new_flow("a")
    for _ in range(3):
        for _ in range(200):
            keep_sending(flow, 0.001, Counter())
        await asyncio.sleep(1)
        assert flow.client.window_cost < 2 * QUEUE_SECONDS


@in_virtual_time
async def test_a_slower_processor_gets_less_work():
    scheduler = new_scheduler()
    scheduler.set_round_trip(0.02)
    submit(scheduler.new_flow("a"), 0.3).release()
    with mock.patch.object(clocks, "process_time", return_value=0.5):
        await asyncio.sleep(1)
    assert scheduler.capacity == pytest.approx(0.6 * (0.02 + QUEUE_SECONDS))


@in_virtual_time
async def test_the_timeout_runs_from_the_arrival_whether_a_request_has_started_or_not():
    scheduler = new_scheduler()
    scheduler.timeout_seconds = 7
    flow = scheduler.new_flow("a")
    submit(flow, 0.1)
    arrived = clocks.monotonic()
    started = []
    failed = []
    for _ in range(20):
        flow.request(0.1, arrived).wait(
            lambda: started.append(clocks.monotonic() - arrived),
            lambda: failed.append(clocks.monotonic() - arrived),
        )
    await asyncio.sleep(30)
    assert 0 < len(started) < len(failed) == 20
    assert max(started) < min(failed) < max(failed) < 7.1


@pytest.mark.parametrize(("is_enabled", "expected"), [(True, "ababaa"), (False, "aaaabb")])
@in_virtual_time
async def test_clients_take_turns_for_scans_and_a_few_name_nobody(is_enabled, expected):
    policy = SharePolicy(is_enabled=is_enabled)
    lock = ScanLock(policy)
    order = []

    async def scan(address):
        async with lock.hold(address):
            order.append(address)
            await asyncio.sleep(1)

    await asyncio.gather(*map(scan, "aaaabb"))
    assert "".join(order) == expected
    assert policy.reached() == []


@in_virtual_time
async def test_a_short_listing_does_not_wait_for_a_long_one_of_its_address():
    listings = ListingQueue(slice_seconds=5)
    with mock.patch.object(clocks, "monotonic", side_effect=range(1000)):
        assert not listings.start(Rendering("a", iter(range(100)), mock.Mock()))
        assert listings.start(Rendering("a", iter(range(3)), mock.Mock()))


@pytest.mark.parametrize(("long_ones", "own_slices"), [(40, 4), (10, 30), (40, 30)])
@in_virtual_time
async def test_a_listing_passes_the_longer_ones_of_its_address(long_ones, own_slices):
    listings = ListingQueue(slice_seconds=0)
    done = []
    for slices in [100] * long_ones + [own_slices]:
        respond = functools.partial(done.append, slices)
        listings.start(Rendering("a", iter(range(slices)), respond))
    await asyncio.sleep(1)
    assert done == [own_slices] + [100] * long_ones
