"""Requests for leases arrive just when these expire, or while the leader changes."""

import asyncio
from unittest.mock import patch

from tests.simulated.simulator.durability import require
from tests.simulated.simulator.members.clients.v3 import LONG_TTL
from tests.simulated.simulator.members.nemesis import reset_peer_connections
from tests.simulated.simulator.members.script import attempt, suite, until
from tests.simulated.simulator.members.situations.situation import Situation, repeating
from tests.simulated.simulator.system.clock import SECOND
from vard_http._api.v3.leases.lessor import LEASE_CHECK_INTERVAL_SECONDS
from vard_http._protobuf import messages as pb

_DISTANCE = SECOND // 25
_SHORT_TTL = 1
_CHECKPOINTED_TTL = 20
_CHECKPOINT_SECONDS = 6.5
"""By then a checkpoint has taken at least four seconds off a lease."""


class _Leases(Situation):
    async def run_case(self, case):
        await self.until_settled()
        await super().run_case(case)
        # A new leader would find a lease that this one has forgotten.
        await until(lambda: all(each.ttl > _SHORT_TTL for each in self.state.leases.values()))

    async def _send_after(self, seconds, host, *requests):
        await asyncio.sleep(seconds)
        await attempt(*(self.send(host, each) for each in requests))

    def _late_requests(self, lease):
        """They share an entry, in which the first is only sometimes about the lease."""
        renewal = pb.LeaseKeepAliveRequest(lease)
        revocation = pb.LeaseRevokeRequest(lease)
        reuse = pb.LeaseGrantRequest(self.rng.choice((_SHORT_TTL, LONG_TTL)), lease)
        query = pb.LeaseTimeToLiveRequest(lease, keys=True)
        others = self.rng.choice(((), (pb.PutRequest(b"w/a"),)))
        own = ((renewal,), (renewal,), (query,), (revocation, reuse), (revocation, reuse, renewal))
        return (*others, *self.rng.choice(own))

    async def slow_commits(self):
        """A quorum confirms the leader at once, but each entry stays unapplied for long."""
        leases = await asyncio.gather(*(self.grant(_SHORT_TTL) for _ in range(40)))
        await asyncio.sleep(0.5)
        with self.slow_disks(self.followers, 0.2):
            await attempt(
                *(
                    self._send_after(
                        self.rng.uniform(0.2, 1.2),
                        self.rng.choice(self.hosts),
                        *self._late_requests(lease),
                    )
                    for lease in leases
                )
            )

    async def slow_rounds(self):
        """Some request then shares its quorum round with the decision that its lease has ended."""

        async def renew_late(delay):
            await asyncio.sleep(delay)
            renewal = pb.LeaseKeepAliveRequest(await self.grant(_SHORT_TTL))
            await self._send_after(_SHORT_TTL + 0.02, self.rng.choice(self.hosts), renewal)

        def read():
            """While a round is under way, the reads for the next one gather."""
            return self.send(self.leader, pb.RangeRequest(b"w/a"))

        pause = 0.005
        count = round(3 * LEASE_CHECK_INTERVAL_SECONDS / pause)
        distances = {each.address: 4000 for each in self.followers}
        with patch.object(self.world.system.network, "distances", distances):
            renewals = self.world.spawn(attempt(*(renew_late(n * pause) for n in range(count))))
            await asyncio.sleep(_SHORT_TTL)
            async with repeating(read):
                await renewals

    async def elections(self):
        """A checkpoint outlasts leaders and restarts, unless a renewal has cleared it."""
        changes = self.shuffled(self._renew_and_hand_over, self._renew_and_crash)
        changes.append(self._renew_and_hand_over)
        abandoned = await self.grant(_CHECKPOINTED_TTL)
        leases = [await self.grant(_CHECKPOINTED_TTL) for _ in changes]
        await asyncio.sleep(_CHECKPOINT_SECONDS)
        for change, lease in zip(changes, leases, strict=True):
            await self.until_settled()
            await change(pb.LeaseKeepAliveRequest(lease))
            await self.write(pb.LeaseTimeToLiveRequest(lease))
        left = await self.write(pb.LeaseTimeToLiveRequest(abandoned))
        require(left.TTL < _CHECKPOINTED_TTL - 1, "leases_expire", f"{left.TTL} s are left")

    async def _renew_and_hand_over(self, renewal):
        """The successor has stored the checkpoint, and then its end."""
        successor = self.rng.choice(self.followers)
        await self.restart(successor)
        await self.write(renewal)
        await self.until_settled()
        await self.restart(successor)
        await self.move_leader(successor)

    async def _renew_and_crash(self, renewal):
        """The followers confirm the leader, but never get the entry that clears the checkpoint."""
        leader = self.leader
        distances = {each.address: _DISTANCE for each in self.followers}
        with patch.object(self.world.system.network, "distances", distances):
            renewing = self.world.spawn(attempt(self.send(leader, renewal)))
            await asyncio.sleep(2.5 * _DISTANCE / SECOND)
            reset_peer_connections(self.world, leader)
            leader.stop()
        await until(lambda: self.leader.replica.is_leader)
        leader.start()
        await renewing


CASES = suite(
    "lease_races", _Leases, (_Leases.slow_commits, _Leases.slow_rounds, _Leases.elections)
)
