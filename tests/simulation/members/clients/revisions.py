"""Reads and writes v3 keys.

Revisions put all operations into the order of the log, so linearizability needs no search. A
response is correct if it matches the log, and if its revision is not older than any revision that
had been received before the request was sent.
"""

from tests.simulation.durability import require
from tests.simulation.members.clients.base import ExactClient
from vard_http.pb import messages as pb
from vard_http.pb.protobuf import decode

KEYS = (b"k/a", b"k/b", b"k/c", b"k/d")
START = b"k/"
END = b"k0"


class Revisions(ExactClient):
    concurrency = 8

    def __init__(self, world):
        super().__init__(world)
        self._latest = 1

    async def step(self, host, rng):
        write = rng.choices((self._put, self._delete, self._txn, self._compact), (3, 2, 4, 1))[0]
        await write(host, rng)
        await self._read(self.world.site.any_host())

    async def _call(self, host, method, request, response_type):
        earliest = self._latest
        response = await self.api.call(host, f"KV/{method}", request, response_type)
        revision = response.header.revision
        require(revision >= earliest, "linearizable", f"revision {revision} after {earliest}")
        self._latest = max(self._latest, revision)
        return response, revision

    def _check_range(self, kvs, revision, start=START):
        expected = self.reference.v3.range(revision, start, END)
        require(list(kvs) == expected, "output_correct", f"{kvs}, but the log has {expected}")

    def _check_put(self, put, response, revision):
        keys = self.reference.v3.keys
        stored = decode(pb.KeyValue, keys[revision].get(put.key, b""))
        require((stored.value, stored.mod_revision) == (put.value, revision), "output_correct", put)
        previous = keys[revision - 1].get(put.key) if put.prev_kv else None
        require(response.prev_kv == previous, "output_correct", response)

    async def _read(self, host):
        request = pb.RangeRequest(START, END)
        response, revision = await self._call(host, "Range", request, pb.RangeResponse)
        self._check_range(response.kvs, revision)

    async def _put(self, host, rng):
        put = _random_put(rng.choice(KEYS), rng)
        self._check_put(put, *await self._call(host, "Put", put, pb.PutResponse))

    async def _delete(self, host, rng):
        request = pb.DeleteRangeRequest(rng.choice(KEYS), END, prev_kv=True)
        response, revision = await self._call(host, "DeleteRange", request, pb.DeleteRangeResponse)
        self._check_range((), revision, request.key)
        if response.deleted:
            self._check_range(response.prev_kvs, revision - 1, request.key)

    async def _txn(self, host, rng):
        key, other = rng.sample(KEYS, 2)
        put = _random_put(key, rng)
        is_absent = pb.Compare(target=pb.CompareTarget.CREATE, key=key, create_revision=0)
        writes = [
            pb.RequestOp(request_put=put),
            pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(other)),
        ]
        read = pb.RequestOp(request_range=pb.RangeRequest(START, END))
        request = pb.TxnRequest([is_absent], writes, [*writes, read])
        response, revision = await self._call(host, "Txn", request, pb.TxnResponse)
        existed = key in self.reference.v3.keys[revision - 1]
        require(response.succeeded != existed, "output_correct", response)
        self._check_put(put, response.responses[0].response_put, revision)
        if existed:
            self._check_range(response.responses[-1].response_range.kvs, revision)

    async def _compact(self, host, rng):
        request = pb.CompactionRequest(max(1, self._latest - rng.randrange(4)))
        await self.api.call(host, "KV/Compact", request)


def _random_put(key, rng):
    return pb.PutRequest(key, rng.randbytes(8), prev_kv=rng.random() < 0.5)
