"""Restores each revision and each time of a continuous backup, across changes of the leader."""

import asyncio

from tests.simulation.durability import require
from tests.simulation.members.clients.v2 import choose_write
from tests.simulation.members.drills import backup_age, check_content, read_target
from tests.simulation.members.situations.script import Script, attempt, until
from tests.simulation.system.clock import SECOND
from vard_http.backup.recovery.target import Target
from vard_http.pb import messages as pb

_PAUSE_SECONDS = 0.3


async def exact_restores(world, rng):
    script = _Restores(world, rng)
    await script.until_backed_up()
    first = script.state.latest.number
    for case in script.shuffled(
        script.pause_leader, script.stop_a_lagging_follower, script.compact
    ):
        await script.until_settled()
        await script.write_burst()
        await case()
    await script.write_burst()
    await script.until_backed_up()
    revisions = range(first, script.state.latest.number + 1)
    for revision in rng.sample(revisions, min(10, len(revisions))):
        content = read_target(world, Target(revision))
        check_content(world, content)
        require(content.revision == revision, "restores_are_exact", (content.revision, revision))
        await asyncio.sleep(0)  # The simulator takes a long step for an endless loop.
    for time, revision in script.quiet_moments[:-1]:
        content = read_target(world, Target(time_ns=world.date_at(time)))
        check_content(world, content)
        require(content.revision == revision, "restores_are_exact", (time, content.revision))
        await asyncio.sleep(0)


class _Restores(Script):
    def __init__(self, world, rng):
        super().__init__(world, rng)
        self.quiet_moments = []
        """Pairs of a time, near which no write was under way, and the revision then."""

    async def until_backed_up(self):
        await self.until_settled()
        while await backup_age(self.world, self.leader):  # noqa: ASYNC110
            await asyncio.sleep(1)

    async def write_burst(self, host=None):
        """Its writes share entries."""
        host = host or self.leader
        requests = self.requests
        writes = (pb.PutRequest(requests.key()), requests.put(), requests.txn(), requests.delete())
        v2_write = choose_write(self.world, host, self.rng)._replace(ttl=0, refresh=False)
        await attempt(*(self.send(host, each) for each in writes), self.send_v2(host, v2_write))
        await asyncio.sleep(_PAUSE_SECONDS / 2)
        self.quiet_moments.append((self.world.system.scheduler.now, self.state.latest.number))
        await asyncio.sleep(_PAUSE_SECONDS / 2)

    async def pause_leader(self):
        """When it resumes, it stores its last entries, and has missed those of its successor."""
        leader = self.leader
        leader.process.pause(int(self.rng.uniform(1.6, 2.5) * SECOND))
        await until(lambda: self.leader is not leader)
        await asyncio.sleep(0.1)
        for _ in range(3):
            await self.write_burst()

    async def stop_a_lagging_follower(self):
        """It stores what it has when it stops, which is not the state of that time."""
        host = self.rng.choice(self.followers)
        with self.cut_off(host):
            await self.write_burst()
            host.terminate()
            await self.write_burst()

    async def compact(self):
        await self.write(pb.CompactionRequest(self.state.latest.number - 1))
