"""Checks that the key of a failed Lock or Campaign blocks others no longer than with etcd's rule.

By that rule, the member deletes the key of a waiter whose call ends, however it ends. The deletion
waits for a leader like any write. Only a member that is killed leaves its keys to their leases.

A client that gives up while its member has no leader is the exception, because it may hold the lock
through another member by then. tests/unit/_api/http/test_withdrawn_writes.py checks that.
"""

import asyncio
from itertools import count

import pytest

from tests.simulated.simulator.members.api import Api, Failed, method_of
from tests.simulated.simulator.members.loaded_cluster import follower_of, leader_of, simulate, start
from tests.simulated.simulator.members.nemesis import links_between
from tests.simulated.simulator.members.oracle import plain
from tests.simulated.simulator.members.script import blocked_links, until
from tests.simulated.simulator.system.clock import SECOND
from vard_http._protobuf import administration as admin
from vard_http._protobuf import messages as pb

NAME = b"lock"
CLIENTS = 6

DELETION_SECONDS = 0.3
"""A member that has a leader gets a write to all others within this time."""


class Contest:
    """Clients take turns at one lock. After a failure they go on with a new lease."""

    def __init__(self, world, make_request, hosts):
        self.world = world
        self.rng = world.system.stream("contest")
        self.hosts = hosts
        self.turns = 0
        self.holders = 0
        self.failed_keys = set()
        self._api = Api(timeout_seconds=60)
        self._make_request = make_request
        self._leases = count(1)
        for number in range(CLIENTS):
            world.spawn(self._contend(hosts[number % len(hosts)]))

    def _send(self, host, request):
        return self._api.call(host, method_of(request), request)

    async def _contend(self, host):
        while True:
            lease = next(self._leases)
            try:
                await self._send(host, pb.LeaseGrantRequest(ID=lease, TTL=600))
                while await self._take_turn(host, lease):
                    pass
            except Failed:
                host = self.rng.choice(self.hosts)
                await asyncio.sleep(0.05)

    async def _take_turn(self, host, lease):
        key = b"%b/%x" % (NAME, lease)
        try:
            await self._send(host, self._make_request(NAME, lease))
        except Failed:
            self.failed_keys.add(key)
            return False
        self.holders += 1
        assert self.holders == 1
        await asyncio.sleep(self.rng.choice((0, 0.002, 0.02)))
        self.holders -= 1
        self.turns += 1
        await until(lambda: self._unlock(key), seconds=60)
        return True

    async def _unlock(self, key):
        try:
            return await self._send(self.rng.choice(self.hosts), admin.UnlockRequest(key))
        except Failed:
            return None

    async def queued_keys(self, host):
        request = pb.RangeRequest(NAME + b"/", NAME + b"0", serializable=True)
        return {plain.key_value(kv).key for kv in (await self._send(host, request)).kvs}


async def terminate(host):
    process = host.process
    host.terminate()
    await until(lambda: process.is_dead)


async def stop_a_follower(contest, old, follower):
    await terminate(follower)


async def stop_the_leader(contest, old, follower):
    await terminate(old)


async def kill_the_leader(contest, old, follower):
    old.stop()


async def pause_the_leader(contest, old, follower):
    old.process.pause(3 * SECOND)
    await asyncio.sleep(3.1)


FAULTS = (stop_a_follower, stop_the_leader, kill_the_leader, pause_the_leader)

CI_SEEDS = (0, 7)
"""With 7, a waiter is reading when the leader changes."""

SEEDS = [
    pytest.param(seed, marks=pytest.mark.ci) if seed in CI_SEEDS else seed for seed in range(12)
]


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("fault", FAULTS)
def test_no_key_of_a_failed_call_blocks_the_lock(fault, seed):
    async def scenario(world):
        old = await start(world)
        follower = follower_of(world)
        is_killed = fault is kill_the_leader
        hosts = [host for host in world.hosts if not (is_killed and host is old)]
        contest = Contest(world, (admin.LockRequest, admin.CampaignRequest)[seed % 2], hosts)
        await until(lambda: contest.turns > CLIENTS)
        await asyncio.sleep(contest.rng.uniform(0, 0.05))
        await fault(contest, old, follower)
        await until(lambda: len(world.site.leaders) == 1 and leader_of(world).is_serving)
        for _ in range(2):  # A request that the old leader has lost fails only at its timeout.
            turns = contest.turns
            await until(lambda turns=turns: contest.turns > turns + CLIENTS, seconds=10)
            failed_keys = set(contest.failed_keys)
            await asyncio.sleep(DELETION_SECONDS)
            assert not failed_keys & await contest.queued_keys(leader_of(world))

    simulate(scenario, seed=seed)


@pytest.mark.ci
@pytest.mark.parametrize("is_stopped", [False, True], ids=["cancelled", "stopped"])
def test_a_member_that_was_cut_off_spares_the_key_of_a_repeated_call(is_stopped):
    """The client repeats its request with the same lease at the leader, and gets the lock."""

    async def scenario(world):
        leader = await start(world)
        follower = follower_of(world)
        api = Api(timeout_seconds=60)

        def send(host, request):
            return asyncio.create_task(api.call(host, method_of(request), request))

        for lease in (1, 2):
            await send(leader, pb.LeaseGrantRequest(ID=lease, TTL=600))
        holder = await send(leader, admin.LockRequest(NAME, 1))
        waiting = send(follower, admin.LockRequest(NAME, 2))
        await asyncio.sleep(0.5)
        with blocked_links(world, links_between([follower], world.hosts)):
            await asyncio.sleep(3)
            follower.terminate() if is_stopped else waiting.cancel()
            repetition = send(leader, admin.LockRequest(NAME, 2))
            await asyncio.sleep(0.1)
            await send(leader, admin.UnlockRequest(holder.key))
            key = (await repetition).key
        await asyncio.gather(waiting, asyncio.sleep(10), return_exceptions=True)
        assert (await send(leader, pb.RangeRequest(key))).kvs

    simulate(scenario)
