"""Draws v3 requests, and collects what a client can observe of their effect."""

from tests.harness.in_process.v3_outcomes import finished
from tests.harness.in_process.v3_store import (
    FakeWatchClient,
    Member,
    create_watch,
)
from vard_http._protobuf import messages as pb
from vard_http._statemachine.mvcc import validation
from vard_http._statemachine.mvcc.errors import StatusError
from vard_http._statemachine.mvcc.keys.past import rows_since
from vard_http._statemachine.mvcc.log.batches import KIND_BATCH
from vard_http._statemachine.mvcc.watch.watch_stream import WatchStream

KEYS = (b"a", b"ab", b"b" * 127, b"c")
TXN_KEYS = (b"a", b"b", b"c", b"d")


class WatchedMember(Member):
    """Has a watcher of all keys, and can apply batches."""

    def __init__(self):
        super().__init__()
        self.client = FakeWatchClient()
        stream = WatchStream(self.applier.hub, self.client, 1 << 20)
        stream.receive(create_watch(b"\0", b"\0", prev_kv=True))

    def apply_batch(self, body, kind=KIND_BATCH):
        self.applier.check(kind, body)
        self._index += 1
        return [visible(outcome) for outcome in self.applier.apply(self._index, kind, body)]

    def state(self):
        store = self.applier.store
        leases = [(lease.id, lease.keys) for lease in store.leases]
        events = [event for response in self.client.responses for event in response.events]
        return list(rows_since(store.revisions, 0)), leases, store.counters, events


def visible(outcome):
    """Returns the status of an error, or else the complete response."""
    return outcome.status if isinstance(outcome, StatusError) else finished(outcome)


def random_compare(rng):
    compare = pb.Compare(key=rng.choice(KEYS), result=rng.randrange(5), target=rng.randrange(5))
    operand = ("version", "create_revision", "mod_revision", "value", "lease")[compare.target]
    setattr(compare, operand, b"v" if operand == "value" else rng.randrange(8))
    return compare


def random_request(rng):
    key = rng.choice(KEYS)
    lease = rng.choice((1, 2, -3))
    put = pb.PutRequest(key, b"v" * rng.choice((0, 1, 300)), rng.choice((0, lease)), prev_kv=True)
    delete = pb.DeleteRangeRequest(key, rng.choice((b"", b"c")), prev_kv=True)
    read = pb.RequestOp(request_range=pb.RangeRequest(b"a", b"\0"))
    nested = pb.TxnRequest(success=[pb.RequestOp(request_delete_range=delete), read])
    branches = [pb.RequestOp(request_put=put), read], [read, pb.RequestOp(request_txn=nested)]
    return rng.choice((
        put,
        pb.PutRequest(key, ignore_value=True, ignore_lease=True),
        delete,
        pb.TxnRequest([random_compare(rng)], *branches),
        pb.LeaseGrantRequest(60, lease),
        pb.LeaseRevokeRequest(lease),
    ))  # fmt: skip


def rarely(rng, value, default):
    return value if rng.random() < 0.1 else default


def random_operation(rng):
    key = rng.choice(TXN_KEYS)
    end = rarely(rng, b"d", b"")
    flag = rng.random() < 0.5
    put = pb.PutRequest(key, rng.randbytes(2), rarely(rng, rng.randrange(3), 0), prev_kv=flag)
    put = rarely(rng, pb.PutRequest(key, ignore_value=flag, ignore_lease=not flag), put)
    read = pb.RangeRequest(key, end, revision=rarely(rng, rng.randint(-1, 99), 0), keys_only=flag)
    operations = (
        pb.RequestOp(request_put=put),
        pb.RequestOp(request_range=read),
        pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key, end, prev_kv=flag)),
    )
    operation = rng.choice(operations)
    return rarely(rng, pb.RequestOp(request_txn=pb.TxnRequest(success=[operation])), operation)


def random_txn(rng):
    """Includes a target and an operator that are outside their enums."""
    fields = ("version", "create_revision", "mod_revision", "lease")
    compares = [
        pb.Compare(
            result=rng.randrange(5),
            target=rng.randrange(6),
            key=rng.choice(TXN_KEYS),
            **{rng.choice(fields): rng.randrange(3)},
        )
        for _ in range(rng.randrange(3))
    ]
    branches = [[random_operation(rng) for _ in range(rng.randrange(4))] for _ in range(2)]
    return pb.TxnRequest(compares, *branches)


def is_valid(request):
    try:
        validation.check_txn(request)
    except StatusError:
        return False
    return True
