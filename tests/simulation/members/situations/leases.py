"""Requests for leases arrive just when these expire, or while the leader changes."""

import asyncio
from unittest.mock import patch

from tests.simulation.durability import require
from tests.simulation.members.situations.script import LONG_TTL, Script, attempt, until
from tests.simulation.system.clock import SECOND
from vard_http.pb import messages as pb
from vard_http.v3.leases.lessor import LEASE_CHECK_INTERVAL_SECONDS

_SHORT_TTL = 1
_CHECKPOINTED_TTL = 10
_CHECKPOINT_SECONDS = 4.5
"""By then a checkpoint has taken at least two seconds off a lease."""


async def lease_races(world, rng):
    script = _Leases(world, rng)
    for case in script.shuffled(script.slow_commits, script.slow_rounds, script.elections):
        await script.until_settled()
        await case()
        # A new leader would find a lease that this one has forgotten.
        await until(lambda: all(each.ttl > _SHORT_TTL for each in script.state.leases.values()))


class _Leases(Script):
    async def _send_after(self, seconds, host, *requests):
        await asyncio.sleep(seconds)
        await attempt(*(self.send(host, each) for each in requests))

    def _late_requests(self, lease):
        renewal = pb.LeaseKeepAliveRequest(lease)
        revocation = pb.LeaseRevokeRequest(lease)
        reuse = pb.LeaseGrantRequest(self.rng.choice((_SHORT_TTL, LONG_TTL)), lease)
        query = pb.LeaseTimeToLiveRequest(lease, keys=True)
        return self.rng.choice(
            ((renewal,), (renewal,), (query,), (revocation, reuse), (revocation, reuse, renewal))
        )

    async def slow_commits(self):
        """A quorum confirms the leader at once, but each entry stays unapplied for long."""
        leases = await asyncio.gather(*(self.grant(_SHORT_TTL) for _ in range(24)))
        await asyncio.sleep(0.5)
        first, second = self.followers
        slow = (SECOND // 5,)
        with patch.object(first, "write_times", slow), patch.object(second, "write_times", slow):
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
            await self._send_after(_SHORT_TTL + 0.02, self.leader, renewal)

        pause = 0.005
        count = round(3 * LEASE_CHECK_INTERVAL_SECONDS / pause)
        with patch.object(self.world.system.network, "delays", (2000,)):
            await attempt(*(renew_late(number * pause) for number in range(count)))

    async def elections(self):
        """A checkpoint outlasts leaders and restarts, unless a renewal has cleared it."""
        abandoned, *renewed = [await self.grant(_CHECKPOINTED_TTL) for _ in range(3)]
        await asyncio.sleep(_CHECKPOINT_SECONDS)
        for lease in renewed:
            await self.write(pb.LeaseKeepAliveRequest(lease))
            await self._change_leader()
            for each in renewed:
                await self.write(pb.LeaseTimeToLiveRequest(each))
        left = await self.write(pb.LeaseTimeToLiveRequest(abandoned))
        require(left.TTL < _CHECKPOINTED_TTL - 1, "leases_expire", f"{left.TTL} s are left")

    async def _change_leader(self):
        successor = self.rng.choice(self.followers)
        await self.until_settled()
        await self.restart(successor)
        await self.move_leader(successor)
