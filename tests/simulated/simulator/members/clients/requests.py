"""Random KV requests with every option. There are few keys, so that requests affect each other."""

from tests.simulated.simulator.members.api import Failed
from tests.simulated.simulator.model.state import NO_END, KeyValue
from vard_http._protobuf import messages as pb

LEASE_IDS = (1, 2, 3, -4)
PREFIX_END = b"w0"

_KEYS = (
    *(b"w/a", b"w/b", b"w/c"),
    b"w/a\0",  # The very next key after w/a.
    b"w/\xff",  # It is not UTF-8.
    b"w/b" + b"long" * 40,
    *(b"w/%c%d" % (letter, number) for number in range(20) for letter in b"abc"),
)
"""They come after all other clients' keys, so a range without an end deletes none of those."""


class Requests:
    """Looks at the model's state, to choose numbers at which a result changes."""

    def __init__(self, world, host, rng):
        if host.replica is None:
            raise Failed("the member has stopped")
        self._rng = rng
        self.keys = _KEYS[: world.choices.keys]
        self._value_bytes = world.choices.value_bytes
        self._state = world.v3.step_of(host.replica).state

    def _chance(self, probability):
        return self._rng.random() < probability

    def _near(self, number):
        return max(0, number + self._rng.choice((-1, 0, 0, 1)))

    def key(self):
        return self._rng.choice(self.keys)

    def _key_value(self, key):
        return self._state.latest.keys.get(key, KeyValue(key))

    def key_range(self, share=0.5):
        """Returns a `key` and a `range_end`, which is set in this `share` of the cases."""
        if not self._chance(share):
            return self.key(), b""
        first, end = sorted(self._rng.sample(self.keys, 2))
        return self._rng.choice(((first, end), (first, NO_END), (b"w/", PREFIX_END)))

    def revision(self):
        oldest = max(1, self._state.compacted)
        latest = self._state.latest.number
        recent = max(oldest, latest - self._rng.randrange(10))
        return self._near(self._rng.choice((oldest, recent, self._rng.randint(oldest, latest))))

    def lease_id(self):
        return self._rng.choice([*LEASE_IDS, *self._leases() * 4])

    def _leases(self):
        return [each for each in LEASE_IDS if each in self._state.leases]

    def range(self):
        rng = self._rng
        read = pb.RangeRequest(*self.key_range(), serializable=self._chance(0.2))
        if self._chance(0.3):
            read.revision = self.revision()
        if self._chance(0.5):
            return read
        read.limit = rng.choice((0, 0, 1, 2, rng.randrange(len(self.keys))))
        read.keys_only = self._chance(0.2)
        read.count_only = self._chance(0.15)
        if self._chance(0.5):
            read.sort_order = rng.randrange(3)
            read.sort_target = rng.randrange(5)
        for field in ("mod_revision", "create_revision"):
            for end in ("min", "max"):
                if self._chance(0.1):
                    setattr(read, f"{end}_{field}", getattr(self._key_value(self.key()), field))
        return read

    def put(self):
        size = self._rng.randrange(self._value_bytes) if self._chance(0.2) else 4
        put = pb.PutRequest(self.key(), self._rng.randbytes(size), prev_kv=self._chance(0.3))
        if self._chance(0.3 if self._leases() else 0.02):
            put.lease = self.lease_id()
        put.ignore_lease = self._chance(0.05)
        put.ignore_value = self._chance(0.05)
        if self._chance(0.9 if put.ignore_value else 0.02):
            put.value = b""
        return put

    def delete(self):
        return pb.DeleteRangeRequest(*self.key_range(0.15), prev_kv=self._chance(0.5))

    def compare(self):
        key, end = self.key_range(0.35)
        target = self._rng.randrange(5)
        field = ("version", "create_revision", "mod_revision", "value", "lease")[target]
        operand = getattr(self._key_value(key if self._chance(0.7) else self.key()), field)
        return pb.Compare(self._rng.randrange(4), target, key, range_end=end, **{field: operand})

    def txn(self, depth=0):
        return self._txn(self._chance(0.3), depth)

    def read_only_txn(self):
        return self._txn(is_read=True, depth=0)

    def _txn(self, is_read, depth):
        compares = [self.compare() for _ in range(self._rng.choice((0, 1, 1, 2)))]
        return pb.TxnRequest(compares, self._branch(is_read, depth), self._branch(is_read, depth))

    def _branch(self, is_read, depth):
        length = self._rng.choice((0, 1, 1, 1, 2, 2, 5))
        if is_read and self._chance(0.1):  # Many plain Ranges have a path of their own.
            revisions = [0] * 7 + [self.revision() * self._rng.randrange(2) for _ in range(2)]
            reads = (pb.RangeRequest(*self.key_range(), length, each) for each in revisions)
            return [pb.RequestOp(request_range=each) for each in reads]
        return [self._operation(is_read, depth) for _ in range(length)]

    def _operation(self, is_read, depth):
        if is_read or self._chance(0.35):
            return pb.RequestOp(request_range=self.range())
        if depth < 2 and self._chance(0.1):
            return pb.RequestOp(request_txn=self.txn(depth + 1))
        if self._chance(0.75):
            return pb.RequestOp(request_put=self.put())
        return pb.RequestOp(request_delete_range=self.delete())

    def watch(self):
        return pb.WatchCreateRequest(
            *self.key_range(0.7),
            start_revision=self._rng.choice((0, self.revision(), self.revision() + 3)),
            progress_notify=self._chance(0.3),
            filters=[each for each in pb.FilterType if self._chance(0.15)],
            prev_kv=self._chance(0.5),
            fragment=self._chance(0.3),
        )
