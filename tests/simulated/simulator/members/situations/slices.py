"""Reads arrive between the slices of long writes, and writes between those of long reads."""

import asyncio
from base64 import b64encode

from msgspec.structs import replace

from tests.simulated.simulator.members import copies
from tests.simulated.simulator.members.clients.requests import PREFIX_END
from tests.simulated.simulator.members.clients.watchers import watching
from tests.simulated.simulator.members.drills import check_copy
from tests.simulated.simulator.members.host import SLICE, STAGED
from tests.simulated.simulator.members.script import attempt, suite
from tests.simulated.simulator.members.situations.situation import Situation, repeating
from vard_http._protobuf import messages as pb

_EVERY_KEY = (b"w/", PREFIX_END)


class _Slices(Situation):
    def __init__(self, world, rng):
        super().__init__(world, rng)
        self.long_writes = (self._delete_all, self._revoke_all, self._replace_half, self._back_up)
        self.long_reads = (
            *[self._read_each_key, self._compare_all, self._read_a_range, self._list_lease] * 2,
            *[self._compare_each_key] * 4,
        )
        self._keys = self.requests.keys
        self._lease = 0

    async def run_case(self, case):
        await self.put_all()
        await super().run_case(case)

    def _watching(self):
        creates = [pb.WatchCreateRequest(*_EVERY_KEY, prev_kv=True), self.requests.watch()]
        return watching(self.world, self.leader, creates)

    async def read_during_long_writes(self):
        reads = (self.read_key, self.read_all, self.read_anything, self.watch)
        async with self._watching(), repeating(*reads):
            for change in self.shuffled(*self.long_writes):
                await change()

    async def write_during_long_reads(self):
        async with self._watching(), repeating(self.write_key):
            for read in self.shuffled(*self.long_reads):
                await attempt(read())

    async def back_up_during_compactions(self):
        async with repeating(self.write_key, self.write_key, self.compact):
            for make in (copies.online_backup, copies.online_backup, copies.etcd_snapshot):
                await self.put_all()
                await attempt(check_copy(self.world, self.leader, make, self.rng))

    async def read_key(self):
        read = pb.RangeRequest(self.requests.key(), serializable=self.rng.random() < 0.8)
        await self.send(self.leader, read)

    async def read_all(self):
        read = pb.RangeRequest(*_EVERY_KEY, serializable=True)
        read.keys_only = self.rng.random() < 0.7
        read.count_only = self.rng.random() < 0.2
        await self.send(self.leader, read)

    async def read_anything(self):
        read = self.requests.range()
        read.serializable = True
        txn = pb.TxnRequest([self.requests.compare()], [pb.RequestOp(request_range=read)])
        query = pb.LeaseTimeToLiveRequest(self._lease, keys=True)
        await self.send(self.leader, self.rng.choice((read, read, txn, query)))

    async def watch(self):
        async with watching(self.world, self.leader, [pb.WatchCreateRequest(*_EVERY_KEY)]):
            await asyncio.sleep(0.01)

    async def compact(self):
        await self.write(pb.CompactionRequest(self.state.latest.number))

    async def write_key(self):
        requests = self.requests
        put = pb.PutRequest(requests.key(), self.rng.randbytes(4), self._lease)
        keeping = pb.PutRequest(put.key, put.value, ignore_lease=True)
        await self.send(self.leader, self.rng.choice((put, put, keeping, requests.delete())))

    def _puts(self, keys, size=60):
        puts = (pb.PutRequest(key, self.rng.randbytes(size), self._lease, True) for key in keys)
        return [pb.RequestOp(request_put=each) for each in puts]

    async def put_all(self):
        self._lease = await self.grant()
        await self.write(pb.TxnRequest([], self._puts(self._keys)))

    async def _delete_all(self):
        await self.put_all()
        await self.write(pb.DeleteRangeRequest(*_EVERY_KEY, prev_kv=self.rng.random() < 0.5))

    async def _revoke_all(self):
        await self.put_all()
        await self.write(pb.LeaseRevokeRequest(self._lease))

    async def _replace_half(self):
        """Its Range sees its own changes, and other clients see none yet."""
        await self.put_all()
        keys = sorted(self._keys)
        middle = len(keys) // 2
        delete = pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(keys[0], keys[middle]))
        read = pb.RequestOp(request_range=pb.RangeRequest(*_EVERY_KEY))
        await self.write(pb.TxnRequest([], self.shuffled(delete, read, *self._puts(keys[middle:]))))

    async def _back_up(self):
        async def back_up_at(moment):
            await self.world.moments.until(moment, seconds=0.1)
            await check_copy(self.world, self.leader, copies.online_backup, self.rng)

        await attempt(back_up_at(STAGED), self.put_all())
        await attempt(back_up_at(SLICE), self.write(pb.DeleteRangeRequest(*_EVERY_KEY)))

    async def _read_each_key(self):
        """The option keeps the Ranges from being executed as one."""
        reads = [pb.RangeRequest(key) for key in self._keys]
        reads[0].keys_only = self.rng.random() < 0.7
        operations = [pb.RequestOp(request_range=each) for each in reads]
        await self.send(self.leader, pb.TxnRequest([], operations))

    async def _compare_all(self):
        """Each holds for all keys that exist, however many are deleted."""
        exist = pb.Compare(pb.CompareResult.GREATER, key=b"w/", range_end=PREFIX_END)
        await self.write(pb.DeleteRangeRequest(self.requests.key()))
        ends = [*sorted(self._keys)[1:], PREFIX_END]
        txns = [pb.TxnRequest([replace(exist, range_end=end)]) for end in ends]
        await attempt(*(self.send(self.leader, each) for each in txns))

    async def _compare_each_key(self):
        """They hold unless a write has come first."""
        bound = self.state.latest.number + self.rng.randint(1, 3)
        compares = [
            pb.Compare(pb.CompareResult.LESS, pb.CompareTarget.MOD, key, mod_revision=bound)
            for key in self._keys
        ]
        await self.send(self.leader, pb.TxnRequest(compares * 3))

    async def _read_a_range(self):
        read = self.requests.range()
        read.key, read.range_end = _EVERY_KEY
        await self.send(self.leader, read)

    async def _list_lease(self):
        await self.send(self.leader, pb.LeaseTimeToLiveRequest(self._lease, keys=True))

    async def back_up_after_a_purge(self):
        """A purge hides only compacted revisions. An alarm is a part of the state too."""
        world = self.world
        for _ in range(3):
            await self.put_all()
        world.operator.purged.add(b"w/")
        query = {"prefix": b64encode(b"w/").decode()}
        await attempt(world.api.request(self.leader, "POST", "/vard/history/purge", query))
        alarm = pb.AlarmRequest(pb.AlarmAction.ACTIVATE, 1, pb.AlarmType.NOSPACE)
        await self.write(alarm)
        await attempt(check_copy(world, self.leader, copies.online_backup, self.rng))
        await self.write(replace(alarm, action=pb.AlarmAction.DEACTIVATE))

    async def read_while_compacted(self):
        """A read that has begun keeps its revision, while its response waits for the client."""
        large = await self.write(pb.TxnRequest([], self._puts(self._keys, size=700)))
        small = await self.write(pb.TxnRequest([], self._puts(self._keys)))
        read = pb.RangeRequest(*_EVERY_KEY, revision=large.header.revision)

        async def compact():
            await asyncio.sleep(0.005)
            await self.write(pb.CompactionRequest(small.header.revision))

        await attempt(
            self.world.client.slow_range(self.leader, read, "root", 0.04),
            self.world.client.range_stream(self.leader, read, "root", 0.04),
            compact(),
        )


CASES = suite(
    "sliced_requests",
    _Slices,
    (
        _Slices.read_during_long_writes,
        _Slices.write_during_long_reads,
        _Slices.read_while_compacted,
        _Slices.back_up_after_a_purge,
        _Slices.back_up_during_compactions,
    ),
)
