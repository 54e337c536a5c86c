"""A Txn has the same result however it is sliced, and nobody sees a part of it."""

import random

import pytest

from tests.harness.in_process.v3_outcomes import finished, steps_of
from tests.harness.in_process.v3_rows import MemoryRows
from tests.harness.in_process.v3_store import batch_of
from tests.harness.tiers import first_in_smoke
from tests.unit._statemachine.mvcc.random_requests import (
    WatchedMember,
    random_compare,
    random_request,
    visible,
)
from vard_http._api.v3.rpc.large_response import LargeResponse
from vard_http._monitoring.reports.messages import SearchQuery
from vard_http._monitoring.reports.search import Search, describe_keys
from vard_http._protobuf import administration as auth
from vard_http._protobuf import messages as pb
from vard_http._statemachine.mvcc import errors, slice_budget
from vard_http._statemachine.mvcc import store as store_module
from vard_http._statemachine.mvcc.log import old_limits, sliced_txn
from vard_http._statemachine.mvcc.log.sliced_txn import KIND_TXN

ALL = pb.RangeRequest(b"a", b"z")
READS = [pb.RequestOp(request_range=read) for read in (ALL, pb.RangeRequest(b"a"))]


@pytest.fixture(autouse=True)
def _smallest_slices(monkeypatch):
    monkeypatch.setattr(slice_budget, "SLICE_KEYS", 1)
    monkeypatch.setattr(sliced_txn, "_PART_OPERATIONS", 1)


def puts(*keys, **options):
    return [pb.RequestOp(request_put=pb.PutRequest(key, **options)) for key in keys]


def apply_in_slices(member, request, user=""):
    """Returns the outcome, and checks between the slices that reads see the earlier state."""
    applier = member.applier

    def observe():
        store = applier.store
        search = Search(store.revisions, SearchQuery("a", values=True))
        slice_budget.run_all(search.run([(b"", None)]))
        objects = {}
        slice_budget.run_all(describe_keys(store.revisions, [b"a", b"b"], objects))
        reads = finished(store.range(ALL)), store.execute_auth(auth.AuthUserListRequest())
        return reads, "".join(applier.digest()), search.matches, objects

    before = observe()
    body = batch_of(request, user=user)
    applier.check(KIND_TXN, body)
    member._index += 1
    while (outcome := applier.apply(member._index, KIND_TXN, body)) is None:
        assert observe() == before
    return visible(outcome)


def test_the_limits_of_old_entries_are_fixed():
    assert (old_limits.MAX_KEYS, old_limits.MAX_VALUE_BYTES) == (100_000, 67_108_864)


@pytest.mark.parametrize("seed", first_in_smoke(range(10)))
def test_a_sliced_txn_has_the_responses_rows_and_events_of_a_batched_one(seed, monkeypatch):
    monkeypatch.setattr(store_module, "DELETE_SLICE_KEYS", 2)
    rng = random.Random(seed)
    sliced, batched = WatchedMember(), WatchedMember()
    for _ in range(100):
        request = random_request(rng)
        if isinstance(request, pb.TxnRequest):
            request.compare[0].range_end = rng.choice((b"", b"z"))
            outcomes = [apply_in_slices(sliced, request)]
        else:
            outcomes = sliced.apply_batch(batch_of(request))
        assert outcomes == batched.apply_batch(batch_of(request))
    sliced.applier.store.counters.ranges = batched.applier.store.counters.ranges
    assert sliced.state() == batched.state()


@pytest.mark.parametrize("seed", first_in_smoke(range(10)))
def test_writes_and_compactions_between_its_slices_do_not_change_a_read_only_txn(seed):
    rng = random.Random(seed)
    member = WatchedMember()
    store = member.applier.store
    for _ in range(30):
        compares = [random_compare(rng) for _ in range(2)]
        compares[0].range_end = b"z"
        request = pb.TxnRequest(compares, READS, READS[::-1])
        expected = finished(store.txn(request))
        pending = store.read_only_txn(request)
        for _ in steps_of(pending):
            member.apply(random_request(rng))
            member.apply(pb.CompactionRequest(revision=store.revisions.revision))
            member.applier.sweep()
        assert pending.message == expected


def test_a_forbidden_operation_in_any_part_rejects_the_whole_txn():
    member = WatchedMember()
    permission = auth.Permission(permType=auth.PermissionType.WRITE, key=b"a", range_end=b"c")
    for request in (
        auth.AuthUserAddRequest(name="root"),
        auth.AuthUserGrantRoleRequest(user="root", role="root"),
        auth.AuthUserAddRequest(name="u"),
        auth.AuthRoleAddRequest(name="r"),
        auth.AuthRoleGrantPermissionRequest(name="r", perm=permission),
        auth.AuthUserGrantRoleRequest(user="u", role="r"),
        auth.AuthEnableRequest(),
    ):
        member.apply(request, "")
    allowed = puts(b"a", b"b")
    for forbidden in (pb.TxnRequest(failure=puts(b"c")), pb.TxnRequest([pb.Compare(key=b"a")])):
        request = pb.TxnRequest([], allowed, [pb.RequestOp(request_txn=forbidden)])
        assert apply_in_slices(member, request, "u") == errors.DENIED
    assert apply_in_slices(member, pb.TxnRequest([], allowed), "u").header.revision == 2


@pytest.mark.parametrize("user", ["j\udcfcrgen", "u" * 1000], ids=["not UTF-8", "long"])
def test_a_sliced_txn_records_its_author_as_a_batched_one_does(user):
    sliced, batched = WatchedMember(), WatchedMember()
    request = pb.TxnRequest(success=puts(b"a"))
    apply_in_slices(sliced, request, user)
    batched.apply_batch(batch_of(request, user=user))
    assert list(sliced.applier.freeze()) == list(batched.applier.freeze())


def test_a_snapshot_replaces_a_half_applied_txn():
    leader, follower = WatchedMember(), WatchedMember()
    first = pb.TxnRequest(success=puts(b"a", b"b"))
    apply_in_slices(leader, first)
    while not follower.applier.store.revisions.is_writing:
        assert follower.applier.apply(1, KIND_TXN, batch_of(first)) is None
    follower.applier.restore(leader.applier.freeze())
    follower._index = 1
    for member in (leader, follower):
        apply_in_slices(member, pb.TxnRequest(success=puts(b"c")))
    assert "".join(follower.applier.digest()) == "".join(leader.applier.digest())


class ColdRows(MemoryRows):
    """Counts the reads of rows that have not been cached."""

    def __init__(self):
        super().__init__()
        self.reads = 0
        self.in_cache = {}

    def cache(self, number, kv):
        self.in_cache[number] = kv

    def cached(self, number):
        return self.in_cache.get(number)

    def kv(self, number):
        return self.cached(number) or self.kvs([number])[0]

    def kvs(self, numbers):
        self.reads += 1
        return [self.row(number).kv for number in numbers]


MANY = [b"k%d" % number for number in range(2000)]


@pytest.mark.parametrize(
    "request_",
    [
        pb.TxnRequest([pb.Compare(key=b"k", range_end=b"l", target=pb.CompareTarget.VALUE)]),
        pb.TxnRequest([pb.Compare(key=key, target=pb.CompareTarget.VALUE) for key in MANY]),
        pb.TxnRequest(success=puts(*MANY, ignore_value=True)),
        pb.TxnRequest(success=puts(*MANY, prev_kv=True)),
    ],
)
def test_the_small_values_of_a_large_txn_are_read_together(request_):
    rows = ColdRows()
    store = store_module.MvccStore(rows)
    store.txn(pb.TxnRequest(success=puts(*MANY)))
    pending = slice_budget.run_all(store.txn_in_slices(request_, len(MANY)))
    pending.open()
    list(LargeResponse(pending, None).protobuf(b""))
    assert pending.message.succeeded
    assert 0 < rows.reads < len(MANY) / 5
