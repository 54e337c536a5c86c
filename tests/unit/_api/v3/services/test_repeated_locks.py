"""A Lock or Campaign that is repeated with its lease, while members delay their requests."""

import asyncio
import random

import pytest

from tests.harness.in_process.v3_api import FakeMember, Services, run_loop
from vard_http._api.v3.rpc.calls import LocalCall, call_locally
from vard_http._api.v3.services.locks import LockService
from vard_http._protobuf import administration as pb
from vard_http._protobuf.messages import DeleteRangeRequest, LeaseGrantRequest, PutRequest
from vard_http._statemachine.mvcc.errors import StatusError
from vard_http._statemachine.mvcc.keys.keyvalue import key_of

LEASES = (1, 2)


class Member:
    """Serves locks on a shared store. Its requests wait while `running` is clear."""

    def __init__(self, services):
        self.locks = LockService(services.kv, services.watch, services.lease)
        self.running = asyncio.Event()
        self.running.set()
        execute = self.locks.queue.execute

        async def execute_when_running(call, request):
            await self.running.wait()
            return await execute(call, request)

        self.locks.queue.execute = execute_when_running

    def acquire(self, method, lease):
        request = pb.CampaignRequest(name=b"m", lease=lease)
        return asyncio.create_task(getattr(self.locks, method)(LocalCall({}, "client"), request))


class Cluster:
    def __init__(self):
        self.services = Services(FakeMember())
        self.members = [Member(self.services) for _ in range(3)]

    async def write(self, request):
        await call_locally(LocalCall({}, "client"), self.services.executor.propose, request)

    async def leader(self):
        """Returns the oldest key, or None."""
        locks = Member(self.services).locks
        try:
            return (await locks.leader(LocalCall({}, "client"), pb.LeaderRequest(b"m"))).kv
        except StatusError:
            return None


@pytest.fixture
async def cluster():
    cluster = Cluster()
    for lease in LEASES:
        await cluster.write(LeaseGrantRequest(ID=lease, TTL=60))
    return cluster


@pytest.mark.parametrize("method", ["lock", "campaign"])
@pytest.mark.parametrize("seed", range(20))
async def test_a_holder_has_the_oldest_key_until_it_unlocks(cluster, method, seed):
    rng = random.Random(seed)
    calls = {lease: [] for lease in LEASES}
    started = []

    def holders():
        return [
            lease
            for lease, own in calls.items()
            if any(call.done() and not call.exception() for call in own)
        ]

    for _ in range(150):
        lease, member = rng.choice(LEASES), rng.choice(cluster.members)
        match rng.choice(("acquire", "give up", "pause or resume", "unlock")):
            case "acquire":
                started.append(member.acquire(method, lease))
                calls[lease].append(started[-1])
            case "give up" if pending := [call for call in calls[lease] if not call.done()]:
                call = rng.choice(pending)
                calls[lease].remove(call)
                call.cancel()
            case "pause or resume":
                member.running.clear() if member.running.is_set() else member.running.set()
            case "unlock" if lease in holders():
                while calls[lease]:
                    calls[lease].pop().cancel()
                await cluster.write(DeleteRangeRequest(key=b"m/%x" % lease))
        await run_loop(rng.choice((1, 3, 30)))
        for holder in holders():
            oldest = await cluster.leader()
            assert oldest is not None
            assert key_of(oldest) == b"m/%x" % holder
    for call in started:
        call.cancel()
    for member in cluster.members:
        member.running.set()
    await asyncio.gather(*started, return_exceptions=True)


async def test_a_waiter_does_not_take_a_later_key_of_its_lease_for_its_own(cluster):
    paused, other, _ = cluster.members
    await other.acquire("lock", 1)
    waiter = paused.acquire("lock", 2)
    await run_loop()
    paused.running.clear()
    await cluster.write(DeleteRangeRequest(key=b"m/", range_end=b"m0"))
    await other.acquire("lock", 1)
    await cluster.write(PutRequest(key=b"m/2", lease=2))
    paused.running.set()
    with pytest.raises(StatusError, match="session is expired"):
        await waiter


async def test_a_repeated_lock_keeps_the_value_of_its_key(cluster):
    member = cluster.members[0]
    await member.acquire("lock", 1)
    await cluster.write(PutRequest(key=b"m/1", value=b"owner", lease=1))
    await member.acquire("lock", 1)
    assert b"owner" in await cluster.leader()
