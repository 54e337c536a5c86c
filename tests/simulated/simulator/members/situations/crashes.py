"""A busy member crashes at each kind of write and at each event that it logs."""

import asyncio
from itertools import cycle, islice

from tests.simulated.simulator.members.clients import v2, v3
from tests.simulated.simulator.members.clients.requests import PREFIX_END
from tests.simulated.simulator.members.clients.v3 import LONG_TTL
from tests.simulated.simulator.members.clients.watchers import watch_everything
from tests.simulated.simulator.members.script import attempt, suite
from tests.simulated.simulator.members.situations.situation import Situation, repeating
from vard_http._protobuf import administration as admin
from vard_http._protobuf import messages as pb

_CRASHES = 24
_WAIT_SECONDS = 0.04
"""The clients cause most moments again within this time."""


async def _crash_under_load(script):
    world, rng = script.world, script.rng
    (host,) = script.hosts
    at_the_start = world.moments.counts.copy()
    with script.slow_disks([host], rng.choice((0.0002, 0.001))):
        async with script.load():
            await asyncio.sleep(3 * _WAIT_SECONDS)
        moments = script.shuffled(*(world.moments.counts - at_the_start))
        for moment in islice(cycle(moments), _CRASHES):
            async with script.load():
                if await world.moments.until(moment, _WAIT_SECONDS):
                    host.kill(f"is killed at {moment}")
            if not host.is_serving and rng.random() < 0.25:
                with script.full_disk(host):  # It cannot yet delete what the crash has left.
                    await asyncio.sleep(0.1)
            await script.until_settled()
            await attempt(v3.read_everything(world, host))
    await attempt(watch_everything(world, host))


class _Crashes(Situation):
    def load(self):
        return repeating(
            *map(self._while_serving, (self._short, self._long, self._metadata, self._v2))
        )

    def _while_serving(self, write):
        async def send():
            if self.hosts[0].is_serving:
                await write(self.hosts[0])

        return send

    async def _short(self, host):
        requests = self.requests
        lease = pb.LeaseGrantRequest(LONG_TTL, requests.lease_id())
        writes = (requests.put(), requests.put(), requests.delete(), lease)
        compaction = pb.CompactionRequest(max(1, requests.revision()))
        await self.send(host, self.rng.choice((*writes, compaction)))

    async def _metadata(self, host):
        """The second may undo the first before that is stored."""
        number = self.rng.randrange(10, 14)
        leases = (pb.LeaseGrantRequest(LONG_TTL, number), pb.LeaseRevokeRequest(number))
        roles = (admin.AuthRoleAddRequest(f"{number}"), admin.AuthRoleDeleteRequest(f"{number}"))
        requests = self.shuffled(*self.rng.choice((leases, roles)))
        await attempt(*(self.send(host, each) for each in requests))

    async def _long(self, host):
        sizes = (4, 4, 4, 1500)  # A large value is shared between the log and its row.
        puts = [
            pb.RequestOp(request_put=pb.PutRequest(key, self.rng.randbytes(self.rng.choice(sizes))))
            for key in self.requests.keys
        ]
        delete = pb.DeleteRangeRequest(b"w/", PREFIX_END)
        revocation = pb.LeaseRevokeRequest(self.requests.lease_id())
        await self.send(host, self.rng.choice((*[pb.TxnRequest([], puts)] * 2, delete, revocation)))

    async def _v2(self, host):
        await self.send_v2(host, v2.choose_write(self.world, host, self.rng))


CASES = suite("crashes_at_each_moment", _Crashes, [_crash_under_load])
