"""Watchers are behind the store, because they begin in the past or their client pauses."""

import asyncio

from tests.simulated.simulator.members.clients.requests import PREFIX_END
from tests.simulated.simulator.members.clients.watchers import watching
from tests.simulated.simulator.members.script import attempt, suite
from tests.simulated.simulator.members.situations.situation import Situation, repeating
from vard_http._protobuf import messages as pb

_PAUSE_SECONDS = 0.75
"""Two progress notifications are due meanwhile."""


class _Watchers(Situation):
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

    async def catch_up_together(self):
        """Watchers of one range begin at each revision, and some revisions exceed a window."""
        first = self.state.latest.number + 1
        for count in self.shuffled(1, 1, 1, 2, 2, 2, 3, 8, 8):
            keys = self.rng.sample(self.requests.keys, count)
            puts = [pb.RequestOp(request_put=pb.PutRequest(key, b"value")) for key in keys]
            await self.write(pb.TxnRequest([], puts))

        async def watch():
            starts = self.shuffled(*range(first, first + 9))
            creates = [pb.WatchCreateRequest(b"w/", PREFIX_END, each) for each in starts]
            async with watching(self.world, self.leader, creates):
                await self._put()

        for _ in range(2):
            await attempt(watch(), watch())

    async def begin_in_the_future(self):
        latest = self.state.latest.number
        creates = [pb.WatchCreateRequest(b"w/", PREFIX_END, latest + ahead) for ahead in range(4)]
        async with watching(self.world, self.leader, creates):
            for _ in creates:
                await self._put()

    async def begin_at_a_compaction(self):
        """The events of that revision remain, also the deletions."""
        key = self.requests.key()
        for write in (pb.PutRequest(key), pb.DeleteRangeRequest(key)):
            revision = (await self.write(write)).header.revision
            await self.write(pb.CompactionRequest(revision, physical=True))
            starts = (revision - 1, revision)
            creates = [pb.WatchCreateRequest(key, start_revision=each) for each in starts]
            async with watching(self.world, self.leader, creates):
                pass

    async def pause(self):
        await self._pause()

    async def pause_and_end_early(self):
        await self._pause(ends_early=True)

    async def pause_during_a_compaction(self):
        await self._pause(compacts=True)

    async def pause_while_behind(self):
        await self._pause(is_behind=True)

    async def _pause(self, *, compacts=False, is_behind=False, ends_early=False):
        """If the block ends early, the client asks for the progress while it is behind."""
        start = self.state.latest.number + 1
        for _ in range(8 * is_behind):
            await self._put(size=1500)
        every_key = pb.WatchCreateRequest(b"w/", PREFIX_END, start, progress_notify=True)
        creates = [self._create(), self._create(start), every_key, every_key]
        async with watching(self.world, self.leader, creates, pause_seconds=_PAUSE_SECONDS):
            for _ in range(8):
                await self._put(size=8 if is_behind else 1500)
            if compacts:
                await self.write(pb.CompactionRequest(max(1, self.requests.revision())))
            await asyncio.sleep(0 if ends_early else _PAUSE_SECONDS + 0.4)


CASES = suite(
    "late_watchers",
    _Watchers,
    (
        _Watchers.catch_up,
        _Watchers.catch_up_together,
        _Watchers.begin_in_the_future,
        _Watchers.begin_at_a_compaction,
        _Watchers.pause,
        _Watchers.pause_and_end_early,
        _Watchers.pause_during_a_compaction,
        _Watchers.pause_while_behind,
    ),
)
