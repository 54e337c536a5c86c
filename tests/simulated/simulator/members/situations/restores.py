"""Restores each revision and each time of a continuous backup, across changes of the leader."""

import asyncio

from tests.simulated.simulator.durability import require
from tests.simulated.simulator.members.clients.v2 import choose_write
from tests.simulated.simulator.members.drills import backup_age, check_content, read_target
from tests.simulated.simulator.members.script import attempt, suite, until
from tests.simulated.simulator.members.situations.situation import Situation
from tests.simulated.simulator.system.clock import SECOND
from vard_http._backup.recovery.target import Target
from vard_http._protobuf import messages as pb

_PAUSE_SECONDS = 0.3


class _Restores(Situation):
    def __init__(self, world, rng):
        super().__init__(world, rng)
        self.quiet_moments = []
        """Pairs of a time, near which no write was under way, and the revision then."""
        self._first_revision = 0

    async def set_up(self):
        await self.until_backed_up()
        self._first_revision = self.state.latest.number

    async def run_case(self, case):
        await self.until_settled()
        await self.write_burst()
        await super().run_case(case)

    async def tear_down(self):
        """Restores some of the revisions that the cases have made, and each quiet moment."""
        world = self.world
        await self.write_burst()
        await self.until_backed_up()
        revisions = range(self._first_revision, self.state.latest.number + 1)
        for revision in self.rng.sample(revisions, min(10, len(revisions))):
            await self._require_restore(Target(revision), revision)
        for time, revision in self.quiet_moments[:-1]:
            await self._require_restore(Target(time_ns=world.date_at(time)), revision)

    async def _require_restore(self, target, revision):
        content = read_target(self.world, target)
        check_content(self.world, content)
        details = f"{target} has the revision {content.revision}, not {revision}"
        require(content.revision == revision, "restores_are_exact", details)
        await asyncio.sleep(0)  # The simulator takes a long step for an endless loop.

    async def until_backed_up(self):
        async def is_backed_up():
            return not await backup_age(self.world, self.leader)

        await self.until_settled()
        await until(is_backed_up, poll_seconds=1)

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


CASES = suite(
    "exact_restores",
    _Restores,
    (_Restores.pause_leader, _Restores.stop_a_lagging_follower, _Restores.compact),
)
