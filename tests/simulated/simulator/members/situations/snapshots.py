"""A follower with watchers of both APIs needs a snapshot, whose transfer may be interrupted."""

import asyncio
import contextlib
from unittest.mock import patch

from tests.simulated.simulator.members.clients.requests import PREFIX_END
from tests.simulated.simulator.members.clients.v2 import choose_write
from tests.simulated.simulator.members.clients.v3 import read_everything
from tests.simulated.simulator.members.clients.watchers import (
    poll_v2,
    stream_v2,
    watch_everything,
    watching,
    watching_v2,
)
from tests.simulated.simulator.members.host import RECEIVING, SLICE
from tests.simulated.simulator.members.nemesis import links_between
from tests.simulated.simulator.members.oracle.stores import V2_ROOT
from tests.simulated.simulator.members.script import attempt, suite, until
from tests.simulated.simulator.members.situations.situation import Situation
from tests.simulated.simulator.model import v2
from vard_http._protobuf import messages as pb
from vard_http._replica.disk import snapshot_sender

_DEEP_PATH = f"{V2_ROOT}/ab/a/a"


class _Snapshots(Situation):
    """Each case returns the member that has needed the snapshot."""

    async def set_up(self):
        # For this long, a leader retains its log for the receiver of a snapshot.
        self.world.patch.setattr(snapshot_sender, "TRANSFER_IDLE_TIMEOUT_SECONDS", 0.5)
        await self.enable_auth()
        await self.write_some(6)

    async def run_case(self, case):
        await self.log_in("root")  # A member that has restarted may have forgotten the token.
        await self.until_settled()
        host = await case.function(self)
        await self.until_settled()
        await attempt(read_everything(self.world, host), watch_everything(self.world, host))
        if self.rng.random() < 0.3:
            await self.restart(host)

    async def miss_few_v2_events(self):
        return await self.outrun(v2_writes=3)

    async def miss_all_v2_events(self):
        """The follower misses about as many events as v2 retains."""
        return await self.outrun(v2_writes=self.world.choices.v2_events + self.rng.randrange(-1, 3))

    async def interrupt_by_a_full_disk(self):
        return await self.outrun(compacts=True, interrupt=self.fill_disk)

    async def interrupt_by_a_new_leader(self):
        return await self.outrun(interrupt=self.change_leader)

    async def interrupt_by_a_crash(self):
        return await self.outrun(interrupt=self.rng.choice((self.kill_receiver, self.kill_leader)))

    async def write_some(self, count):
        for _ in range(count):
            requests = self.requests
            await self.write(self.rng.choice((requests.put, requests.put, requests.txn))())

    async def outrun(self, *, v2_writes=1, compacts=False, interrupt=None):
        world = self.world
        host = self.rng.choice(self.followers)
        lease = await self.grant()
        await attempt(self.send_v2(self.leader, v2.Request("set", _DEEP_PATH, "deep")))
        await self.until_settled()
        async with contextlib.AsyncExitStack() as watches:
            await watches.enter_async_context(watching(world, host, self._creates()))
            for path in (V2_ROOT, _DEEP_PATH):
                for receive in (poll_v2, stream_v2):
                    await watches.enter_async_context(watching_v2(world, host, path, receive))
            await asyncio.sleep(0.01)
            with self.cut_off(host):
                await self.fill_windows()
                await self.write(pb.PutRequest(b"w/a", b"first", lease))
                await self._write_v2(v2_writes)
                await self._write_until_dropped(self.leader.replica.applied)
                if compacts:
                    await self.write(pb.CompactionRequest(self.state.latest.number - 3))
                    await self._write_until_dropped(self.leader.replica.applied)
            if interrupt and await world.moments.until(RECEIVING, seconds=3):
                await interrupt(host)
                world.count("snapshot interrupted")
            await self.write_some(3)
            await self.until_settled()
            await self.write(pb.LeaseRevokeRequest(lease))
        return host

    async def outrun_within_an_entry(self):
        """The follower is applying a long entry, behind which others wait."""
        host = self.rng.choice(self.followers)
        puts = [pb.RequestOp(request_put=pb.PutRequest(b"long/%d" % n)) for n in range(30)]
        handler = host.replica.ready_handler
        with patch.object(host, "slice_ms", 30):
            await self.write(pb.TxnRequest([], puts))
            await self.world.moments.until(SLICE, seconds=0.3)
        with handler.paused():
            await self._write_v2(3)
            await until(lambda: host.replica.commit_index == self.leader.replica.commit_index)
            with self.cut_off(host):
                await self.fill_windows()
                await self.write_some(1)
                await self._write_until_dropped(self.leader.replica.applied)
            await self.world.moments.until("snapshot installed", seconds=3)
        await self.write(pb.TxnRequest([], puts))
        return host

    async def replace_a_long_tail(self):
        """A deposed leader's log goes beyond the snapshot, and it crashes right after that."""
        host = self.leader
        writes = []
        with self.blocked(links_between([host], self.hosts)):
            for _ in range(50):
                writes.append(self.world.spawn(attempt(self.send(host, pb.PutRequest(b"w/a")))))
                await asyncio.sleep(0.003)  # They must not share an entry.
            await until(lambda: self.leader is not host and self.leader.replica.is_leader)
            await self.write_some(2)
            await self._write_until_dropped(self.leader.replica.applied)
        if await self.world.moments.until("snapshot installed", seconds=3):
            host.kill()
        await asyncio.gather(*writes)
        return host

    def _creates(self):
        """Some begin at a revision that the snapshot will skip, or after it."""
        latest = self.state.latest.number
        starts = (0, 0, latest, latest + 1, latest + 2, latest + 5, latest + 100)
        every_key = [
            pb.WatchCreateRequest(b"w/", PREFIX_END, start, prev_kv=self.rng.random() < 0.5)
            for start in starts
        ]
        return [*every_key, self.requests.watch(), self.requests.watch()]

    async def _write_v2(self, count):
        removal = v2.Request("delete", f"{V2_ROOT}/ab", recursive=True)
        others = (choose_write(self.world, self.leader, self.rng) for _ in range(count - 1))
        for request in self.shuffled(removal, *others):
            await attempt(self.send_v2(self.leader, request))

    async def _write_until_dropped(self, index):
        while self.leader.replica.storage.first_index <= index:
            await self.write_some(4)
            await asyncio.sleep(0.2)

    async def change_leader(self, host):
        """The receiver has time to abandon what it has got."""
        with self.cut_off(host):
            await self.move_leader(next(each for each in self.followers if each is not host))
            await self.write_some(self.rng.choice((1, 12)))
            await asyncio.sleep(self.rng.choice((0, 1.5)))

    async def fill_disk(self, host):
        """This happens at several of the chunks."""
        for _ in range(3):
            with self.full_disk(host):
                await asyncio.sleep(0.003)
            await asyncio.sleep(self.rng.uniform(0, 0.02))
            await self.world.moments.until(RECEIVING, seconds=0.6)

    async def kill_receiver(self, host):
        host.kill()

    async def kill_leader(self, host):
        leader = self.leader
        leader.kill()
        await until(lambda: leader.is_serving)


CASES = suite(
    "installed_snapshots",
    _Snapshots,
    (
        _Snapshots.miss_few_v2_events,
        _Snapshots.miss_all_v2_events,
        _Snapshots.interrupt_by_a_full_disk,
        _Snapshots.interrupt_by_a_new_leader,
        _Snapshots.interrupt_by_a_crash,
        _Snapshots.outrun_within_an_entry,
        _Snapshots.replace_a_long_tail,
    ),
)
