"""Clients queue for a lock or an election, and leave the queue in every way."""

import asyncio

from tests.simulated.simulator.durability import require
from tests.simulated.simulator.members.api import Api, Failed, method_of
from tests.simulated.simulator.members.oracle import plain
from tests.simulated.simulator.members.script import attempt, suite, until
from tests.simulated.simulator.members.situations.situation import Situation
from vard_http._protobuf import administration as admin
from vard_http._protobuf import messages as pb

_REACTION_SECONDS = 0.15
"""A follower learns of a commit within a heartbeat."""


async def _queue_for_a_lock(script):
    await _Queue(script.world, script.rng, admin.LockRequest).run()


async def _queue_for_an_election(script):
    await _Queue(script.world, script.rng, admin.CampaignRequest).run()


class _Queue(Situation):
    def __init__(self, world, rng, make_request):
        super().__init__(world, rng)
        self._make_request = make_request
        self._name = b"lock-" + make_request.__name__.encode()
        self._calls = {}
        """By their leases, in the order of the queue."""
        self._repeated = {}
        """The earlier call of a waiter that has repeated it. It may still use the key."""

    def _key(self, lease):
        return b"%b/%x" % (self._name, lease)

    async def _acquire(self, lease):
        """Returns whether it has got the lock."""
        try:
            await self.send(self.rng.choice(self.hosts), self._make_request(self._name, lease))
        except Failed:
            return False
        return True

    async def _join(self):
        lease = await self.grant()
        self._calls[lease] = self.world.spawn(self._acquire(lease))
        await until(lambda: self._key(lease) in self.state.latest.keys)

    async def run(self):
        await self.until_settled()
        exits = (self._unlock, self._revoke_holder, self._revoke_waiter, self._cancel_waiter)
        for leave in self.shuffled(*exits, self._revoke_first_two, self._repeat):
            while len(self._calls) < 4:
                await self._join()
            await leave()
            await asyncio.sleep(_REACTION_SECONDS)
            holder, *waiters = self._calls.values()
            is_right = holder.done() and holder.result() and not any(e.done() for e in waiters)
            require(is_right, "lock_held_once", f"after {leave.__name__}: {self._calls}")
        for lease in self._calls:
            await self.write(pb.LeaseRevokeRequest(lease))
        await asyncio.wait(self._calls.values())

    def _leave(self, position):
        lease = list(self._calls)[position]
        return lease, self._calls.pop(lease)

    async def _unlock(self):
        lease, _ = self._leave(0)
        await self.write(admin.UnlockRequest(self._key(lease)))

    async def _revoke_holder(self):
        lease, _ = self._leave(0)
        await self.write(pb.LeaseRevokeRequest(lease))

    async def _revoke_waiter(self):
        lease, call = self._leave(self.rng.randint(1, 2))
        await self.write(pb.LeaseRevokeRequest(lease))
        require(not await call, "lock_held_once", "a waiter has lost its key, and succeeds")

    async def _cancel_waiter(self):
        await asyncio.sleep(_REACTION_SECONDS)
        lease, call = self._leave(self.rng.randint(1, 2))
        call.cancel()
        if lease in self._repeated:
            self._repeated[lease].cancel()
        await until(lambda: self._key(lease) not in self.state.latest.keys)

    async def _revoke_first_two(self):
        """The waiter finds both its own key and its predecessor's gone."""
        (holder, _), (waiter, call) = self._leave(0), self._leave(0)
        await asyncio.gather(*(self.write(pb.LeaseRevokeRequest(e)) for e in (waiter, holder)))
        await call

    async def _repeat(self):
        """A client that retries keeps its place."""
        holder, waiter, *_ = self._calls
        require(await self._acquire(holder), "lock_held_once", "the holder has lost its place")
        self._repeated[waiter] = self._calls[waiter]
        self._calls[waiter] = self.world.spawn(self._acquire(waiter))


async def _observe_leaders(script):
    """An observer that comes before any candidate gets each leader, and each new value."""

    async def require_next(value):
        kv = plain.key_value((await call.receive()).kv)
        require(kv.value == value, "watch_complete", f"an observer gets {kv}, not {value}")

    await script.until_settled()
    name = b"lock-observed"
    unchecked = Api()  # The oracle expects that any Resign leaves no key.
    method = "v3electionpb.Election/Observe"
    host = script.rng.choice(script.hosts)
    async with script.world.client.stream(host, method, admin.LeaderResponse) as call:
        await call.send(admin.LeaderRequest(name), last=True)
        await asyncio.sleep(_REACTION_SECONDS)
        lease = await script.grant()
        resigned = []
        for _ in range(2):
            for value in (b"first", b"second"):
                won = await script.write(admin.CampaignRequest(name, lease, value))
                await require_next(value)
            for late in resigned:  # It names the same key, but an earlier candidacy.
                await attempt(unchecked.call(host, method_of(late), late))
                require(won.leader.key in script.state.latest.keys, "lock_held_once", late)
            resigned.append(admin.ResignRequest(won.leader))
            await script.write(resigned[-1])
            nobody = await script.write(admin.LeaderRequest(name))
            require(nobody is None, "lock_held_once", nobody)


CASES = suite(
    "lock_queues", Situation, (_queue_for_a_lock, _queue_for_an_election, _observe_leaders)
)
