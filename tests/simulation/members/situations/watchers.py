"""Watchers are behind the store, because they begin in the past or their client pauses."""

import asyncio

from tests.simulation.members.clients.requests import PREFIX_END
from tests.simulation.members.clients.watchers import watching
from tests.simulation.members.situations.script import Script, attempt, repeating
from vard_http.pb import messages as pb

_PAUSE_SECONDS = 0.75
"""Two progress notifications are due meanwhile."""


async def late_watchers(world, rng):
    script = _Watchers(world, rng)
    for case in script.shuffled(script.catch_up, script.pause, script.pause_during_a_compaction):
        await case()


class _Watchers(Script):
    async def _put(self, size=8):
        await self.write(pb.PutRequest(self.requests.key(), self.rng.randbytes(size)))

    def _create(self, start=0):
        create = self.requests.watch()
        create.start_revision = start
        create.progress_notify = True
        return create

    async def _watch_the_past(self):
        """The values are on the disk by now, and further writes arrive while they are read."""
        start = max(1, self.state.latest.number - self.rng.randrange(12))
        every_key = pb.WatchCreateRequest(b"w/", PREFIX_END, start, prev_kv=True)
        async with watching(self.world, self.leader, [every_key, self._create(start)]):
            await asyncio.sleep(0.01)

    async def catch_up(self):
        async with repeating(self._put):
            for _ in range(4):
                await attempt(self._watch_the_past(), self._watch_the_past())

    async def pause(self, *, compacts=False):
        every_key = pb.WatchCreateRequest(b"w/", PREFIX_END, progress_notify=True)
        creates = [every_key, self._create(), self._create()]
        async with watching(self.world, self.leader, creates, pause_seconds=_PAUSE_SECONDS):
            for _ in range(8):
                await self._put(size=1500)
            if compacts:
                await self.write(pb.CompactionRequest(self.requests.revision()))
            await asyncio.sleep(_PAUSE_SECONDS + 0.4)

    async def pause_during_a_compaction(self):
        await self.pause(compacts=True)
