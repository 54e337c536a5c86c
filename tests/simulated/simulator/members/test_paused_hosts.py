"""Checks that a pause is no evidence against a leader, but still counts against its rights."""

import asyncio
from statistics import median

import pytest

from tests.simulated.simulator.members.loaded_cluster import (
    REQUESTS,
    follower_of,
    leader_of,
    load,
    set_sync,
    simulate,
    start,
)
from tests.simulated.simulator.members.nemesis import links_between
from tests.simulated.simulator.members.script import attempt, until
from tests.simulated.simulator.system.clock import SECOND
from vard_http._protobuf.messages import LeaseGrantRequest

pytestmark = pytest.mark.ci

SEEDS = range(4)


def pause(hosts, seconds):
    for host in hosts:
        host.process.pause(int(seconds * SECOND))


async def start_with_random_heartbeat(world):
    """Returns the leader, and the generator of the case's further choices."""
    rng = world.system.stream("pauses")
    heartbeat_ms = rng.choice((20, 100, 200))
    for host in world.hosts:
        host.flags["heartbeat-interval"] = heartbeat_ms
    leader = await start(world)
    await asyncio.sleep(rng.uniform(1, 2))
    return leader, rng


@pytest.mark.parametrize("seed", SEEDS)
def test_pauses_that_spare_no_majority_cause_no_election(seed):
    async def scenario(world):
        leader, rng = await start_with_random_heartbeat(world)
        term = leader.replica.term
        followers = [host for host in world.hosts if host is not leader]
        for _ in range(8):
            seconds = rng.choice((0.9, 1.2, 1.7, 4))
            writing = world.spawn(load(world, 0.2, rate=rng.choice((1, 50))))
            await asyncio.sleep(rng.uniform(0, 0.2))
            for host in world.hosts:
                pause([host], seconds + rng.uniform(0, 0.1))
            await asyncio.sleep(seconds + 0.5)
            assert not (await writing).errors
            pause([rng.choice(followers)], seconds)
            await asyncio.sleep(seconds + 0.5)
        assert [host.replica.term for host in world.hosts] == [term] * 3
        assert leader.replica.is_ready_leader

    simulate(scenario, seed=seed)


@pytest.mark.parametrize("is_cut_off", [False, True])
@pytest.mark.parametrize("seed", SEEDS)
def test_a_leader_that_was_replaced_during_a_pause_decides_nothing(seed, is_cut_off):
    async def scenario(world):
        old, rng = await start_with_random_heartbeat(world)
        network = world.system.network
        others = [host for host in world.hosts if host is not old]
        await world.api.request(old, "PUT", "/v2/keys/expiring", "value=v&ttl=2")
        # The replies to this write wait in the leader's sockets, and look new after the pause.
        put = REQUESTS["v3"][0]
        state = old.replica.raft.state
        term, index = state.current_term, state.log.last_index
        world.spawn(attempt(put(world.api, old)))
        await until(lambda: state.log.last_index > index, poll_seconds=0.00005)
        seconds = rng.uniform(3, 5)
        pause([old], seconds)
        await asyncio.sleep(0.01)
        if is_cut_off:
            network.blocked |= links_between([old], others)
        else:
            network.set_lag(links_between([old], others), SECOND * 10)
        index = state.log.last_index
        await asyncio.sleep(seconds - 0.1)
        writing = world.spawn(put(world.api, old))
        await asyncio.sleep(0.1)
        assert any(host.replica.is_leader for host in others)

        def has_stepped_down():
            assert not old.replica.is_ready_leader
            assert not old.replica.is_current_leader
            assert (state.current_term, state.log.last_index) == (term, index)
            return not old.replica.is_leader

        await until(has_stepped_down, seconds=1.3, poll_seconds=0.005)
        network.blocked.clear()
        network.set_lag(links_between([old], others), 0)
        await writing  # It has waited for the new leader, and was not lost in the old one's log.

    simulate(scenario, seed=seed)


@pytest.mark.parametrize("timers_first", [False, True])
@pytest.mark.parametrize("seed", range(8))
def test_a_leader_that_wakes_during_an_election_does_not_delay_it(seed, timers_first):
    async def scenario(world):
        old, rng = await start_with_random_heartbeat(world)
        term = old.replica.term
        followers = [host for host in world.hosts if host is not old]
        for host in followers:
            set_sync(host, 0.2)  # The leader wakes while the candidate stores its own vote.
        states = [host.replica.raft.state for host in followers]
        # Two candidates could split the votes, which would also take a second term.
        states[0].election_deadline = states[0].now + 1300
        states[1].election_deadline = states[1].now + 1690
        old.process.pause(int(rng.uniform(1.31, 1.38) * SECOND), timers_first=timers_first)
        await asyncio.sleep(1.9)
        assert followers[0].replica.is_leader
        assert [host.replica.term for host in world.hosts] == [term + 1] * 3

    simulate(scenario, seed=seed)


@pytest.mark.parametrize("seed", SEEDS)
def test_members_that_are_starved_again_and_again_replace_a_dead_leader(seed):
    async def scenario(world):
        dead, rng = await start_with_random_heartbeat(world)
        survivors = [host for host in world.hosts if host is not dead]
        seconds = rng.choice((0.4, 1.2, 3))

        async def starve(host):
            while True:
                pause([host], seconds)
                await asyncio.sleep(seconds + rng.uniform(0.005, 0.05))

        dead.stop()
        for host in survivors:
            world.spawn(starve(host))
        await until(lambda: world.site.leaders, seconds=40 * seconds)

    simulate(scenario, seed=seed)


@pytest.mark.parametrize("seconds", [0.3, 0.6, 1.2])
def test_a_cluster_that_is_starved_again_and_again_serves_and_expires_keys(seconds):
    async def scenario(world):
        await start(world)
        term = leader_of(world).replica.term
        await world.api.request(leader_of(world), "PUT", "/v2/keys/expiring", "value=v&ttl=2")
        writing = world.spawn(load(world, 8, rate=2))
        for _ in range(int(12 / seconds)):
            pause(world.hosts, seconds)
            await asyncio.sleep(seconds + 0.02)
        assert writing.done()
        assert not writing.result().errors
        assert leader_of(world).replica.term == term
        pause([leader_of(world)], 0.5)  # It gets no further chance to expire the key.
        with pytest.raises(Exception, match=r"404|not found"):
            await world.api.request(follower_of(world), "GET", "/v2/keys/expiring")

    simulate(scenario)


@pytest.mark.parametrize("seed", SEEDS)
def test_a_leader_that_never_runs_together_with_its_followers_serves_most_puts(seed):
    async def scenario(world):
        leader = await start(world)
        rng = world.system.stream("pauses")

        async def starve(hosts, delay):
            await asyncio.sleep(delay)
            while True:
                pause(hosts, 1.1)
                await asyncio.sleep(1.2)

        world.spawn(starve([leader], 0))
        world.spawn(
            starve([each for each in world.hosts if each is not leader], rng.uniform(0.2, 1))
        )
        await asyncio.sleep(3)
        latencies = await load(world, 20, rate=1, hosts=[leader])
        assert len(latencies.puts) > 10
        assert not latencies.errors

    simulate(scenario, seed=seed)


def test_members_under_a_cpu_quota_replace_a_dead_leader_without_much_delay():
    durations = []

    async def scenario(world):
        dead, rng = await start_with_random_heartbeat(world)
        now = asyncio.get_running_loop().time

        async def throttle(host):
            await asyncio.sleep(rng.uniform(0, 0.15))
            while True:
                pause([host], 0.12)
                await asyncio.sleep(0.15)

        dead.stop()
        stopped = now()
        for host in world.hosts:
            if host is not dead:
                world.spawn(throttle(host))
        await until(lambda: world.site.leaders, seconds=30)
        durations.append(now() - stopped)

    for seed in range(11):
        simulate(scenario, seed=seed)
    assert median(durations) < 2.5  # A split vote doubles a single duration.


@pytest.mark.parametrize("seconds", [0.6, 1.2, 3])
def test_a_cluster_that_runs_only_briefly_between_pauses_expires_leases(seconds):
    async def scenario(world):
        leader = await start(world)
        await world.api.call(leader, "Lease/LeaseGrant", LeaseGrantRequest(ID=1, TTL=2))
        for _ in range(12):
            pause(world.hosts, seconds)
            await asyncio.sleep(seconds + 0.2)
        assert not len(leader.replica.mvcc.leases)

    simulate(scenario)
